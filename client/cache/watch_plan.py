"""Decides which cached secrets are watched, and applies watch events to the cache.

A watch's paths are fixed when it starts. Newly cached secrets are therefore batched briefly and added to an existing
watch that has room: a new watch starts for all its paths, and the old one stops once that is established. This module
does no I/O. Times are seconds on the cache's clock, and the caller holds the cache's lock.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.client.cache.entries import Entries, Key
from holdfast.client.results import KvEvent, KvEventKind
from holdfast.proto.errors import HoldfastError, Unavailable

WATCHED_MAX = 100
"""The maximum number of secrets per watch."""

GATHER_S = 0.2
"""How long newly cached secrets are batched before a watch starts."""

REJECTED_S = 60.0
"""The delay before retrying after a watch could not be established, as on nodes without Watch."""


@dataclass(eq=False)
class Lane:
    """The state of one watch.

    since: the revision that it resumes from.
    from_s: the time from which it reports every change. A secret that was read after that time can therefore be treated
        as current until the watch reports a change to it.
    is_valid: whether the watch is established.
    """

    mount: str
    paths: frozenset[str] = field(repr=False)
    since: int = 0
    from_s: float = float("inf")
    replaces: Lane | None = None
    is_valid: bool = False
    revision: int = 0
    contact_s: float = 0.0


class Coverage:
    """Tracks which cached secrets each of the cache's watches (change notification streams) covers."""

    def __init__(self, entries: Entries) -> None:
        self._entries = entries
        self._wanted: dict[str, dict[str, None]] = {}
        self._lanes: list[Lane] = []
        self._gathering = False
        self._rejected_until = float("-inf")

    def on_cached(self, key: Key, now: float) -> bool:
        """Register a newly cached secret. Return whether the caller must wait GATHER_S and then call `begin`."""
        if now < self._rejected_until or any(
            lane.mount == key.mount and key.path in lane.paths for lane in self._lanes
        ):
            return False
        self._wanted.setdefault(key.mount, {})[key.path] = None
        gathering, self._gathering = self._gathering, True
        return not gathering

    def begin(self) -> Lane | None:
        """Return the next watch to start. Call this until it returns None."""
        if not self._wanted:
            self._gathering = False
            return None
        mount = next(iter(self._wanted))
        wanted = self._wanted[mount]
        joined = self._find_lane_with_room(mount)
        paths = set() if joined is None else set(joined.paths)
        while wanted and len(paths) < WATCHED_MAX:
            paths.add(wanted.popitem()[0])
        if not wanted:
            del self._wanted[mount]
        lane = Lane(mount, frozenset(paths), replaces=joined)
        if joined is not None and joined.revision:
            lane.since, lane.from_s = joined.revision, joined.contact_s
        self._lanes.append(lane)
        return lane

    def _find_lane_with_room(self, mount: str) -> Lane | None:
        """A watch is replaced only once, or each of its replacements would watch its secrets again."""
        replaced = {lane.replaces for lane in self._lanes}
        established = (lane for lane in self._lanes if lane.is_valid and lane not in replaced)
        return next((lane for lane in established if lane.mount == mount and len(lane.paths) < WATCHED_MAX), None)

    def received(self, lane: Lane, event: KvEvent, current_s: float, now: float) -> Lane | None:
        """Apply a watch event, and return a watch that is now obsolete, if any.

        current_s: the time up to which all acknowledged writes have been reported.
        """
        if lane not in self._lanes:
            return lane
        replaced = None
        if event.kind is KvEventKind.STANDING:
            lane.is_valid = True
            if not lane.since:  # not resumed, so there is a gap since any earlier watch
                self._entries.doubt(lane.mount, lane.paths)
                lane.from_s = now
            replaced, lane.replaces = lane.replaces, None
            if replaced in self._lanes:
                self._lanes.remove(replaced)
        elif event.kind is KvEventKind.HEARTBEAT:
            self._entries.confirm(lane.mount, lane.paths, lane.from_s, current_s)
        elif event.kind is KvEventKind.RESYNCHRONIZE:
            lane.from_s = now
            for path in lane.paths:
                self._entries.evict(path, lane.mount)
        else:
            self._entries.evict(event.path, lane.mount)
        lane.revision, lane.contact_s = event.revision, now
        return replaced

    def ended(self, lane: Lane, error: HoldfastError | None, now: float) -> None:
        """Handle the end of a watch. Its entries now expire by age, or are evicted if the token lost access."""
        if lane not in self._lanes:
            return
        self._lanes.remove(lane)
        self._entries.doubt(lane.mount, lane.paths)
        if not lane.is_valid:
            self._rejected_until = now + REJECTED_S
        elif error is not None and not isinstance(error, Unavailable):
            for path in lane.paths:
                self._entries.evict(path, lane.mount)

    def end(self) -> Sequence[Lane]:
        """Forget all watches, and return them for the caller to stop."""
        lanes, self._lanes = self._lanes, []
        self._wanted.clear()
        self._rejected_until = float("-inf")
        return lanes
