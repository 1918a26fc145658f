"""A watched cache is at most `max_age_s` stale, despite delays, losses and concurrent changes."""

from collections import deque
from dataclasses import dataclass, field

from hypothesis import given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.client.cache.entries import Entries, Key
from holdfast.client.cache.watch_plan import Coverage, Lane
from holdfast.client.results import KvEvent, KvEventKind, KvSecret

AGE_S = 10.0
PATHS = "ab"

Message = tuple[KvEvent, float]
"""A node's event, and the time up to which it has reported all changes."""


@dataclass
class Cluster:
    """Secrets by path: when each version was written, and at which revision."""

    revision: int = 1
    written: dict[str, list[tuple[float, int]]] = field(default_factory=lambda: {path: [(0.0, 1)] for path in PATHS})

    def begin(self, paths: frozenset[str], since: int, now: float) -> list[Message]:
        """Return the start of a watch stream."""
        missed = [path for path in sorted(paths) if since and self.written[path][-1][1] > since]
        return [
            (KvEvent(KvEventKind.STANDING, since or self.revision), now),
            *((KvEvent(KvEventKind.WRITTEN, since, path), now) for path in missed),
            (KvEvent(KvEventKind.HEARTBEAT, self.revision), now),
        ]


class World:
    """A cluster, a cache, and the messages in flight between them."""

    def __init__(self) -> None:
        self.now = 0.0
        self.cluster = Cluster()
        self.entries = Entries(AGE_S, 0.0, 10)
        self.coverage = Coverage(self.entries)
        self.streams: dict[Lane, deque[Message]] = {}
        self.heard: dict[Lane, int] = {}
        self.asking: dict[str, tuple[float, int, int]] = {}

    def write(self, path: str) -> None:
        before, self.cluster.revision = self.cluster.revision, self.cluster.revision + 1
        self.cluster.written[path].append((self.now, self.cluster.revision))
        for lane, stream in self.streams.items():
            if path in lane.paths:
                stream.append((KvEvent(KvEventKind.WRITTEN, before, path), self.now))

    def get(self, path: str) -> None:
        """Read through the cache. A hit must be fresh enough, and a miss sends a request."""
        if (kept := self.entries.fresh(Key("secret", path, 0), self.now)) is not None:
            later = self.cluster.written[path][kept.version :]
            assert not later or self.now - later[0][0] <= AGE_S, "it was replaced longer ago than that"
        elif path not in self.asking:
            self.asking[path] = self.now, len(self.cluster.written[path]), self.entries.generation

    def answer(self, path: str) -> None:
        """Deliver a response, whose data may be as old as its request."""
        if path in self.asking:
            asked_at, version, generation = self.asking.pop(path)
            key = Key("secret", path, 0)
            if self.entries.keep(key, KvSecret(version, None, data={}), asked_at, generation):
                self.coverage.on_cached(key, self.now)

    def gather(self) -> None:
        while (lane := self.coverage.begin()) is not None:
            self.heard[lane] = lane.since
            self.streams[lane] = deque(self.cluster.begin(lane.paths, lane.since, self.now))

    def deliver(self, which: int) -> None:
        lane = self._lane(which)
        if lane is None or not self.streams[lane]:
            return
        event, current_s = self.streams[lane].popleft()
        self.heard[lane] = event.revision
        done = self.coverage.received(lane, event, current_s, self.now)
        if done is not None:
            self.streams.pop(done, None)

    def heartbeat(self, which: int) -> None:
        if (lane := self._lane(which)) is not None:
            self.streams[lane].append((KvEvent(KvEventKind.HEARTBEAT, self.cluster.revision), self.now))

    def cut(self, which: int) -> None:
        """Break the connection, and resume the watch on another node."""
        if (lane := self._lane(which)) is not None:
            self.streams[lane] = deque(self.cluster.begin(lane.paths, self.heard[lane], self.now))

    def tick(self, seconds: float) -> None:
        """Time passes while everything works."""
        for path in PATHS:
            self.get(path)
        for which in range(len(self.streams)):
            self.heartbeat(which)
            while (lane := self._lane(which)) is not None and self.streams[lane]:
                self.deliver(which)
        self.now += seconds

    def _lane(self, which: int) -> Lane | None:
        lanes = list(self.streams)
        return lanes[which % len(lanes)] if lanes else None


_paths = st.sampled_from(PATHS)
_which = st.integers(0, 2)
_steps = st.one_of(
    *[st.tuples(st.just("tick"), st.floats(0.1, 6.0))] * 3,
    st.tuples(st.just("answer"), _paths),
    st.tuples(st.just("gather")),
    st.tuples(st.just("write"), _paths),
    st.tuples(st.just("deliver"), _which),
    st.tuples(st.just("heartbeat"), _which),
    st.tuples(st.just("cut"), _which),
)


@settings(max_examples=examples(500))
@given(st.lists(_steps, min_size=10, max_size=60))
def test_cache_staleness_is_bounded_by_max_age(steps: list[tuple]) -> None:
    world = World()
    for name, *arguments in steps:
        getattr(world, name)(*arguments)
