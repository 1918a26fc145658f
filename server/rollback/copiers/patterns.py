"""Compares the path patterns of policies. Where a comparison is inexact, it finds too many matches."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field

WILDCARD = re.compile(r"\{\{|(?:^|(?<=/))\+(?=/|$)|\*$")


def _is_any(segment: str) -> bool:
    return segment == "+" or "{{" in segment


def overlap(first: str, second: str) -> bool:
    """Return whether a path can match both patterns. A template counts as any segment."""
    left, right = first.split("/"), second.split("/")
    for one, other in zip(left, right, strict=False):
        is_any = _is_any(one) or _is_any(other)
        if one.endswith("*") or other.endswith("*"):
            pairs = ((one, other), (other, one))
            return is_any or any(glob.endswith("*") and text.startswith(glob[:-1]) for glob, text in pairs)
        if not is_any and one != other:
            return False
    return len(left) == len(right)


def includes(pattern: str, other: str) -> bool:
    """Return whether a pattern matches every path that another one matches."""
    segments = ("[^/*]*" if segment == "+" else re.escape(segment) for segment in pattern.removesuffix("*").split("/"))
    return re.fullmatch("/".join(segments) + (".*" if pattern.endswith("*") else ""), other) is not None


@dataclass
class _Node[T]:
    children: dict[str, _Node[T]] = field(default_factory=dict)
    """By the next segment, which is "+" for a template too."""
    values: list[T] = field(default_factory=list)
    globs: dict[str, list[T]] = field(default_factory=dict)
    """The values whose next segment ends in "*", by the text before that."""


class PatternIndex[T]:
    """A tree of path segments that finds the values whose patterns overlap another, without comparing all of them."""

    def __init__(self, entries: Iterable[tuple[str, T]]) -> None:
        self._root = _Node[T]()
        for pattern, value in entries:
            node = self._root
            for segment in pattern.split("/"):
                if segment.endswith("*"):
                    node.globs.setdefault(_glob_prefix(segment), []).append(value)
                    break
                node = node.children.setdefault("+" if _is_any(segment) else segment, _Node())
            else:
                node.values.append(value)

    def find(self, pattern: str) -> Iterator[T]:
        """Yield the values whose patterns overlap a pattern."""
        return _find(self._root, pattern.split("/"))


def _glob_prefix(segment: str) -> str:
    return "" if _is_any(segment) else segment[:-1]


def _find[T](node: _Node[T], segments: Sequence[str]) -> Iterator[T]:
    if not segments:
        yield from node.values
        return
    segment, is_any = segments[0], _is_any(segments[0])
    if segment.endswith("*"):
        yield from _find_below(node, _glob_prefix(segment))
        return
    for prefix in node.globs if is_any else (segment[:length] for length in range(len(segment) + 1)):
        yield from node.globs.get(prefix, ())
    for name in node.children if is_any else (segment, "+"):
        if name in node.children:
            yield from _find(node.children[name], segments[1:])


def _find_below[T](node: _Node[T], prefix: str) -> Iterator[T]:
    for text, values in node.globs.items():
        if text.startswith(prefix) or prefix.startswith(text):
            yield from values
    for name, child in node.children.items():
        if name == "+" or name.startswith(prefix):
            yield from child.values
            yield from _find_below(child, "")
