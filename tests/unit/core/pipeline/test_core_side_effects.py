"""Requests with external side effects, from the caller's point of view."""

import asyncio
from collections.abc import Awaitable, Callable

import msgspec
import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode, request_id
from support.node.leases import count_lease_records, issue_lease, lease_node
from support.sample_plugins.accounts import AccountsEngine, Outside
from support.virtual.virtual_time import virtual

from holdfast.core.leases.times import SLOT_S
from holdfast.core.pipeline import side_effects
from holdfast.core.plugin import HandlerContext, Response, SideEffect, StorageView
from holdfast.core.plugin.side_effects import LATE_S, NothingDone
from holdfast.proto.errors import FailedPrecondition, Overloaded, Unavailable


def lives(test: Callable[[CoreNode, Outside], Awaitable[None]]) -> None:
    async def main() -> None:
        outside = Outside()
        await test(await lease_node(AccountsEngine(outside)), outside)

    asyncio.run(main())


def test_response_has_lease_terms_and_side_effect_is_recorded() -> None:
    async def test(rig: CoreNode, outside: Outside) -> None:
        given = await issue_lease(rig)
        assert given.lease_duration_s == 60
        assert outside.accounts == {given.data["number"]}
        found = await rig.ask("update", "sys/leases/lookup", {"lease_id": given.lease_id})
        assert found["ttl"] == 60
        renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": given.lease_id, "increment": 600})
        assert renewed.lease_duration_s == 600

    lives(test)


def test_retry_returns_credential_of_first_attempt() -> None:
    async def test(rig: CoreNode, outside: Outside) -> None:
        first, again = [await issue_lease(rig, request_id=request_id(7)) for _ in range(2)]
        assert first.data == again.data
        assert outside.accounts == {first.data["number"]}

    lives(test)


def test_unapplied_side_effect_leaves_no_lease() -> None:
    async def test(rig: CoreNode, outside: Outside) -> None:
        outside.befalls = "refused"
        with pytest.raises(FailedPrecondition, match="nobody is there"):
            await issue_lease(rig)
        assert await count_lease_records(rig) == 0

    lives(test)


def test_slow_or_failing_backend_is_logged(monkeypatch: pytest.MonkeyPatch) -> None:
    async def test(rig: CoreNode, outside: Outside) -> None:
        with capture_logs() as logs:
            await issue_lease(rig)
            assert logs == []
            make = outside.make

            def slowly(name: str) -> None:
                rig.jobs.advance(side_effects.SLOW_S + 0.5)
                make(name)

            monkeypatch.setattr(outside, "make", slowly)
            await issue_lease(rig)
            for _ in range(3):
                outside.befalls = "failed"
                with pytest.raises(Unavailable):
                    await issue_lease(rig)
        told = [(line["event"], line["cause"], line["took_s"]) for line in logs]
        assert told == [("act_slow", "leasing", 1.5), ("act_failed", "leasing ConnectionResetError", 1.5)]

    lives(test)


def test_failed_side_effect_is_rolled_back_immediately_and_after_deadline() -> None:
    async def test(rig: CoreNode, outside: Outside) -> None:
        outside.befalls = "failed"
        with pytest.raises(Unavailable, match="ConnectionResetError") as failed:
            await issue_lease(rig)
        assert "s3cr3t" not in str(failed.value)
        assert outside.accounts
        await rig.jobs.expire_leases()
        assert not outside.accounts
        assert await count_lease_records(rig)
        rig.jobs.advance(LATE_S + SLOT_S)
        await rig.jobs.expire_leases()
        assert await count_lease_records(rig) == 0
        assert rig.jobs.observer.revocations == {"revoked": 2}

    lives(test)


@virtual
async def test_hanging_side_effect_times_out_without_blocking_event_loop() -> None:
    class Hanging(AccountsEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            async def do(context: object) -> None:
                await asyncio.Event().wait()

            return Response(data={}, act=SideEffect(do=do))

    rig = await lease_node(Hanging(Outside()))
    hanging = asyncio.create_task(issue_lease(rig))
    await rig.ask("read", "sys/mounts")
    with pytest.raises(Unavailable, match="timed out"):
        await hanging


def test_excess_side_effects_are_rejected_before_intent_is_stored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(side_effects, "SIDE_EFFECTS_MAX", 0)
    monkeypatch.setattr(side_effects, "WAITING_MAX", 0)

    async def test(rig: CoreNode, outside: Outside) -> None:
        with pytest.raises(Overloaded):
            await issue_lease(rig)
        assert await count_lease_records(rig) == 0

    lives(test)


async def test_mount_disabled_during_side_effect_returns_no_credential() -> None:
    class Disabling(AccountsEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            async def do(context: object) -> None:
                await rigs[0].ask("delete", "sys/mounts/lease")

            return Response(data={}, act=SideEffect(do=do))

    rigs: list[CoreNode] = []
    rigs.append(await lease_node(Disabling(Outside())))
    with pytest.raises(FailedPrecondition, match="disabled or changed"):
        await issue_lease(rigs[0])


async def test_credential_created_during_revocation_is_revoked_even_with_sync() -> None:
    class Revoked(AccountsEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            response = await super()._issue(ctx, view)
            make = response.act.do

            async def do(context: object) -> None:
                await rigs[0].ask("update", "sys/leases/revoke-prefix/lease", {"sync": True})
                await make(context)

            return msgspec.structs.replace(response, act=msgspec.structs.replace(response.act, do=do))

    outside, rigs = Outside(), list[CoreNode]()
    rigs.append(await lease_node(Revoked(outside)))
    with pytest.raises(Unavailable, match="lease expired"):
        await issue_lease(rigs[0])
    assert outside.accounts
    rigs[0].jobs.advance(LATE_S + SLOT_S)
    await rigs[0].jobs.expire_leases()
    assert not outside.accounts
    assert await count_lease_records(rigs[0]) == 0


class NumberingEngine(AccountsEngine):
    """An external system that determines part of the response."""

    async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        response = await super()._issue(ctx, view)
        make = response.act.do

        async def do(context: object) -> dict[str, str]:
            await make(context)
            return {"key": "chosen outside"}

        return msgspec.structs.replace(response, act=msgspec.structs.replace(response.act, do=do))


async def test_side_effect_result_is_included_in_wrapped_response() -> None:
    rig = await lease_node(NumberingEngine(Outside()))
    given = await issue_lease(rig)
    assert given.data["key"] == "chosen outside"
    assert given.data.keys() > {"key", "number"}
    wrapped = await issue_lease(rig, wrap_ttl_s=60)
    assert wrapped.data is None
    kept = await rig.respond("update", "sys/wrapping/unwrap", token=wrapped.wrap_info["token"])
    assert kept.data.keys() == given.data.keys()
    assert kept.lease_duration_s == 60


async def test_retry_during_side_effect_gets_first_response() -> None:
    begun, goes_on, names = asyncio.Event(), asyncio.Event(), set[str]()

    class Slow(AccountsEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            response = await super()._issue(ctx, view)

            async def do(context: object) -> None:
                names.add(response.data["number"])
                begun.set()
                await goes_on.wait()

            return msgspec.structs.replace(response, act=msgspec.structs.replace(response.act, do=do))

    rig = await lease_node(Slow(Outside()))
    first = asyncio.create_task(issue_lease(rig, request_id=request_id(8)))
    await begun.wait()
    first.cancel()  # as when a client stops waiting for a node
    again = asyncio.create_task(issue_lease(rig, request_id=request_id(8)))
    for _ in range(100):
        await asyncio.sleep(0)
    goes_on.set()
    assert {(await again).data["number"]} == names


async def test_retry_reports_unresponsive_backend() -> None:
    begun, gives_up, acts = asyncio.Event(), asyncio.Event(), list[str]()

    class UnavailableEngine(AccountsEngine):
        async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
            async def do(context: object) -> None:
                acts.append("tried")
                begun.set()
                await gives_up.wait()
                raise NothingDone(Unavailable("the database does not answer"))

            return Response(data={}, act=SideEffect(do=do))

    rig = await lease_node(UnavailableEngine(Outside()))
    first = asyncio.create_task(issue_lease(rig, request_id=request_id(8)))
    await begun.wait()
    first.cancel()  # its client timed out before the engine
    again = asyncio.create_task(issue_lease(rig, request_id=request_id(8)))
    for _ in range(100):
        await asyncio.sleep(0)
    gives_up.set()
    with pytest.raises(Unavailable, match="the database does not answer"):
        await again
    assert acts == ["tried"]
