"""`sys/version-history`: the versions that have run as leader, and when each first did."""

from collections.abc import Callable, Sequence
from datetime import UTC, datetime

import msgspec

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.versions import PREFIX, load_first_led
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

REST_S = 60.0
_TIMEOUT_S = 10.0


class VersionHistory:
    """Records and lists versions. version: this build's. barrier: returns the unsealed barrier, or raises Sealed."""

    def __init__(self, version: str, consensus: Consensus, barrier: Callable[[], Barrier], runtime: Runtime) -> None:
        self._version = version
        self._consensus = consensus
        self._barrier = barrier
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for `sys/version-history`."""
        listing = OperationSpec(_list, "List the versions, oldest first.")
        path = PathSpec(
            "", {Operation.LIST: listing, Operation.READ: listing}, "The Holdfast versions that have run as leader."
        )
        return [SystemMount("sys/version-history/", Paths("version-history", path.help, (path,)), PREFIX)]

    async def step(self) -> float:
        """Record this build's version the first time that it leads. This is a LeaderLoop step."""
        if self._consensus.leads():
            txn = Transaction(self._consensus, self._barrier())
            view = txn.view(PREFIX)
            if await view.get(self._version) is None:
                view.put(self._version, msgspec.msgpack.encode(self._runtime.wall_clock()))
                await self._consensus.propose(txn.batch(), timeout_s=_TIMEOUT_S)
        return REST_S


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    since = await load_first_led(view)
    keys, versions, before = sorted(since, key=since.__getitem__), {}, None
    for version in keys:
        installed = rfc3339(datetime.fromtimestamp(since[version], UTC))
        versions[version] = {"previous_version": before, "timestamp_installed": installed, "build_date": ""}
        before = version
    return Response(data={"keys": keys, "key_info": versions})
