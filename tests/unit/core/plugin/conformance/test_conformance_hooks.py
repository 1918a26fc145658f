"""The conformance kit detects faults in lease and periodic hooks: each faulty engine fails its check."""

import json
from collections.abc import Callable, Sequence
from typing import Any, ClassVar

import msgspec
import pytest

from holdfast.core.plugin import (
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
)
from holdfast.core.plugin.conformance import Conformance, NotConforming, Sample
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import SideEffectContext
from holdfast.proto.errors import FailedPrecondition, NotFound

SAMPLES = [Sample("read", "keys/a"), Sample("read", "keys/a"), Sample("read", "keys/b")]


class Keys:
    """A correct engine with leased keys in an external system and an hourly sweep. Its subclasses inject faults."""

    type = "keys"
    help = "Keys."
    period_s: Any = 3600
    private: ClassVar[dict[str, Any]] = {}
    terms: ClassVar[dict[str, Any]] = {"ttl_s": 60, "max_ttl_s": 600}
    outside: ClassVar[set[str]] = set()
    """The IDs of the leases that the external system has revoked."""

    def paths(self) -> Sequence[PathSpec]:
        give = OperationSpec(self.give, "Have a key.", writes=True)
        return (PathSpec("keys/{name}", {Operation.READ: give}, "Keys.", captures={"name": "Whose."}),)

    async def give(self, ctx: HandlerContext, view: StorageView) -> Response:
        id_ = ctx.random_bytes(8).hex()
        view.put(f"live/{id_}", b"1")
        return Response(data={"key": id_}, lease=NewLease(private={"id": id_, **self.private}, **self.terms))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        self.outside.add(context.lease_id)
        view.delete(f"live/{context.private['id']}")

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease | None:
        return NewLease(ttl_s=min(context.increment_s, 600), max_ttl_s=600, private=dict(context.private))

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        names = await view.list("live", limit=1)
        for name in names:
            view.delete(f"live/{name}")
        return bool(names)


class OversizedLeaseData(Keys):
    private: ClassVar[dict[str, Any]] = {"all": "x" * 20_000}


class TtlAboveMaximum(Keys):
    terms: ClassVar[dict[str, Any]] = {"ttl_s": 700, "max_ttl_s": 600}


class UnboundedRenewal(Keys):
    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease | None:
        return NewLease(ttl_s=context.increment_s, private=dict(context.private))


class CrashingRenewal(Keys):
    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease | None:
        return NewLease(ttl_s=600 // context.increment_s)


class NonIdempotentRevocation(Keys):
    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        if await view.get(f"live/{context.private['id']}") is None:
            raise NotFound("there is no such key")
        await super().revoke(context, view)


class RecreatingRevocation(Keys):
    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        path = f"live/{context.private['id']}"
        if await view.get(path) is None:
            view.put(path, b"0")
        else:
            view.delete(path)


class RejectedRevocation(Keys):
    """The external system rejects a repeated revocation."""

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        if context.lease_id in self.outside:
            raise FailedPrecondition("the system has no such key")
        await super().revoke(context, view)


class StatefulRevocation(Keys):
    """Its revocation depends on state outside its view."""

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        if context.lease_id not in self.outside:
            await super().revoke(context, view)


class UndeclaredSideEffect(Keys):
    revokes_in_view = True

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        with open("/dev/null", "w") as log:  # noqa: ASYNC230
            json.dump(context.private, log)
        await super().revoke(context, view)


class CountingCommitted(Keys):
    revokes_in_view = True

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        view.put("left", str(len(await view.list("live"))).encode())
        await super().revoke(context, view)


class WithoutAPeriod(Keys):
    period_s = None


class EndlessPeriodicTask(Keys):
    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        return True


class Failing(Keys):
    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        return bool(await view.get("a//b"))


class StatefulPeriodicTask(Keys):
    """Tracks its periodic progress in memory."""

    done: ClassVar[int] = 0

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        type(self).done += 1
        view.put(f"done/{type(self).done}", b"1")
        return False


class MissingBatchResults(Keys):
    """Revokes a batch but reports no results."""

    async def revoke_many(self, contexts: Sequence[LeaseContext], view: StorageView) -> dict[str, None]:
        for context in contexts:
            await self.revoke(context, view)
        return {}


class PartialBatchRevocation(Keys):
    async def revoke_many(self, contexts: Sequence[LeaseContext], view: StorageView) -> dict[str, None]:
        await self.revoke(contexts[0], view)
        return dict.fromkeys(context.lease_id for context in contexts)


class Accounts(Keys):
    """Its keys are accounts in an external system."""

    accounts: ClassVar[set[str]] = set()

    async def give(self, ctx: HandlerContext, view: StorageView) -> Response:
        response = await super().give(ctx, view)
        name = response.data["key"]

        async def do(context: SideEffectContext) -> None:
            self.accounts.add(name)

        return msgspec.structs.replace(response, act=SideEffect(do=do))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        self.accounts.discard(context.private["id"])
        await super().revoke(context, view)


class IncompleteRollback(Accounts):
    """Assumes that a side effect without a record was rolled back."""

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        if await view.get(f"live/{context.private['id']}") is not None:
            await super().revoke(context, view)


@pytest.fixture(autouse=True)
def nothing_outside() -> None:
    Keys.outside.clear()
    Accounts.accounts.clear()


def test_an_engine_without_a_fault_conforms() -> None:
    Conformance(Keys, SAMPLES).check()


@pytest.mark.parametrize(
    ("engine", "check", "message"),
    [
        (OversizedLeaseData, "leases_are_given_on_terms_that_can_be_kept", "private data is invalid"),
        (TtlAboveMaximum, "leases_are_given_on_terms_that_can_be_kept", "exceeds its maximum TTL"),
        (UnboundedRenewal, "leases_are_renewed_within_bounds", "maximum TTL of 600 s"),
        (CrashingRenewal, "leases_are_renewed_within_bounds", "raises ZeroDivisionError instead of"),
        (NonIdempotentRevocation, "leases_can_be_taken_back_again", "a second revocation raises NotFound"),
        (RecreatingRevocation, "leases_can_be_taken_back_again", "a second revocation leaves different records"),
        (RejectedRevocation, "a_crash_between_taking_back_and_the_commit_leaves_nothing", "raises FailedPrecondition"),
        (StatefulRevocation, "a_crash_between_taking_back_and_the_commit_leaves_nothing", "different records"),
        (UndeclaredSideEffect, "leases_taken_back_in_view_need_nothing_else", "has a side effect: open"),
        (CountingCommitted, "leases_taken_back_in_view_need_nothing_else", "leave different records"),
        (MissingBatchResults, "leases_taken_back_in_one_call_end_as_one_by_one", "does not report success"),
        (PartialBatchRevocation, "leases_taken_back_in_one_call_end_as_one_by_one", "leave different records"),
        (WithoutAPeriod, "periodic_work_comes_to_an_end", "no `period_s`"),
        (EndlessPeriodicTask, "periodic_work_comes_to_an_end", "is not done after"),
        (Failing, "periodic_work_comes_to_an_end", "raises InvalidArgument"),
        (StatefulPeriodicTask, "periodic_work_can_be_done_again", "leaves different records"),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
def test_a_fault_fails_its_check(engine: Callable[[], Any], check: str, message: str) -> None:
    checks = {one.__name__: one for one in Conformance(engine, SAMPLES).checks}
    with pytest.raises(NotConforming) as found:
        checks[check]()
    assert message in str(found.value)


def test_engine_that_rolls_back_side_effects_conforms() -> None:
    Conformance(Accounts, SAMPLES, outside=lambda: set(Accounts.accounts)).check()


def test_late_side_effect_without_rollback_is_detected() -> None:
    kit = Conformance(IncompleteRollback, SAMPLES, outside=lambda: set(Accounts.accounts))
    with pytest.raises(NotConforming, match="revoke, act, revoke leaves something in the external system"):
        {one.__name__: one for one in kit.checks}["acts_are_undone_whatever_became_of_them"]()


def test_unexercised_hooks_fail_conformance() -> None:
    checks = {one.__name__: one for one in Conformance(Keys, []).checks}
    with pytest.raises(NotConforming, match="no sample receives a lease"):
        checks["leases_are_given_on_terms_that_can_be_kept"]()
