"""A dry run of the stages that every request passes, for the node's readiness."""

from contextlib import suppress
from dataclasses import dataclass

from msgspec.structs import replace

from holdfast.core.deadline import Deadline
from holdfast.core.mounts.scope import ROOT
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.call import Call, CallKind
from holdfast.core.pipeline.intake import LEADER_WAIT_S, Intake
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import Unauthenticated
from holdfast.storage.transaction import Transaction

_REQUEST = Request(operation=Operation.READ, path="auth/token/lookup-self")


@dataclass(eq=False, repr=False)
class Probe:
    """Runs the pipeline's own stages. It takes no slot, counts against no quota, and reaches no mount or audit log."""

    intake: Intake
    admission: Admission

    async def catch_up(self) -> None:
        """Pass the read barrier, or raise what a read would."""
        await self.intake.until_current(Deadline(LEADER_WAIT_S))
        self.intake.check_leader()

    async def admit(self) -> None:
        """Take a request as far as the lookup of its token, or raise what any request would."""
        await self.intake.committer.current(self.intake.accept(_REQUEST), self._admit)

    async def _admit(self, call: Call, txn: Transaction) -> None:
        limiter = self.intake.rate_limiter
        if limiter is not None and not await limiter.idle(txn, call.request):
            await limiter.quotas_of(call.request, txn)
        # The probe has no address, so the network rules are loaded but not applied.
        await self.admission.network.has_rules(txn, await stored_namespaces(txn), ROOT)
        target = await self.admission.locate(replace(call, kind=CallKind.INTERNAL), txn)
        with suppress(Unauthenticated):
            await self.admission.identify(replace(target, call=call))
