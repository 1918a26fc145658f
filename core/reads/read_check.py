"""The one answer to "would this read succeed now?", for everything that holds a secret or follows its changes."""

import enum
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from msgspec.structs import replace

from holdfast.core.audit.table import TABLE_PATH as AUDIT_TABLE_PATH
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.namespaces.table import TABLE_PATH, stored_namespaces
from holdfast.core.network.guard import read_suspension_end
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.helpers.other_versions import OTHER_VERSIONS
from holdfast.core.plugin.internal.contract import Subrequest
from holdfast.core.policy.acl import Decision
from holdfast.core.policy.conditions import Window
from holdfast.core.quotas.limiter import rules_path
from holdfast.core.request import Operation
from holdfast.core.tokens import global_store
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.core.tokens.store import effective_expiration
from holdfast.core.watch.inputs import Inputs, TableEntries
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.storage.transaction import Transaction


class ValueState(enum.Enum):
    """What a caller who has access would get."""

    READABLE = enum.auto()
    MISSING = enum.auto()
    WITHDRAWN = enum.auto()
    """The version is deleted, destroyed or disabled."""
    UNCHECKED = enum.auto()
    """The request is not a KV read, or its handler has an effect. It was only admitted."""


@dataclass(frozen=True, kw_only=True, eq=False, repr=False, slots=True)
class CheckedRead:
    """A read to which its caller has access, until the secret itself or one of the inputs changes."""

    admitted: Admitted
    value: ValueState
    inputs: Inputs
    other_versions: tuple[int, ...]
    """See `OTHER_VERSIONS`. They are not checked."""


class _MountRecorder:
    """A set of auth methods that contains all, and notes which were looked up."""

    def __init__(self) -> None:
        self.uuids: list[str] = []

    def __contains__(self, uuid: object) -> bool:
        self.uuids.append(str(uuid))
        return True


@dataclass(eq=False, repr=False)
class _SubrequestRecorder:
    """Notes whether a handler calls another mount, as for a secret's transit key."""

    send: Subrequest
    was_called: bool = False

    async def __call__(self, operation: Operation, path: str, data: Mapping[str, Any], /) -> Mapping[str, Any]:
        self.was_called = True
        return await self.send(operation, path, data)


@dataclass(eq=False, repr=False)
class ReadCheck:
    """Runs a read's own admission and handler, so that no restriction has a second implementation."""

    intake: Intake
    admission: Admission

    async def check(self, call: Call, txn: Transaction) -> CheckedRead:
        """Try a read, discard its response, and return what it depended on. Nothing is committed or audited.

        Raises the read's error, unless that only describes the secret's state. Raises NeedsAuthorization instead of
        consuming an MFA code or an approval, and FailedPrecondition instead of consuming a token use.
        """
        assert call.kind is CallKind.STREAM, "any other kind may verify MFA codes"
        began = self.intake.runtime.now()
        keyring = self.admission.batch.fence if call.request.token.startswith(BATCH_PREFIX) else None
        decisions: list[Decision] = []
        call.decisions = decisions  # a cached decision adds none, and has no conditions
        try:
            admitted = await self.admission.admit_cached(call, txn, began) or await self._admit(call, txn)
            subrequests = _SubrequestRecorder(admitted.context.subrequest)
            value, other_versions = await _try_handler(admitted, subrequests)
        finally:
            call.decisions = None
            call.trail.take_subrequest_lines()  # nobody receives the decrypted value
        tables = await self._find_table_entries(admitted)
        inputs = Inputs(
            intake=self.intake,
            # A key is found through any entry of the mount table, because its mount may have moved.
            records=await _find_records(admitted, omitted=() if subrequests.was_called else tables.keys),
            tables=tables,
            expires_s=await self._find_expiration(admitted, began),
            windows=_find_open_windows(decisions, began, self.intake.runtime.now()),
            keyring=keyring,
        )
        return CheckedRead(admitted=admitted, value=value, inputs=inputs, other_versions=other_versions)

    async def _admit(self, call: Call, txn: Transaction) -> Admitted:
        target = await self.admission.locate(call, txn)
        token = await self.admission.identify(target)
        if self.admission.consumes_use(target):
            raise FailedPrecondition("a token with a use limit cannot start a watch: use a token without `num_uses`")
        return await self.admission.route(target, token)

    async def _find_expiration(self, admitted: Admitted, began: datetime) -> float:
        expires_s = admitted.token.expires_at.timestamp()
        if not admitted.target.is_guarded:
            return expires_s
        suspended_until = await read_suspension_end(admitted.target.txn)
        return min(expires_s, suspended_until) if suspended_until > began.timestamp() else expires_s

    async def _find_table_entries(self, admitted: Admitted) -> TableEntries:
        txn = admitted.target.txn
        scope = admitted.target.namespace_path.scope
        token = admitted.token
        credential = admitted.target.call.request.token

        async def find_auth_mounts(part: Transaction) -> tuple[str, ...]:
            mounts = _MountRecorder()
            store = await global_store.find_store(part, token.scope, credential)
            await effective_expiration(store, token.entry, mounts)
            return tuple(mounts.uuids)

        name = "auth mounts", self.admission.decision_cache.token_key(credential), token.entry.orphan
        paths = dict.fromkeys((TABLE_PATH, scope.shared(MOUNTS_NAME), token.scope.shared(MOUNTS_NAME)))
        return TableEntries(
            keys=tuple(map(txn.physical, paths)),
            scope=scope,
            mount_path=admitted.route.mount_path,
            mount=admitted.route.mount,
            token_scope=token.scope,
            auth_mounts=await txn.cached(name, find_auth_mounts, intermediate=True),
        )


async def _try_handler(admitted: Admitted, subrequests: _SubrequestRecorder) -> tuple[ValueState, tuple[int, ...]]:
    """Return the state of the value, and the secret's other versions."""
    route = admitted.route
    is_kv = route.mount is not None and route.mount.type == "kv" and not route.is_binary
    if not is_kv or route.spec.writes or admitted.context.operation is not Operation.READ:
        return ValueState.UNCHECKED, ()
    context = replace(admitted.context, elsewhere=subrequests, as_stored=True)
    try:
        response = await run_handler(replace(admitted, context=context))
    except (NotFound, FailedPrecondition) as error:
        if subrequests.was_called:
            raise
        is_missing = isinstance(error, NotFound) and not error.details
        return (ValueState.MISSING if is_missing else ValueState.WITHDRAWN), ()
    data = response.data or {}
    if data.keys() == {"data", "metadata"} and data["data"] is None:
        return ValueState.WITHDRAWN, ()
    return ValueState.READABLE, (response.derived or {}).get(OTHER_VERSIONS, ())


def _find_open_windows(decisions: Iterable[Decision], began: datetime, now: datetime) -> tuple[Window, ...]:
    """Return the time windows that may have allowed a request, including one that has closed since `began`."""
    rules = (rule for decision in decisions for rule in (decision.deciding, *decision.considered) if rule is not None)
    windows = dict.fromkeys(window for rule in rules for condition in rule.conditions for window in condition.windows)
    return tuple(window for window in windows if window.holds(began) or window.holds(now))


async def _find_records(admitted: Admitted, omitted: Iterable[bytes]) -> dict[bytes, int]:
    """Return what was read, except the secret itself. Audit devices and quotas apply only to a new request."""
    txn = admitted.target.txn
    route = admitted.route
    scopes = (await stored_namespaces(txn)).from_root(admitted.target.namespace_path.scope)
    ignored = {*omitted, *map(txn.physical, (AUDIT_TABLE_PATH, *map(rules_path, scopes)))}
    own = () if route.mount is None else (txn.physical(route.view_prefix),)
    return {key: revision for key, revision in txn.revisions.items() if key not in ignored and not key.startswith(own)}
