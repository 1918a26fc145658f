"""A node's readiness and the cluster's failure tolerance agree with what clients get, on nodes in virtual time."""

import asyncio
from contextlib import suppress
from typing import Any
from unittest import mock

import pytest
from support.sample_plugins.damaging_engine import GARBAGE, find_paths
from support.virtual.simulated_sites import DR, PERFORMANCE, Site, create_members, run_sites

from holdfast.core.audit.broker import DEVICE_DEADLINE_S, AuditBroker
from holdfast.core.audit.table import TABLE_PATH as AUDIT_TABLE
from holdfast.core.imports.state import STATE_PATH
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.namespaces.table import TABLE_PATH as NAMESPACES
from holdfast.core.network.guard import rules_path
from holdfast.core.vault_mode_setting import SETTING_PATH
from holdfast.proto.errors import (
    AuditFailed,
    FailedPrecondition,
    HoldfastError,
    NoSpace,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
)
from holdfast.server.members.member_status import STATUS_CALL
from holdfast.storage.transaction import Transaction

RAFT = "sys/storage/raft"


@pytest.fixture(autouse=True)
def real_audit_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(AuditBroker.__init__.__kwdefaults__, "deadline_s", DEVICE_DEADLINE_S)


async def read(site: Site, path: str = "sys/service-status") -> dict[str, Any]:
    return (await site.cluster.request("read", path, token=site.token, timeout_s=30)).data


async def scrape(site: Site) -> list[str]:
    metrics = site.cluster.running_node().base.metrics
    await site.cluster.run(metrics.refresh())
    return metrics.exposition().decode().splitlines()


async def readiness(site: Site) -> tuple[bool, str]:
    """Return what the node reports without a token, after checking that its signals agree."""
    health, status = [(await site.cluster.request("read", f"sys/{path}")).data for path in ("health", "seal-status")]
    assert (health["ready"], health["reason"]) == (status["ready"], status["reason"])
    assert not {"vault_mode", "failure_tolerance"} & {*health, *status}
    metrics = await scrape(site)
    assert f"holdfast_ready {float(health['ready'])}" in metrics
    if health["reason"]:
        assert bool(status["next_step"]) == (health["reason"] != "dr_secondary")
        assert f'holdfast_service_reason{{reason="{health["reason"]}"}} 1.0' in metrics
    return health["ready"], health["reason"]


def test_audit_outage_makes_node_unready_until_it_recovers_without_traffic() -> None:
    async def scenario(site: Site) -> None:
        first, second = await site.enable_audit("first"), await site.enable_audit("second")
        first.lost = True
        await site.put("a")
        count = len(second.entries)
        await asyncio.sleep(6)
        assert await readiness(site) == (True, "")
        assert len(second.entries) == count, "a working node writes no test entries"

        second.lost = True
        with pytest.raises(AuditFailed):
            await read(site, "secret/data/x")
        await asyncio.sleep(4)
        assert await readiness(site) == (False, "audit_failed")

        first.lost = False
        await asyncio.sleep(4)
        assert await readiness(site) == (True, "")
        assert await site.get() == "a"

    run_sites(scenario, 1)


def test_node_that_restarts_without_audit_is_never_ready_and_can_be_repaired() -> None:
    async def scenario(site: Site) -> None:
        receiver = await site.enable_audit("first")
        await site.write("sys/seal")
        receiver.lost = True
        await site.cluster.unseal()
        for _ in range(20):
            assert not site.cluster.running_node().health.node.report().ready
            await asyncio.sleep(0.5)
        assert await readiness(site) == (False, "audit_failed")
        await site.recover("sys/recovery/audit/first", type="second")
        await asyncio.sleep(4)
        assert await readiness(site) == (True, "")

    run_sites(scenario, 1)


def test_damaged_record_makes_node_unready_exactly_if_every_request_needs_it() -> None:
    async def scenario(site: Site) -> None:
        node = site.cluster.running_node()

        async def replace_record(path: str, content: bytes | None) -> bytes | None:
            txn = Transaction(node.consensus.instrumented, node.consensus.barrier())
            earlier = await txn.get(path)
            if content is None:
                txn.delete(path)
            else:
                txn.put(path, content)
            await node.consensus.instrumented.propose(txn.batch(), timeout_s=5)
            await asyncio.sleep(1.6)
            return earlier

        async def serves() -> bool:
            for token in tokens:
                with suppress(HoldfastError):
                    return bool(await site.cluster.request("read", "auth/token/lookup-self", token=token))
            return False

        await site.put("a")
        await site.enable_audit("first")
        await site.write("sys/quotas/rate-limit/all", rate=1000)
        orphan = await site.cluster.request("update", "auth/token/create-orphan", token=site.token)
        tokens = site.token, orphan.auth["client_token"]
        txn = Transaction(node.consensus.instrumented, node.consensus.barrier())
        needed = {ROOT.shared(MOUNTS_NAME), AUDIT_TABLE, NAMESPACES, STATE_PATH, SETTING_PATH, rules_path(ROOT)}
        paths = {*needed, *await find_paths(txn, "shared/*"), *await find_paths(txn, "local/*")}
        outages = set()
        for path in sorted(paths):
            earlier = await replace_record(path, GARBAGE)
            reported = await readiness(site)
            assert reported == ((True, "") if await serves() else (False, "inconsistent")), path
            if not reported[0]:
                outages.add(path)
            await replace_record(path, earlier)
            assert await readiness(site) == (True, ""), path
        assert needed <= outages < paths
        violations = site.cluster._trace.violations  # the damage also fails background jobs
        violations[:] = [text for text in violations if "leader_work_failed" not in text]

    run_sites(scenario, 1)


def test_exhausted_quota_and_full_barrier_queue_leave_node_ready() -> None:
    async def scenario(site: Site) -> None:
        await site.put("a")
        await site.write("sys/quotas/rate-limit/all", rate=1, interval="1h")
        await asyncio.sleep(3)
        assert await site.get() == "a", "the probes use none of the quota"
        with pytest.raises(Overloaded):
            await site.get()
        with mock.patch.object(
            site.cluster.running_node().consensus.instrumented, "read_barrier", side_effect=Overloaded("full")
        ):
            await asyncio.sleep(3)
            assert await readiness(site) == (True, "")

    run_sites(scenario, 1)


def test_details_need_a_grant() -> None:
    async def scenario(site: Site) -> None:
        created = await site.cluster.request("update", "auth/token/create", {"policies": ["default"]}, token=site.token)
        for token, error in (("", Unauthenticated), (created.auth["client_token"], PermissionDenied)):
            with pytest.raises(error):
                await site.cluster.request("read", "sys/service-status", token=token)
        assert (await read(site))["vault_mode"] is False
        await site.write("sys/config/vault-mode", enabled=True)
        assert (await read(site))["vault_mode"] is True

    run_sites(scenario, 1)


def test_dr_secondary_and_fenced_primary_are_ready() -> None:
    async def scenario(primary: Site, secondary: Site) -> None:
        await primary.put("a")
        await secondary.follow(primary)
        assert await readiness(secondary) == (True, "dr_secondary")
        assert (await read(secondary, "sys/seal-status"))["replication_dr_mode"] == "secondary"
        await primary.write(f"{DR}/primary/config", stop_writes_after="30s")
        await asyncio.sleep(5)
        primary.disconnect(secondary)
        await asyncio.sleep(35)
        with pytest.raises(Unavailable):
            await primary.put("b")
        assert await readiness(primary) == (True, "fenced")
        assert await primary.get() == "a"

    run_sites(scenario)


def test_performance_secondary_is_unready_during_its_copy_but_not_without_its_primary() -> None:
    async def scenario(primary: Site, secondary: Site) -> None:
        following = asyncio.create_task(secondary.follow(primary, PERFORMANCE))
        states = set()
        while not following.done():
            states.add(secondary.cluster.running_node().health.node.monitor.summarize())
            await asyncio.sleep(0.002)
        await following
        assert ("unavailable", "syncing") in states
        await asyncio.sleep(5)
        assert await readiness(secondary) == (True, "")
        primary.disconnect(secondary)
        await asyncio.sleep(40)
        assert await readiness(secondary) == (True, "primary_unreachable")

    run_sites(scenario)


def test_performance_secondary_reports_that_its_primary_is_fenced() -> None:
    async def scenario(primary: Site, secondary: Site, standby: Site) -> None:
        await primary.put("a")
        await secondary.follow(primary, PERFORMANCE)
        await standby.follow(primary)
        await primary.write(f"{DR}/primary/config", stop_writes_after="30s")
        await asyncio.sleep(5)
        primary.disconnect(standby)
        await asyncio.sleep(35)
        with pytest.raises(Unavailable, match="stop-writes-after"):
            await secondary.put("b")
        assert await readiness(secondary) == (True, "primary_rejects")
        assert (await read(secondary))["serves_writes"] is False
        await primary.write(f"{DR}/primary/config", stop_writes_after="0s")
        await asyncio.sleep(5)
        await secondary.put("b")
        assert await readiness(secondary) == (True, "")

    run_sites(scenario, 3)


def test_sealed_followers_lower_tolerance_and_are_not_removed() -> None:
    async def scenario(leader: Site, *followers: Site) -> None:
        cleanup = {"cleanup_dead_servers": True, "min_quorum": 3, "dead_server_last_contact_threshold": "1m"}
        await leader.write(f"{RAFT}/autopilot/configuration", **cleanup)
        assert (await read(followers[0]))["failure_tolerance"] == 1
        for follower, tolerance in zip(followers, (1, 0), strict=True):
            await follower.write("sys/seal")
            state = await read(leader, f"{RAFT}/autopilot/state")
            assert (state["healthy"], state["failure_tolerance"]) == (False, tolerance)
            assert f"holdfast_autopilot_failure_tolerance {tolerance}.0" in await scrape(leader)
        name = followers[0].cluster.name
        await leader.write(f"{RAFT}/demote", server_id=name)  # min_quorum does not protect a non-voter
        await asyncio.sleep(70)
        server = (await read(leader, f"{RAFT}/autopilot/state"))["servers"][name]
        assert (server["healthy"], server["reason"], server["node_status"]) == (False, "sealed", "alive")

    run_sites(scenario, 3, create=create_members)


def test_last_ready_voter_leaves_only_with_force() -> None:
    async def scenario(leader: Site, *followers: Site) -> None:
        for follower in followers:
            await follower.write("sys/seal")
        for change in ("remove-peer", "demote"):
            with pytest.raises(FailedPrecondition, match="last voter that is unsealed"):
                await leader.write(f"{RAFT}/{change}", server_id=leader.cluster.name)
        assert await leader.write(f"{RAFT}/remove-peer", server_id=leader.cluster.name, force=True)

    run_sites(scenario, 3, create=create_members)


def test_follower_reports_the_leaders_full_disk_and_its_own_lag() -> None:
    async def scenario(leader: Site, follower: Site, _other: Site) -> None:
        service = leader.cluster.running_node().health.node.monitor
        guards = mock.Mock(wraps=service._guards, check_disk_space=mock.Mock(side_effect=NoSpace("full")))
        with mock.patch.object(service, "_guards", guards):
            assert await readiness(leader) == (True, "disk_low")
            status = await read(follower)
            assert (status["serves_reads"], status["serves_writes"], status["reason"]) == (True, False, "disk_low")

        with mock.patch.object(
            follower.cluster.running_node().consensus.instrumented, "read_barrier", side_effect=Unavailable("x")
        ):
            await asyncio.sleep(2)
            assert await readiness(follower) == (False, "catching_up")
            state = await read(leader, f"{RAFT}/autopilot/state")
            assert state["servers"][follower.cluster.name]["reason"] == "catching_up"
        await asyncio.sleep(1)
        assert await readiness(follower) == (True, "")

    run_sites(scenario, 3, create=create_members)


def test_broken_link_between_followers_lowers_tolerance_and_leaves_them_ready() -> None:
    async def scenario(leader: Site, first: Site, second: Site) -> None:
        endpoint = first.cluster.running_node().endpoint
        endpoint._on_disconnected(second.cluster.name)
        await asyncio.sleep(8)
        status = await read(leader)
        assert status["failure_tolerance"] == 0
        assert first.cluster.name in status["next_step"]
        assert (await read(first, "sys/seal-status"))["failed_checks"] == [
            {"check": "link", "member": second.cluster.name}
        ]
        assert 'holdfast_failed_checks{check="link"} 1.0' in await scrape(first)
        assert await readiness(first) == (True, "")
        endpoint._on_connected(second.cluster.name)
        assert (await read(leader))["failure_tolerance"] == 1

    run_sites(scenario, 3, create=create_members)


def test_follower_whose_calls_to_the_leader_hang_reports_it_and_stays_ready() -> None:
    async def scenario(leader: Site, follower: Site, _other: Site) -> None:
        await leader.put("a")
        leader.cluster.network.silent = True
        follower.disconnect(leader)  # Raft messages still arrive
        await asyncio.sleep(18)
        assert await readiness(follower) == (True, "leader_unreachable")
        assert (await read(follower))["serves_writes"] is False
        assert await follower.get() == "a"
        with pytest.raises(HoldfastError):
            await follower.put("b")
        leader.cluster.network.cut.clear()
        await asyncio.sleep(8)
        assert await readiness(follower) == (True, "")
        await follower.put("c")

    run_sites(scenario, 3, create=create_members)


def test_single_failure_and_load_break_no_link() -> None:
    async def scenario(leader: Site, follower: Site) -> None:
        errors = [Unavailable("stall"), Overloaded("full"), None, Unavailable("stall")]
        serve = leader.cluster.running_node().endpoint.member_handlers[STATUS_CALL]

        async def reply(caller: str, payload: bytes) -> bytes:
            if errors and (error := errors.pop(0)):
                raise error
            return await serve(caller, payload)

        leader.cluster.running_node().endpoint.member_handlers[STATUS_CALL] = reply
        for _ in range(30):
            await asyncio.sleep(0.5)
            assert "failed_checks" not in await read(follower, "sys/seal-status")
        assert not errors

    run_sites(scenario, 2, create=create_members)
