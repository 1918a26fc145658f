"""A rule's list filter: the template that names, for each entry of a list, the path that the token must be allowed."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.limits import Budget
from holdfast.common.gotemplate.render import Template
from holdfast.common.gotemplate.syntax import Branch, Include, Node, Range
from holdfast.common.gotemplate.text_functions import TEXT_FUNCTIONS
from holdfast.common.hcl import Value, reject
from holdfast.common.policy_outline import LIST_FILTER_KEY

_TEMPLATE_CHARS_MAX = 1024
_SAMPLE_KEYS = "a" * 32, "b" * 32
_EXAMPLE = '"{{ .path }}{{ .key }}"'


@dataclass(frozen=True, slots=True)
class ListFilter:
    """A compiled filter."""

    source: str
    template: Template = field(compare=False, repr=False)

    def render(self, path: str, key: str) -> str:
        """Return the path to check for an entry of the list at `path`. Raises TemplateError."""
        data = {"path": path, "key": key}
        return self.template.render(data, Budget.proportional(self.source, data))


def read_list_filter(value: Value | None, pattern: str, *, is_listable: bool) -> ListFilter | None:
    """Compile the filter of a rule. An empty string is no filter, as in OpenBao. Raises HclError."""
    if value is None or value.value == "":
        return None
    source = value.value
    if not isinstance(source, str) or len(source) > _TEMPLATE_CHARS_MAX:
        reject(value.at, f"{LIST_FILTER_KEY} must be a string of at most {_TEMPLATE_CHARS_MAX} characters")
    if not is_listable:
        reject(value.at, f'{LIST_FILTER_KEY} needs the capability "list" in the same rule')
    try:
        list_filter = ListFilter(source, Template(source, TEXT_FUNCTIONS, strict=True))
        if _can_repeat(list_filter.template.tree.nodes):  # it runs for every entry, on the event loop
            raise TemplateError("range and template are not supported")
        paths = {list_filter.render(pattern, key) for key in _SAMPLE_KEYS}
    except TemplateError as error:
        reject(value.at, f"{LIST_FILTER_KEY} is not a valid template, such as {_EXAMPLE}: {error.message}")
    if len(paths) == 1:
        reject(value.at, f"{LIST_FILTER_KEY} must depend on .key, as {_EXAMPLE} does")
    return list_filter


def _can_repeat(nodes: Sequence[Node]) -> bool:
    return any(
        isinstance(node, Range | Include) or (isinstance(node, Branch) and _can_repeat((*node.body, *node.otherwise)))
        for node in nodes
    )
