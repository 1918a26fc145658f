"""Replication in a drill: the cluster is cut off from all others until the drill ends or it becomes a secondary."""

from collections.abc import Callable, Mapping, Sequence

from holdfast.cluster.drill import DRILL_KEY, Origin, begin_drill, read_drill, rejected_in_drill
from holdfast.cluster.peer.calls import Handler
from holdfast.cluster.peer.remote import OtherCluster, OtherClusters
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication.records import Mode
from holdfast.proto.errors import Unavailable
from holdfast.storage.batch import Batch
from holdfast.storage.keys import cluster_key

REVOKED_KEY = cluster_key("replication/out")
"""The key under which a secondary stores its primary's notice that it was revoked."""


def promotion_batch(mode: Mode) -> Batch:
    """Return the write that makes a promotion a drill."""
    return Batch(puts=(begin_drill(Origin.DR_PROMOTION if mode is Mode.DR else Origin.PERFORMANCE_PROMOTION),))


def obsolete_after_following(state: StateMachine) -> tuple[bytes, ...]:
    """Return the keys to delete when this cluster gets a new primary, which ends a drill and a revocation."""
    return tuple(key for key in (DRILL_KEY, REVOKED_KEY) if state.get(key) is not None)


def check_may_follow(state: StateMachine, mode: Mode) -> None:
    """Raise FailedPrecondition if becoming a secondary would end a drill and keep production's leases."""
    drill = read_drill(state)
    if drill is not None and mode is Mode.PERFORMANCE and drill.origin is not Origin.PERFORMANCE_PROMOTION:
        raise rejected_in_drill("cannot become a performance secondary, which would revoke the original's leases")


class IsolatedNetwork:
    """An `OtherClusters` that neither makes nor serves a call while `is_isolated` returns true."""

    def __init__(self, network: OtherClusters, is_isolated: Callable[[], bool]) -> None:
        self._network = network
        self._is_isolated = is_isolated

    def trust(self, authorities: str) -> None:
        self._network.trust(authorities)

    def serve_remote(self, name: str, handler: Handler) -> None:
        async def serve(caller: str, payload: bytes) -> bytes:
            self._check()
            return await handler(caller, payload)

        self._network.serve_remote(name, serve)

    def remote(self, authorities: str, nodes: Mapping[str, str]) -> OtherCluster:
        return _IsolatedCluster(self._network.remote(authorities, nodes), self._check)

    def _check(self) -> None:
        if self._is_isolated():
            raise Unavailable("a cluster in a drill exchanges nothing with other clusters: see `holdfast status` there")


class _IsolatedCluster:
    """An `OtherCluster` that runs a check before each call. Connections are opened only by calls."""

    def __init__(self, cluster: OtherCluster, check: Callable[[], None]) -> None:
        self._cluster = cluster
        self._check = check

    @property
    def nodes(self) -> Sequence[str]:
        return self._cluster.nodes

    async def call(self, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
        self._check()
        return await self._cluster.call(node_id, name, payload, timeout_s=timeout_s)

    async def close(self) -> None:
        await self._cluster.close()
