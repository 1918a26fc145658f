"""Finds out which other active clusters have leases under a prefix. Each cluster stores only its own.

Queries and their answers travel in the secondaries' status reports and the primary's responses, so the primary relays
them between secondaries. Nothing is stored: a lost query leaves a cluster unanswered, which never counts as "none".
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping

from msgspec.structs import replace

from holdfast.cluster.replication.records import Mode, Site
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.wire import LeaseQuery
from holdfast.cluster.runtime import Runtime

TIMEOUT_S = 8.0
"""An answer from another secondary takes up to four reports and one `answer` step."""

_IDLE_S = 1.0
_POLL_S = 0.1

_HOP_S = 1.0
"""What each transfer takes off a query's lifetime, so that clusters cannot keep reviving it for each other."""

_TTL_S = TIMEOUT_S + 4 * _HOP_S

_UNKNOWN_PRIMARY = "unknown"
"""The ID for the primary of a detached secondary. No cluster answers under it, but that primary may have leases."""

_QUERIES_MAX = 256
"""Bounds the size of a report. Further queries stay unanswered."""


class LeaseQueries:
    """The open queries that this node knows. site: describes this cluster."""

    def __init__(self, state_tracker: ReplicationStateTracker, site: Callable[[], Site], runtime: Runtime) -> None:
        self._state_tracker = state_tracker
        self._site = site
        self._runtime = runtime
        self._open: dict[bytes, tuple[LeaseQuery, float]] = {}
        """Each query with its expiry on the monotonic clock."""

    def clusters(self) -> Mapping[str, str]:
        """Return a description of each other cluster that issues leases, by cluster ID."""
        state = self._state_tracker.current
        if state is None:
            return {}
        following = state.following
        secondaries = state.secondaries if following is None else following.siblings
        found = {one.site.cluster_id: f"the secondary {one.id}" for one in secondaries if one.mode is Mode.PERFORMANCE}
        if following is not None:
            primary = following.primary if following.superseded is None else following.superseded.site
            found[_UNKNOWN_PRIMARY if primary is None else primary.cluster_id] = "the primary"
        return found

    async def ask(self, prefix: str, mounts: Mapping[str, str]) -> Mapping[str, bool | None]:
        """Return whether each other cluster has such leases, by its description; None if it has not answered."""
        clusters = self.clusters()
        query = LeaseQuery(self._runtime.random_bytes(16), prefix, dict(mounts), _TTL_S)
        self.merge([query])
        deadline = asyncio.get_running_loop().time() + TIMEOUT_S
        while clusters.keys() - query.answers.keys() and asyncio.get_running_loop().time() < deadline:  # noqa: ASYNC110
            await asyncio.sleep(_POLL_S)
        return {name: query.answers.get(cluster_id) for cluster_id, name in clusters.items()}

    async def answer(self, has_leases: Callable[[str, Mapping[str, str]], Awaitable[bool]]) -> float:
        """On the leader, answer the open queries. Return the time until the next step."""
        for query in self.outgoing():
            if (cluster_id := self._site().cluster_id) not in query.answers:
                query.answers[cluster_id] = await has_leases(query.prefix, query.mounts)
        return _IDLE_S

    def merge(self, queries: Iterable[LeaseQuery]) -> None:
        """Add queries, or their new answers."""
        for query in queries:
            if query.id in self._open:
                self._open[query.id][0].answers.update(query.answers)
            elif len(self._open) < _QUERIES_MAX:
                self._open[query.id] = query, self._runtime.monotonic() + min(query.ttl_s, _TTL_S)

    def outgoing(self) -> tuple[LeaseQuery, ...]:
        """Drop the expired queries, and return the others for sending. The copies share their `answers`."""
        now_s = self._runtime.monotonic()
        self._open = {query.id: (query, expiry_s) for query, expiry_s in self._open.values() if expiry_s > now_s}
        return tuple(replace(query, ttl_s=expiry_s - now_s - _HOP_S) for query, expiry_s in self._open.values())
