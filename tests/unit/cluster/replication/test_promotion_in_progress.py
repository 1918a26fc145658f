"""A promotion that waits for fencing is visible, can be cancelled, and changes nothing unless it finishes."""

import asyncio
from typing import Any
from unittest import mock

import pytest
from msgspec.structs import replace
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, run_sites

from holdfast.client import replication
from holdfast.client.retry import REQUEST_AGE_S_MAX
from holdfast.proto.errors import AuditFailed, FailedPrecondition, NoLeader, OutcomeUnknown, Unavailable
from holdfast.server.replication.readiness import CANNOT_AUDIT

PROMOTE = f"{DR}/secondary/promote"
ASYNC = {"async": True}


async def follow_with_fence(secondary: Site, primary: Site, seconds: int, base: str = DR) -> None:
    await secondary.follow(primary, base)
    await primary.write(f"{DR}/primary/config", stop_writes_after=seconds)
    await secondary.until(lambda status: status["stop_writes_after_seconds"], base)


async def assert_remains_a_secondary(secondary: Site, primary: Site, base: str = DR) -> None:
    await asyncio.sleep(3)
    for _ in range(10):
        await primary.put("1")
        await asyncio.sleep(5)
    status = await secondary.status(base)
    assert (status["mode"], status["promotion"]) == ("secondary", None)


def test_long_promotion_reports_progress_and_waits_for_primary_to_stop() -> None:
    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 30)
        began = await paris.recover(PROMOTE, **ASYNC)
        assert (began.data["mode"], began.data["promotion"]["state"]) == ("secondary", "waiting")
        assert "cancel-promotion" in began.warnings[0]
        await asyncio.sleep(5)
        repeated = await paris.recover(PROMOTE, **ASYNC)
        assert repeated.data["promotion"]["wait_seconds"] < began.data["promotion"]["wait_seconds"] - 4
        with pytest.raises(FailedPrecondition, match="another promotion is in progress"):
            await paris.recover(PROMOTE, force=True)
        paris.disconnect(london)
        await paris.until(lambda status: status["mode"] == "primary")
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await london.put("1")
        await paris.put("1")

    run_sites(test)


@pytest.mark.parametrize("base", [DR, PERFORMANCE])
def test_cancelling_a_promotion_lifts_the_fence_and_a_later_promotion_waits_in_full(base: str) -> None:
    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 30, base)
        with pytest.raises(FailedPrecondition, match="no promotion is in progress"):
            await paris.recover(f"{base}/secondary/cancel-promotion")
        await paris.recover(f"{base}/secondary/promote", **ASYNC)
        await london.until(lambda status: status["fenced"])
        assert (await paris.recover(f"{base}/secondary/cancel-promotion")).data["promotion"] is None
        await assert_remains_a_secondary(paris, london, base)
        assert (await paris.recover(f"{base}/secondary/promote", **ASYNC)).data["promotion"]["wait_seconds"] > 30

    run_sites(test)


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_the_client_polls_until_the_promotion_ends_and_fails_if_it_was_cancelled(is_cancelled: bool) -> None:
    responses = []

    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 30)
        await paris.recover(PROMOTE, **ASYNC)
        for step in range(5):
            responses.append(await paris.cluster.request("read", "sys/replication/status"))
            if is_cancelled and step == 1:
                await paris.recover(f"{DR}/secondary/cancel-promotion")
            await asyncio.sleep(10)

    run_sites(test)
    client = mock.Mock(**{"logical.read.side_effect": responses})
    with mock.patch.object(replication, "POLL_S", 0):
        if is_cancelled:
            with pytest.raises(FailedPrecondition, match="remains a secondary"):
                replication.finish_promotion(client, responses[0].data["dr"])
        else:
            assert replication.finish_promotion(client, responses[0].data["dr"])["mode"] == "primary"


def test_a_request_that_waits_for_a_promotion_fails_when_it_is_cancelled() -> None:
    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 10)
        promoting = asyncio.ensure_future(paris.recover(PROMOTE))
        await paris.until(lambda status: status["promotion"])
        await paris.recover(f"{DR}/secondary/cancel-promotion")
        with pytest.raises(FailedPrecondition, match="was cancelled"):
            await promoting
        await assert_remains_a_secondary(paris, london)

    run_sites(test)


@pytest.mark.parametrize("interruption", ["restart", "new term", "update-primary"])
def test_an_interrupted_wait_is_abandoned_and_the_primary_accepts_writes(interruption: str) -> None:
    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 30)
        await paris.recover(PROMOTE, **ASYNC)
        if interruption == "restart":
            paris.cluster.crash()
            await paris.cluster.start()
            await paris.cluster.unseal()
        elif interruption == "new term":
            raft = paris.cluster.running_node().consensus.raft
            with mock.patch.object(raft, "leader_term", return_value=raft.leader_term() + 2):
                await asyncio.sleep(1)
        else:
            await paris.recover(f"{DR}/secondary/update-primary", token="")
            await london.write(f"{DR}/primary/revoke-secondary", id="paris")
        await assert_remains_a_secondary(paris, london)

    run_sites(test)


@pytest.mark.parametrize("write", [0, 1])
def test_a_report_that_is_stored_just_before_a_write_of_a_promotion_does_not_fail_it(write: int) -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.follow(london)
        transitions = paris.cluster.running_node().consensus.replication.transitions
        store, writes, reports = transitions._store, iter(range(100)), []

        async def store_after_a_report(*arguments: Any) -> Any:
            if next(writes) == write:
                current = transitions._state_tracker.current
                reports.append(
                    asyncio.ensure_future(store(replace(current, primary=replace(current.primary, name="new"))))
                )
                await asyncio.sleep(0)
            return await store(*arguments)

        with mock.patch.object(transitions, "_store", store_after_a_report):
            promoted = (await paris.recover(PROMOTE)).data
        await reports[0]
        assert (promoted["mode"], promoted["secondaries"][0]["cluster_name"]) == ("primary", "new")

    run_sites(test)


def test_a_key_rotation_just_before_the_write_of_a_revocation_does_not_fail_it() -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.follow(london)
        transitions = london.cluster.running_node().consensus.replication.transitions
        revoke = transitions.revoke
        attempts = []

        async def revoke_after_a_rotation(*arguments: Any) -> None:
            attempts.append(arguments)
            if len(attempts) == 1:
                await london.write("sys/rotate")
            await revoke(*arguments)

        with mock.patch.object(transitions, "revoke", revoke_after_a_rotation):
            await london.write(f"{DR}/primary/revoke-secondary", id="paris")
        assert (len(attempts), (await london.status())["secondaries"]) == (2, [])

    run_sites(test)


def test_failure_after_point_of_no_return_is_reported_and_leader_finishes() -> None:
    async def test(london: Site, paris: Site) -> None:
        await paris.follow(london)
        with mock.patch.object(
            paris.cluster.running_node().consensus.replication.transitions, "_gaps", side_effect=NoLeader("")
        ):
            with pytest.raises(OutcomeUnknown, match="the promotion has begun"):
                await paris.recover(PROMOTE)
            assert (await paris.status())["promotion"]["state"] == "finishing"
            with pytest.raises(FailedPrecondition, match="can no longer be cancelled"):
                await paris.recover(f"{DR}/secondary/cancel-promotion")
        await paris.until(lambda status: status["mode"] == "primary")

    run_sites(test)


def test_readiness_reports_a_lost_audit_receiver_and_the_promotion_works_without_it() -> None:
    async def test(london: Site, paris: Site) -> None:
        receiver = await london.enable_audit("first")
        await london.put("1")
        await paris.follow(london)
        receiver.lost = True
        await paris.until(lambda status: status["problems"] == [CANNOT_AUDIT])
        receiver.lost = False
        await paris.until(lambda status: status["whole"])
        london.cluster.crash()
        receiver.lost = True
        assert (await paris.recover(f"{PROMOTE}-dry-run")).data["problems"] == [CANNOT_AUDIT]
        with pytest.raises(FailedPrecondition, match="promote this cluster first"):
            await paris.recover("sys/recovery/audit/first", type="second")
        assert CANNOT_AUDIT in (await paris.recover(PROMOTE)).warnings
        with pytest.raises(AuditFailed):
            await paris.put("2")
        await paris.recover("sys/recovery/audit/first", type="second")
        assert await paris.get() == "1"

    run_sites(test)


@pytest.mark.parametrize(("vault_api", "error"), [(False, OutcomeUnknown), (True, Unavailable)])
def test_long_promotion_succeeds_only_once_the_cluster_is_a_primary(vault_api: bool, error: type) -> None:
    async def test(london: Site, paris: Site) -> None:
        await follow_with_fence(paris, london, 30)
        data = {"dr_operation_token": await paris.operation_token()}
        with pytest.raises(error, match="not a primary yet") as raised:
            await paris.cluster.request("update", PROMOTE, data, vault_api=vault_api)
        assert (await paris.status())["promotion"]["state"] == "waiting"
        advised_s = int(raised.value.message.partition("Repeat the request in ")[2].split()[0])
        hinted_s = raised.value.retry_after_ms / 1000
        if vault_api:
            assert hinted_s == advised_s
        else:
            assert advised_s < REQUEST_AGE_S_MAX < hinted_s, "`promote -no-wait` of 0.4.0 returns at once"
        await asyncio.sleep(advised_s)
        assert (await paris.recover(PROMOTE, **data)).data["mode"] == "primary"

    run_sites(test)
