"""A trie that finds the policy patterns that match a path."""

from collections.abc import Iterator, Sequence


class _Node[T]:
    __slots__ = ("any_segment", "children", "exact", "prefixes", "some")

    def __init__(self) -> None:
        self.children: dict[str, _Node[T]] = {}
        self.any_segment: _Node[T] | None = None
        self.exact: tuple[str, T] | None = None  # a pattern that ends here
        self.prefixes: dict[int, dict[str, tuple[str, T]]] = {}  # patterns ending in "*", by prefix length
        self.some = False  # a pattern matches only some of the direct children


class Trie[T]:
    """Maps patterns to values.

    The cost of a lookup depends on the path's length, the matches and the branches that `+` adds, not on the number of
    patterns.
    """

    def __init__(self) -> None:
        self._root: _Node[T] = _Node()
        self._exact: dict[str, tuple[str, T]] = {}
        self._folders: set[str] = set()

    def add(self, pattern: str, value: T) -> None:
        """Set the value of a pattern."""
        if not pattern.endswith("*") and "+" not in pattern.split("/"):
            self._exact[pattern] = (pattern, value)
            self._folders.add(pattern.rpartition("/")[0])
            return
        node = self._root
        *above, last = pattern.split("/")
        for segment in above:
            node = _child(node, segment)
        node.some = node.some or last not in ("*", "+")
        if last.endswith("*"):
            node.prefixes.setdefault(len(last) - 1, {})[last[:-1]] = (pattern, value)
        else:
            _child(node, last).exact = (pattern, value)

    def exact(self, path: str) -> tuple[str, T] | None:
        """Return the wildcard-free pattern that equals the path, with its value."""
        return self._exact.get(path)

    def same_for_siblings(self, path: str) -> bool:
        """Return whether all siblings of a path match the same patterns as the path."""
        folder = path.rpartition("/")[0]
        if folder in self._folders:
            return False
        nodes = [self._root]
        for segment in folder.split("/") if folder else ():
            nodes = list(_step(nodes, segment))
        return not any(node.some for node in nodes)

    def matches(self, path: str) -> list[tuple[str, T]]:
        """Return all wildcard patterns that match the path, in no particular order."""
        hits: list[tuple[str, T]] = []
        nodes = [self._root]
        for segment in path.split("/"):
            for node in nodes:
                for length, prefixes in node.prefixes.items():
                    if (hit := prefixes.get(segment[:length])) is not None and len(segment) >= length:
                        hits.append(hit)
            nodes = list(_step(nodes, segment))
            if not nodes:
                return hits
        hits += [node.exact for node in nodes if node.exact is not None]
        return hits


def _child[T](node: _Node[T], segment: str) -> _Node[T]:
    if segment != "+":
        return node.children.setdefault(segment, _Node())
    if node.any_segment is None:
        node.any_segment = _Node()
    return node.any_segment


def _step[T](nodes: Sequence[_Node[T]], segment: str) -> Iterator[_Node[T]]:
    for node in nodes:
        child = node.children.get(segment)
        if child is not None:
            yield child
        if node.any_segment is not None:
            yield node.any_segment
