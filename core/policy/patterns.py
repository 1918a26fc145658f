"""Policy path patterns: their priority, and a trie that finds the patterns matching a path.

The matching pattern with the highest `priority` applies. The order is Vault's ("Policies", priority matching): a later
first wildcard wins; then no trailing `*`; then fewer `+` segments; then the longer pattern; then the lexicographically
greater one.
"""

from collections.abc import Iterator, Sequence
from itertools import zip_longest

Priority = tuple[int, bool, int, int, str]

_NO_WILDCARD = 1 << 30


def priority(pattern: str) -> Priority:
    """Return a sort key that orders patterns from least to most specific."""
    segments = pattern.split("/")
    star = pattern.endswith("*")
    first, at = _NO_WILDCARD, 0
    for segment in segments:
        if segment == "+":
            first = at
            break
        at += len(segment) + 1
    if star:
        first = min(first, len(pattern) - 1)
    return first, not star, -segments.count("+"), len(pattern), pattern


def overlaps(pattern: str, prefix: str) -> bool:
    """Return whether a pattern can match a path below a prefix, or the prefix itself with or without its final "/"."""
    segments, prefix_segments = pattern.split("/"), prefix.removesuffix("/").split("/")
    for at, segment in enumerate(prefix_segments):
        if at >= len(segments):
            return False
        pattern_segment = segments[at]
        if at == len(segments) - 1 and pattern_segment.endswith("*"):
            return segment.startswith(pattern_segment[:-1])
        if pattern_segment not in ("+", segment):
            return False
    return True


def intersect(first: str, second: str) -> bool:
    """Return whether some path matches both patterns."""
    for one, other in zip_longest(first.split("/"), second.split("/")):
        if one is None or other is None:
            return False
        has_plus = "+" in (one, other)
        if one.endswith("*") or other.endswith("*"):
            return has_plus or _covers(one, other) or _covers(other, one)
        if one != other and not has_plus:
            return False
    return True


def _covers(glob: str, segment: str) -> bool:
    return glob.endswith("*") and segment.startswith(glob[:-1])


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
