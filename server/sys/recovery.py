"""`sys/recovery`: the uses of an operation token that do not concern replication."""

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from uuid import UUID

from holdfast.cluster.raft.consensus import Applied, Consensus
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.state_writer import COMMIT_S
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices, chain_key
from holdfast.core.audit.engine import DEVICE_FIELDS, untested_warnings
from holdfast.core.audit.hashing import KEY_PATH
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.audit_device import chain_mac
from holdfast.core.plugin.internal.contract import ActionContext
from holdfast.proto.errors import Conflict, FailedPrecondition, InvalidArgument, NotFound
from holdfast.server.replication.operation_token import OperationTokens
from holdfast.server.sys import sys_mount
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

_ATTEMPTS = 10

type _Write = Callable[[ActionContext, Transaction], Awaitable[Response]]


class RecoveryPaths:
    """Serves `sys/recovery`. barrier: returns the barrier or raises Sealed. event: records an audit event."""

    def __init__(
        self,
        tokens: OperationTokens,
        *,
        replication: Replication,
        devices: AuditDevices,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        event: Callable[..., None],
        runtime: Runtime,
    ) -> None:
        self._tokens = tokens
        self._replication = replication
        self._devices = devices
        self._consensus = consensus
        self._barrier = barrier
        self._event = event
        self._runtime = runtime

    def mounts(self) -> Sequence[SystemMount]:
        """Return the `sys/recovery` mount."""
        replace = self._tokens.node_operation(self._replace_device, "Replace an audit device.", DEVICE_FIELDS)
        revoke = self._tokens.node_operation(partial(self._commit, self._revoke_token), "Revoke the operation token.")
        return [
            sys_mount(
                "recovery",
                "Recovery with an operation token, which is generated from the unseal keys.",
                PathSpec(
                    "audit/{device}",
                    {Operation.UPDATE: replace},
                    "Replaces an audit device in one step, even if no device can record the request.",
                    captures={"device": "Path of the enabled audit device, without the trailing slash."},
                ),
                PathSpec("revoke-token", {Operation.UPDATE: revoke}, "Revokes the operation token before it expires."),
            )
        ]

    async def _replace_device(self, ctx: ActionContext) -> Response:
        response = await self._commit(self._write_device, ctx)
        name = ctx.fields["device"]
        self._event("audit_device_replaced", device=f"{name}/", type=ctx.data["type"] or name)
        return response

    async def _write_device(self, ctx: ActionContext, txn: Transaction) -> Response:
        if self._replication.state_tracker.closed:
            raise FailedPrecondition(
                "a DR secondary has the audit devices of its primary: replace the device there, or promote this"
                " cluster first, which needs no audit device"
            )
        self._replication.fence.check_writes()
        name = ctx.fields["device"]
        path, enabled = f"{name}/", table.decode(await txn.get(table.TABLE_PATH))
        if path in self._devices.declared:
            raise FailedPrecondition(
                "the node's configuration declares the audit device at this path: change it there and restart the node"
            )
        if path not in enabled:
            raise NotFound(
                f"this path has no audit device; those enabled through the API are: {', '.join(enabled) or 'none'}"
            )
        device = table.new_device(
            self._devices.types,
            type_name=ctx.data["type"] or name,
            options=ctx.data["options"] or {},
            description=ctx.data["description"],
            uuid=str(UUID(bytes=self._runtime.random_bytes(16), version=4)),
            created=rfc3339(self._runtime.now()),
        )
        if device.discards:
            raise InvalidArgument(
                "file_path=discard records nothing, and an operation token cannot turn auditing off: name a file",
                field="options",
            )
        unresponsive = await self._devices.test(path, device, chain_mac(chain_key(await txn.get(KEY_PATH))))
        txn.put(table.TABLE_PATH, table.encode(enabled | {path: device}))
        return Response(warnings=untested_warnings(unresponsive))

    async def _revoke_token(self, _ctx: ActionContext, txn: Transaction) -> Response:
        self._tokens.revoke(txn)
        return Response()

    async def _commit(self, write: _Write, ctx: ActionContext) -> Response:
        """Evaluate and commit a write, again after a conflict, such as with the re-encryption after a promotion."""
        for _ in range(_ATTEMPTS):
            txn = Transaction(self._consensus, self._barrier())
            response = await write(ctx, txn)
            if isinstance(await self._consensus.propose(txn.batch(), timeout_s=COMMIT_S), Applied):
                return response
            await self._barrier().refresh()
        raise Conflict("concurrent changes kept interfering, and nothing was changed: retry")
