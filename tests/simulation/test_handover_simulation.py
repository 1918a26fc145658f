"""With two of three whole nodes impaired, the healthy one leads. `make simulate-handovers` runs every case."""

import asyncio

import pytest
from support.virtual.handover_simulation import (
    HANDOVER_S,
    Case,
    HandoverWorld,
    Impair,
    fail_audit,
    fill_disk,
    run_case,
    run_scenario,
    seal,
    skew_clock,
    slow_down_disk,
)

from holdfast.core.audit.broker import DEVICE_DEADLINE_S, AuditBroker

SAMPLE = (
    Case(fail_audit, skew_clock, (0, 1, 2), None),
    Case(seal, fill_disk, (2, 0, 1), None),
    pytest.param(Case(skew_clock, fail_audit, (1, 0, 2), 1), marks=pytest.mark.exhaustive),
    pytest.param(Case(slow_down_disk, skew_clock, (2, 0, 1), 0), marks=pytest.mark.exhaustive),
)


@pytest.mark.parametrize("case", SAMPLE, ids=str)
def test_healthy_node_leads_and_stays(case: Case) -> None:
    result = run_case(case)
    assert not result.violation, result.report()


@pytest.mark.parametrize(
    ("of_leader", "hangs"),
    [
        (fill_disk, True),
        pytest.param(skew_clock, False, marks=pytest.mark.exhaustive),
        pytest.param(slow_down_disk, False, marks=pytest.mark.exhaustive),
    ],
)
def test_idle_voter_that_cannot_audit_is_passed_over(
    of_leader: Impair, hangs: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(AuditBroker.__init__.__kwdefaults__, "deadline_s", DEVICE_DEADLINE_S)

    async def scenario(world: HandoverWorld) -> None:
        leader, idle, healthy = world.clusters
        await world.start_with(None)
        await world.elect(leader)
        term = leader.running_node().consensus.raft.status().term
        world.does_audit_hang = hangs
        await fail_audit(world, idle)
        await of_leader(world, leader)
        await world.serve(healthy, HANDOVER_S)
        assert world.leader() is healthy
        assert healthy.running_node().consensus.raft.status().term == term + 1

    result = run_scenario(scenario, is_mixed=False)
    assert not result.violation, result.report()


def test_member_list_shows_the_seal_apart_from_other_impairments() -> None:
    async def scenario(world: HandoverWorld) -> None:
        leader, skewed, sealed = world.clusters
        await world.start_with(None)
        await world.elect(leader)
        await skew_clock(world, skewed)
        await fail_audit(world, skewed)
        await seal(world, sealed)
        await world.serve(skewed, 1)
        await asyncio.sleep(5)
        listed = await leader.request("read", "sys/storage/raft/configuration", token=world.token)
        assert [
            (each["sealed"], each["eligible"], each["impairments"]) for each in listed.data["config"]["servers"]
        ] == [
            (False, True, []),
            (False, False, ["audit_failed", "clock_skewed"]),
            (True, False, ["sealed"]),
        ]

    result = run_scenario(scenario, is_mixed=False)
    assert not result.violation, result.report()
