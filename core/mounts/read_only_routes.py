"""Recognizes a request that may reach a route which takes a write operation but only reads, such as an encryption.

Such a request takes the read path, and a follower first waits for a read barrier. A write that is mistaken for one
loses a round trip to the leader, so the whole pattern must match.
"""

from collections.abc import Callable, Iterable, Mapping

from holdfast.core.mounts.paths import Pattern
from holdfast.core.plugin import Operation, PathSpec
from holdfast.core.request import PATH_BYTES_MAX

type _ListSpecs = Callable[[], Iterable[PathSpec]]


class ReadOnlyRoutes:
    """The routes of all mounts that only read.

    of_engines: the paths of the engines that can be mounted.
    of_system: for the path of each system mount, a function that returns its paths. It is called when a request first
        names that mount.
    """

    def __init__(self, of_engines: Iterable[PathSpec], of_system: Mapping[str, _ListSpecs]) -> None:
        self._by_first_segment: dict[str, set[Pattern]] = {}
        self._unlisted: dict[str, dict[str, _ListSpecs]] = {}
        """The system mounts that no request has named yet, by their first segment and their path."""
        self._add("", of_engines)
        for mount_path, list_specs in of_system.items():
            first_segment = mount_path.partition("/")[0]
            self._by_first_segment.setdefault(first_segment, set())
            self._unlisted.setdefault(first_segment, {})[mount_path] = list_specs

    def _add(self, prefix: str, specs: Iterable[PathSpec]) -> None:
        for spec in specs:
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
        for segment in segments:
            if unlisted := self._unlisted.get(segment):
                for mount_path in [name for name in unlisted if name in f"{path}/"]:
                    self._add(mount_path, unlisted.pop(mount_path)())
        return any(
            pattern.match(segments[start:], Operation.UPDATE) is not None
            for start, segment in enumerate(segments)
            for pattern in self._by_first_segment.get(segment, ())
        )
