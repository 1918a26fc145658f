"""Runs the subrequests of periodic tasks, under the current policies of the caller who scheduled the work."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.core.identity import with_identity
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces import NamespacePath
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.admission import Admission, record_caller
from holdfast.core.pipeline.call import Call, CallKind
from holdfast.core.pipeline.intake import Intake
from holdfast.core.plugin.requester import Requester
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens import AuthenticatedToken
from holdfast.core.tokens.entries import TokenEntry
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction


@dataclass(eq=False, repr=False)
class ScheduledRequests:
    """Authorizes and audits each subrequest as a read of its own."""

    intake: Intake
    admission: Admission

    async def run(
        self, scope: Scope, requester: Requester, operation: Operation, path: str, data: Mapping[str, Any]
    ) -> Mapping[str, Any]:
        """Run a read-only request in a namespace, and return its data. Implements `PeriodicContext.subrequest_as`."""
        request = Request(
            operation=operation,
            namespace=scope.path,
            path=path,
            data=dict(data),
            remote_address=requester.remote_address,
        )

        async def evaluate(call: Call, txn: Transaction) -> Response:
            target = await self.admission.locate(call, txn)
            token = await self.assume(txn, requester, scope)
            call.trail.token = token.entry
            token = await with_identity(txn, token)
            call.trail.identity_policies = token.caller.identity_policies
            record_caller(call, token)
            response = await self.admission.run_subrequest(target, token, request, NamespacePath(scope, path))
            await call.trail.decision()
            return response

        call = self.intake.accept(request, kind=CallKind.DELEGATED)
        return (await self.intake.audited(call, self.intake.committer.current(call, evaluate))).data or {}

    async def assume(self, txn: Transaction, requester: Requester, scope: Scope) -> AuthenticatedToken:
        """Return a token with a requester's own policies. Raises PermissionDenied and NamespaceLocked."""
        namespaces = await stored_namespaces(txn)
        namespaces.check_open(scope)
        home = namespaces.scope(requester.namespace)
        if home is None or home.uuid != requester.namespace_uuid or not home.contains(scope):
            raise PermissionDenied("permission denied: the requester's namespace no longer contains this mount")
        entry = TokenEntry(
            accessor=requester.accessor,
            policies=requester.policies,
            created=self.admission.runtime.now(),
            entity_id=requester.entity_id,
            display_name=requester.display_name,
            ceilings=requester.ceilings,
            login_alias=requester.login_alias,
        )
        return AuthenticatedToken("", entry, home)
