"""Lets a node operation show an object exactly as its caller could read it, in the present or in another state."""

from dataclasses import dataclass

import msgspec

from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Admitted, Call, CallKind
from holdfast.core.pipeline.contexts import run_handler
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.request import Request, Response
from holdfast.proto.errors import NotFound, PermissionDenied, Unimplemented
from holdfast.storage.transaction import Transaction


@dataclass(eq=False, repr=False)
class CallerReads:
    """Authorizes, runs and audits reads with the token and the address of a node operation's request."""

    intake: Intake
    admission: Admission
    request: Request

    async def __call__(self, lookup: Lookup, state: Transaction | None) -> Response:
        """See `ActionContext.read_as_caller`."""
        request = msgspec.structs.replace(
            self.request,
            operation=lookup.operation,
            path=lookup.path,
            data=dict(lookup.data),
            request_id=None,
            as_stored=False,  # a gateway cannot encode stored JSON that is nested in another response
        )
        call = self.intake.accept(request, kind=CallKind.DELEGATED)
        return await self.intake.audited(call, self._read(call, state))

    async def _read(self, call: Call, state: Transaction | None) -> Response:
        try:
            admitted = await self._admit(call, state)
        except NeedsAuthorization:
            raise PermissionDenied(
                "permission denied: the rule requires MFA or an approval, which only a direct request can provide"
            ) from None
        route = admitted.route
        if route.is_binary or route.spec.calls_external or (route.spec.writes and not route.spec.reads):
            raise Unimplemented("a read of this path has side effects, so it is not sent")
        await call.trail.decision()
        return await run_handler(admitted)

    async def _admit(self, call: Call, state: Transaction | None) -> Admitted:
        """The present policies must allow the read, and so must those of the other state."""
        target = await self.admission.locate(call, self.intake.committer.transaction())
        token = await self.admission.identify(target)
        if state is None:
            return await self.admission.route(target, token)
        try:
            await self.admission.route(target, token)
        except NotFound:  # the path was authorized, and only the other state may have its mount
            call.route = None
        return await self.admission.route(await self.admission.relocate(target, state), token)
