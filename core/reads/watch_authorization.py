"""Authorizes one path of a watch. `ReadCheck` decides; a new watch is also rate-limited, audited and may use MFA."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

import msgspec

from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind, Target
from holdfast.core.pipeline.effect_guard import RoutedRequest
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.node_operations import ActionRunner
from holdfast.core.plugin import HandlerContext
from holdfast.core.reads.read_check import ReadCheck
from holdfast.core.reads.subscription_authorization import EventGuard
from holdfast.core.request import Operation, Request, Response
from holdfast.core.watch.subject import Access
from holdfast.core.watch.subscription import EVENT_STREAM
from holdfast.storage.transaction import Transaction

RequestCheck = Callable[[HandlerContext], None]


@dataclass(eq=False, repr=False)
class WatchAuthorizer:
    """Implements `Core.access`."""

    intake: Intake
    admission: Admission
    actions: ActionRunner
    reads: ReadCheck

    async def authorize(self, request: Request, before: Access | None, check: RequestCheck | None) -> Access:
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

    async def _decide(self, call: Call, txn: Transaction, check: RequestCheck | None) -> Access:
        checked = await self.reads.check(call, txn)
        admitted = checked.admitted
        route = admitted.route
        if check is not None:
            check(admitted.context)
        subscription = None
        if route.path_spec.serves == EVENT_STREAM:
            guard = EventGuard(self.admission, self.intake.committer, admitted.token, self._bind_target(admitted))
            subscription = await guard.subscribe(admitted)
        return Access(
            view_prefix=route.view_prefix,
            path=route.fields["path"],
            inputs=checked.inputs,
            context=self._bind_context(admitted) if call.request.operation is Operation.LIST else None,
            is_filtered=admitted.is_filtered,
            approval=call.approval,
            subscription=subscription,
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
