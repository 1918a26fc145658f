"""Recognizes a request that may reach a route which takes a write operation but only reads, such as an encryption.

Such a request takes the read path, and a follower first waits for a read barrier. A write that is mistaken for one
loses a round trip to the leader, so the whole pattern must match.
"""

from collections.abc import Iterable

from holdfast.core.mounts.paths import Pattern
from holdfast.core.plugin import Operation, PathSpec
from holdfast.core.request import PATH_BYTES_MAX


class ReadOnlyRoutes:
    """declared: each path, after the path of its system mount or ""."""

    def __init__(self, declared: Iterable[tuple[str, PathSpec]]) -> None:
        self._by_first_segment: dict[str, set[Pattern]] = {}
        for prefix, spec in declared:
            if any(operation.writes and handler.reads for operation, handler in spec.operations.items()):
                pattern = (prefix + spec.pattern).removesuffix("/")
                self._by_first_segment.setdefault(pattern.partition("/")[0], set()).add(Pattern.compile(pattern))

    def may_match(self, path: str) -> bool:
        """Return whether a path ends like one of the routes, whatever its namespace and mount."""
        segments = path.split("/")
        if self._by_first_segment.keys().isdisjoint(segments):
            return False
        if len(path) > PATH_BYTES_MAX:  # not validated yet, and the search is quadratic
            return True
        return any(
            pattern.match(segments[start:], Operation.UPDATE) is not None
            for start, segment in enumerate(segments)
            for pattern in self._by_first_segment.get(segment, ())
        )
