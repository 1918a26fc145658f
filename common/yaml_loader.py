"""Loads YAML within limits, and reports every invalid document as a YAMLError with a position."""

from typing import Any

import yaml

DEPTH_MAX = 100

VALUES_MAX = 1_000_000
"""The limit on a document's values, with each alias counted as the values that it stands for."""

_TOO_DEEP = f"nested more than {DEPTH_MAX} levels deep"


class BoundedLoader(yaml.SafeLoader):
    """PyYAML's own loader has no limits, and passes on the errors of `int`, `date` and `chr`, which quote the value."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self._depth = 0
        self._extents: dict[yaml.Node, tuple[int, int]] = {}
        """The number of values and of levels in each complete node."""

    def fetch_more_tokens(self) -> None:
        try:
            super().fetch_more_tokens()
        except ValueError, OverflowError:
            raise _error("invalid escape or number", self.get_mark()) from None

    def compose_node(self, parent: yaml.Node | None, index: Any) -> yaml.Node:
        if self._depth >= DEPTH_MAX and parent is not None:
            raise _error(_TOO_DEEP, parent.start_mark)
        is_alias = self.check_event(yaml.AliasEvent)
        self._depth += 1
        node = super().compose_node(parent, index)
        self._depth -= 1
        if not is_alias:
            self._extents[node] = self._measure(node)
        elif node not in self._extents:
            raise _error("a value contains an alias of itself", node.start_mark)
        return node

    def _measure(self, node: yaml.Node) -> tuple[int, int]:
        if isinstance(node, yaml.ScalarNode):
            return 1, 1
        children = node.value if isinstance(node, yaml.SequenceNode) else [part for pair in node.value for part in pair]
        values = 1 + sum(self._extents[child][0] for child in children)
        levels = 1 + max((self._extents[child][1] for child in children), default=0)
        if values > VALUES_MAX:
            raise _error(f"expands to more than {VALUES_MAX:,} values", node.start_mark)
        if levels > DEPTH_MAX:
            raise _error(_TOO_DEEP, node.start_mark)
        return values, levels

    def construct_object(self, node: yaml.Node, deep: bool = False) -> Any:  # noqa: FBT001
        try:
            return super().construct_object(node, deep=deep)
        except ValueError, OverflowError, LookupError, AttributeError, TypeError:
            raise _error("invalid date, number or tagged value; quote it if it is text", node.start_mark) from None


def _construct_text(loader: BoundedLoader, node: Any) -> str:
    return str(loader.construct_scalar(node))


# Go's libraries, and so Helm, write the values "=" and "<<" without quotes. PyYAML gives them tags that it cannot load.
BoundedLoader.add_constructor("tag:yaml.org,2002:value", _construct_text)
BoundedLoader.add_constructor("tag:yaml.org,2002:merge", _construct_text)


def load_yaml(text: str, loader: type[BoundedLoader] = BoundedLoader) -> Any:
    """Parse one document. Raises yaml.YAMLError."""
    return yaml.load(text, loader)  # noqa: S506 - a SafeLoader


def _error(problem: str, mark: Any) -> yaml.MarkedYAMLError:
    return yaml.MarkedYAMLError(problem=problem, problem_mark=mark)
