"""Authorizes one path of a watch with the read path's admission and its cached decisions, and finds its inputs."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial

import msgspec

from holdfast.core.audit.table import TABLE_PATH as AUDIT_TABLE_PATH
from holdfast.core.mounts.router import MatchedPath
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.namespaces.table import TABLE_PATH, stored_namespaces
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind, Target
from holdfast.core.pipeline.effect_guard import RoutedRequest, access_request
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.node_operations import ActionRunner
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.policy.acl import AccessRequest, Decision
from holdfast.core.policy.conditions import Window
from holdfast.core.quotas.limiter import rules_path
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens import global_store
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.core.tokens.store import effective_expiration
from holdfast.core.watch.inputs import Inputs, TableEntries
from holdfast.core.watch.subject import Access
from holdfast.core.watch.subscription import EVENT_STREAM
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

EngineCheck = Callable[[HandlerContext, StorageView], Awaitable[None]]


class _MountRecorder:
    """A set of auth methods that contains all, and notes which were looked up."""

    def __init__(self) -> None:
        self.uuids: list[str] = []

    def __contains__(self, uuid: object) -> bool:
        self.uuids.append(str(uuid))
        return True


@dataclass(eq=False, repr=False)
class WatchAuthorizer:
    """Implements `Core.access`."""

    intake: Intake
    admission: Admission
    actions: ActionRunner

    async def authorize(self, request: Request, before: Access | None, check: EngineCheck | None) -> Access:
        """Return the authorization, or raise the error that a read would."""
        intake = self.intake
        call = intake.accept(request, kind=CallKind.STREAM)
        trail = call.trail.another(msgspec.structs.replace(request, data={**request.data, "watch": True}))
        call = msgspec.structs.replace(call, trail=trail, approval=None if before is None else before.approval)
        if before is None:
            await intake.apply_rate_limit(call)
        await intake.catch_up(call)

        async def decide(call: Call, txn: Transaction) -> Access:
            access = await self._decide(call, txn, check)
            if before is None:
                await call.trail.decision()
            return access

        access = await self.actions.with_authorization(call, decide)
        if before is None:
            await call.trail.outcome(response=Response())
        return access

    async def _decide(self, call: Call, txn: Transaction, check: EngineCheck | None) -> Access:
        began = self.intake.runtime.now()
        keyring = self.admission.batch.fence if call.request.token.startswith(BATCH_PREFIX) else None
        windows: tuple[Window, ...] = ()
        admitted = await self.admission.admit_cached(call, txn, began)
        if admitted is None:  # always, if a rule has conditions
            admitted = await self._admit(call, txn)
            windows = await self._find_open_windows(admitted, began)
        route = admitted.route
        if check is not None:
            own = self.intake.committer.transaction()
            await self.intake.committer.checked(own, check(admitted.context, own.view(route.view_prefix)))
        subscription = None
        if route.path_spec.serves == EVENT_STREAM:
            guard = EventGuard(self.admission, self.intake.committer, admitted.token, self._bind_target(admitted))
            subscription = await guard.subscribe(admitted)
        tables = await self._find_table_entries(admitted)
        inputs = Inputs(
            intake=self.intake,
            records=await _find_records(txn, tables),
            tables=tables,
            expires_s=await self._find_expiration(admitted, began),
            windows=windows,
            keyring=keyring,
        )
        return Access(
            view_prefix=route.view_prefix,
            path=route.fields["path"],
            inputs=inputs,
            context=self._bind_context(admitted) if call.request.operation is Operation.LIST else None,
            is_filtered=admitted.is_filtered,
            approval=call.approval,
            subscription=subscription,
        )

    async def _admit(self, call: Call, txn: Transaction) -> Admitted:
        target = await self.admission.locate(call, txn)
        token = await self.admission.identify(target)
        if self.admission.consumes_use(target):
            raise FailedPrecondition("a token with a use limit cannot start a watch: use a token without `num_uses`")
        return await self.admission.route(target, token)

    async def _find_open_windows(self, admitted: Admitted, began: datetime) -> tuple[Window, ...]:
        """Return the time windows that may have allowed a request, including one that has closed since `began`."""
        target = admitted.target
        request = target.call.request
        evaluator = await self.admission.contexts.effects.evaluator(target, admitted.token)
        windows: dict[Window, None] = {}

        async def decide(access: AccessRequest) -> Decision:
            decision = await evaluator.decide(access)
            for rule in filter(None, (decision.deciding, *decision.considered)):
                windows.update((window, None) for condition in rule.conditions for window in condition.windows)
            return decision

        assert isinstance(target.match, MatchedPath), "an admitted request has a route"
        now = self.intake.runtime.now()
        query = access_request(request, target.namespace_path.path, request.operation, now)
        query = msgspec.structs.replace(query, is_approved=True)
        await msgspec.structs.replace(evaluator, decide=decide).evaluate(target.match, query)
        return tuple(window for window in windows if window.holds(began) or window.holds(now))

    async def _find_expiration(self, admitted: Admitted, began: datetime) -> float:
        expires_s = admitted.token.expires_at.timestamp()
        if not admitted.target.is_guarded:
            return expires_s
        suspended_until = await self.admission.network.suspended_until(admitted.target.txn)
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

    def _bind_target(self, admitted: Admitted) -> Callable[[], Target]:
        """Return a factory of the request's target on the current state, which does not retain its transaction."""
        fields = msgspec.structs.asdict(admitted.target)
        del fields["txn"]
        new_target = partial(Target, **fields)
        return lambda: new_target(txn=self.intake.committer.transaction())

    def _bind_context(self, admitted: Admitted) -> Callable[[], HandlerContext]:
        """Return a factory of the request's context on the current state."""
        request = admitted.target.call.request
        route = admitted.route
        token = admitted.token
        new_target = self._bind_target(admitted)
        is_filtered = admitted.is_filtered

        def new_context() -> HandlerContext:
            routed = RoutedRequest(request, new_target(), route, token)
            context = self.admission.context_of(routed)
            if not is_filtered:
                return context
            # The rule with the filter may be gone by now, and the watch may not have ended yet.
            find = partial(self.admission.contexts.effects.evaluate_list_filter, routed)
            return msgspec.structs.replace(context, find_list_filter=find)

        return new_context


async def _find_records(txn: Transaction, tables: TableEntries) -> dict[bytes, int]:
    """Return what admission read, except the tables. Audit devices and quotas apply only to a new watch."""
    scopes = (await stored_namespaces(txn)).from_root(tables.scope)
    omitted = {*tables.keys, *map(txn.physical, (AUDIT_TABLE_PATH, *map(rules_path, scopes)))}
    return {key: revision for key, revision in txn.revisions.items() if key not in omitted}
