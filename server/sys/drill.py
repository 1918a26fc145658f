"""`sys/drill`: shows and ends the drill state."""

from collections.abc import Callable, Iterator, Sequence

import structlog
from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.drill import DRILL_KEY, in_drill, read_drill
from holdfast.cluster.raft.node import RaftNode
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.server.sys import sys_mount
from holdfast.storage.batch import Batch

ADVICE = (
    "This cluster is in a drill: it changes no external system, and contacts no other cluster, audit receiver or"
    " snapshot target. If it is to replace production, stop the original cluster, then run `holdfast operator"
    " drill-state end`."
)

_log = structlog.stdlib.get_logger(__name__)


class DrillPaths(Collector):
    """Serves `sys/drill` on the leader, and the gauge of the drill state. event: records an audit event."""

    def __init__(self, raft: RaftNode, event: Callable[[str], None]) -> None:
        self._raft = raft
        self._event = event

    def mounts(self) -> Sequence[SystemMount]:
        """Return the `sys/drill` mount."""
        read = node_operation(
            self._read, "Read whether this cluster is in a drill.", guard=Guard.NOTHING, on_leader=True
        )
        end = node_operation(self._end, "End the drill, so that this cluster acts as production.")
        return [
            sys_mount(
                "drill",
                "The drill state of a restored or promoted cluster.",
                PathSpec("", {Operation.READ: read}, "Whether this cluster is in a drill, and how it began."),
                PathSpec(
                    "end",
                    {Operation.UPDATE: end},
                    "Lets this cluster change external systems, and contact other clusters, audit receivers and its"
                    " snapshot target.",
                    sudo=True,
                ),
            )
        ]

    def collect(self) -> Iterator[Metric]:
        """Yield the gauge of the drill state."""
        yield GaugeMetricFamily(
            "holdfast_drill", "1 while the cluster is in a drill.", value=float(in_drill(self._raft.state))
        )

    async def _read(self, ctx: ActionContext) -> Response:
        await self._raft.read_barrier(timeout_s=ctx.timeout_s)
        drill = read_drill(self._raft.state)
        return Response(data={"drill": drill is not None, "origin": "" if drill is None else drill.origin.value})

    async def _end(self, ctx: ActionContext) -> Response:
        if in_drill(self._raft.state):
            await self._raft.propose(Batch(deletes=(DRILL_KEY,)), timeout_s=ctx.timeout_s)
            _log.warning("drill_ended")
            self._event("drill_ended")
        return await self._read(ctx)
