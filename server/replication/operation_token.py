"""The operation token: the credential with which the holders of a cluster's unseal keys recover it.

It depends on nothing that may have failed. Its hash is one of the cluster's own records, which a fenced primary and a
secondary can write, and its use is recorded in a local file. It is not a token of the token store, so it authorizes
only the actions that `OperationTokens.node_operation` declares. None of those may return a secret or add a secondary.
"""

import base64
import hashlib
import hmac
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

import msgspec

from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, Role
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.generate_root import GenerateRoot
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.state import SealStatus
from holdfast.core.plugin import OperationSpec, PathSpec, Response, Text
from holdfast.core.plugin.fields import Field
from holdfast.core.plugin.internal.contract import node_operation
from holdfast.core.plugin.internal.node_actions import OPERATION_TOKEN, ActionContext, Guard, Run
from holdfast.core.tokens import TOKEN_CHARS
from holdfast.proto.errors import AuditFailed, HoldfastError, PermissionDenied
from holdfast.server.replication.recovery_log import RecoveryLog
from holdfast.server.sys.token_ceremony import TokenCeremony
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.transaction import Transaction

PATH = "cluster/replication/operation-token"
CEREMONY_PATH = "cluster/ceremony/operation-token"

PREFIX = "hfo."
VALID_MS = 30 * 60 * 1000
"""The TTL of an operation token."""

CURRENT_S = 10.0

_REQUIRED = Text("An operation token, generated with this cluster's unseal keys.", required=True, secret=True)
_OPTIONAL = Text("An operation token, in place of a token with sudo.", default="", secret=True)

_RECORDED_PARAMETERS = ("id", "stop_writes_after", "no_secondary_promoted", "force", "dry_run", "drill", "type")
"""The parameters that the record of a use shows. Others, such as an audit device's options, may hold credentials."""


class StoredOperationToken(msgspec.Struct, frozen=True, array_like=True):
    """A stored token. hash: its SHA-256; the token has at least 230 random bits. expires_ms: Unix milliseconds."""

    hash: bytes
    expires_ms: int
    restored_at: int | None = None
    """The revision of the cluster's last restore. A snapshot has this record too, and must not make the token valid in
    another cluster, or again after its revocation. Releases up to 0.3.0 omit the field and ignore it.
    """
    copy_id: str | None = None
    """The cluster's `copy_id`. Two new clusters often restore at the same revision, so `restored_at` is not enough."""


class OperationTokens:
    """Issues operation tokens, and declares the actions that accept them. Only the latest token is valid.

    restored_at: returns the revision of the cluster's last restore.
    copy_id: returns what distinguishes this cluster from others that were restored from its snapshots.
    """

    def __init__(
        self,
        consensus: Consensus,
        seal: SealManager,
        log: RecoveryLog,
        restored_at: Callable[[], int],
        copy_id: Callable[[], str],
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._seal = seal
        self._log = log
        self._restored_at = restored_at
        self._copy_id = copy_id
        self._runtime = runtime
        self._ceremony = GenerateRoot(
            consensus,
            seal,
            make_token=self._make,
            token_chars=TOKEN_CHARS,
            runtime=runtime,
            path=CEREMONY_PATH,
            what="generation of an operation token",
            begin="holdfast operator generate-root -dr-token -init",
        )
        seal.on_change(self._seal_changed)
        consensus.on_role_change(self._role_changed)

    def ceremony_paths(self, under: str) -> Sequence[PathSpec]:
        """Return the paths that generate a token. under: their prefix."""
        return TokenCeremony(self._ceremony, lambda: None).paths(
            "Generates an operation token from a quorum of unseal keys, on any cluster.", under, guard=Guard.RECOVERY
        )

    def node_operation(
        self,
        run: Run,
        help: str,  # noqa: A002
        fields: Mapping[str, Field] | None = None,
        *,
        guard: Guard = Guard.RECOVERY,
        check: Callable[[ActionContext], None] = lambda _: None,
    ) -> OperationSpec:
        """Declare an action that an operation token authorizes.

        guard: with TOKEN, an ordinary token does so too.
        check: rejects a request that this cluster does not support, before the key holders generate a token for it.
        """

        async def run_checked(ctx: ActionContext) -> Response:
            check(ctx)
            return await run(ctx)

        async def recover(ctx: ActionContext) -> Response:
            check(ctx)
            return await self._run_recorded(run, ctx)

        if guard is Guard.TOKEN:
            return node_operation(run_checked, help, {**(fields or {}), OPERATION_TOKEN: _OPTIONAL}, recover=recover)
        return node_operation(recover, help, {OPERATION_TOKEN: _REQUIRED, **(fields or {})}, guard=Guard.RECOVERY)

    def revoke(self, txn: Transaction) -> None:
        """Revoke the current token in the transaction."""
        txn.delete(PATH)

    async def _run_recorded(self, run: Run, ctx: ActionContext) -> Response:
        token, request = ctx.data[OPERATION_TOKEN].strip(), ctx.request
        await self._check(token)
        use = {"token_id": _id(token), "request_id": request.id, "path": request.path}
        parameters = {
            name: str(ctx.data[name]) for name in _RECORDED_PARAMETERS if name in request.data.keys() & ctx.data
        }
        self._log.record("operation_token_used", **use, remote_address=request.remote_address, **parameters)
        outcome = "INTERRUPTED"
        try:
            response = await run(ctx)
            outcome = "OK"
        except HoldfastError as error:
            outcome = error.reason
            raise
        finally:
            with suppress(AuditFailed):  # the use is on record, and the caller needs the real outcome
                self._log.record("operation_token_outcome", **use, outcome=outcome)
        return response

    async def _make(self, txn: Transaction) -> str:
        """Generate a token and store its hash in the transaction."""
        chars = TOKEN_CHARS - len(PREFIX)
        token = PREFIX + base64.urlsafe_b64encode(self._runtime.random_bytes(chars)).decode()[:chars]
        expires_ms = self._runtime.now_ms() + VALID_MS
        stored = StoredOperationToken(_hash(token), expires_ms, self._restored_at(), self._copy_id())
        txn.put(PATH, msgspec.msgpack.encode(stored))
        self._log.record("operation_token_generated", token_id=_id(token))
        return token

    async def _check(self, token: str) -> None:
        """Raise PermissionDenied if the token is invalid or expired."""
        await self._consensus.read_barrier(timeout_s=CURRENT_S)  # a new leader may not have applied a revocation
        record = await Transaction(self._consensus, self._seal.barrier).get(PATH)
        try:
            stored = None if record is None else msgspec.msgpack.decode(record, type=StoredOperationToken)
        except MALFORMED:
            stored = None
        if (
            stored is None
            or not hmac.compare_digest(stored.hash, _hash(token))
            or stored.expires_ms < self._runtime.now_ms()
            or stored.restored_at not in (None, self._restored_at())
            or stored.copy_id not in (None, self._copy_id())
        ):
            raise PermissionDenied(
                "the operation token is invalid or expired: generate one from this cluster's unseal keys with"
                " `holdfast operator generate-root -dr-token`"
            )

    def _seal_changed(self, status: SealStatus) -> None:
        if status.sealed:
            self._ceremony.reset()

    def _role_changed(self, status: ConsensusStatus) -> None:
        if status.role is not Role.LEADER:
            self._ceremony.reset()


def _id(token: str) -> str:
    """Return the token's name in records."""
    return _hash(token).hex()[:16]


def _hash(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()
