"""The quorum guard seals a node after quorum loss, before any further request can use the keys."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
from support.node.local_consensus import LocalConsensus
from support.node.seal_managers import Clock, initialized, manager_of, unsealed

from holdfast.cluster.raft.consensus import Member, Outdated
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.quorum_guard import QuorumGuard
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.shares import Shares
from holdfast.proto.errors import NoLeader, Sealed

GRACE_S = 15.0


class Rig:
    """An unsealed node in contact with its quorum, with a fake clock."""

    def __init__(self, consensus: LocalConsensus, seal: SealManager, shares: Shares, *, enabled: bool) -> None:
        self.consensus, self.seal, self.shares = consensus, seal, shares
        self.clock = Clock(1000.0)
        self.sealings = 0
        self.guard = QuorumGuard(
            seal,
            consensus,
            enabled=enabled,
            grace_s=GRACE_S,
            runtime=Runtime(monotonic=self.clock),
            on_sealed=self.sealed,
        )

    def sealed(self) -> None:
        self.sealings += 1

    def passes(self, seconds: float, *, contact: bool, steps: int = 10) -> None:
        for _ in range(steps):
            self.clock.now_s += seconds / steps
            self.consensus.quorum_contact_age_s = (
                0.0 if contact else self.consensus.quorum_contact_age_s + seconds / steps
            )
            self.guard.check()


@asynccontextmanager
async def guarded(*, enabled: bool = True, contact: bool = True, alone: bool = False) -> AsyncIterator[Rig]:
    consensus = LocalConsensus()
    if not alone:
        consensus.members["node-2"] = Member(node_id="node-2", cluster_address="h:1", api_address="h:2")
    seal = await manager_of(consensus)
    rig = Rig(consensus, seal, await initialized(seal), enabled=enabled)
    rig.guard.start()
    if contact:
        rig.passes(1, contact=True)
    await unsealed(seal, rig.shares)
    try:
        yield rig
    finally:
        rig.guard.stop()
        await seal.close()


async def test_seal_countdown_starts_at_last_quorum_contact() -> None:
    async with guarded() as rig:
        assert rig.guard.seconds_until_seal() == GRACE_S
        rig.passes(10, contact=False)
        assert rig.guard.seconds_until_seal() == pytest.approx(GRACE_S - 10)
        rig.passes(6, contact=False)
        assert rig.seal.sealed
        assert rig.guard.seconds_until_seal() is None


@pytest.mark.parametrize("case", [{"enabled": False}, {"contact": False}, {"alone": True}])
async def test_a_node_that_will_not_seal_itself_has_no_countdown(case: dict[str, bool]) -> None:
    async with guarded(**case) as rig:
        assert rig.guard.seconds_until_seal() is None


async def test_quorum_loss_past_grace_period_seals_once_with_reason() -> None:
    async with guarded() as rig:
        held = rig.guard.barrier
        rig.passes(GRACE_S - 1, contact=False)
        assert not rig.seal.sealed
        rig.passes(2, contact=False)
        assert rig.seal.sealed
        assert rig.guard.lost_quorum
        assert rig.seal.status().last_seal_reason == "contact with a quorum was lost for 15 s"
        assert rig.seal.status().last_seal_time_s is not None
        with pytest.raises(Sealed):
            held.physical("shared/x")
        rig.passes(100, contact=False)
        assert rig.sealings == 1


async def test_flapping_contact_within_grace_period_does_not_seal() -> None:
    async with guarded() as rig:
        for _ in range(20):
            rig.passes(GRACE_S - 1, contact=False)
            rig.passes(1, contact=True)
        assert not rig.seal.sealed


def pause(rig: Rig, seconds: float = GRACE_S + 1) -> None:
    rig.clock.now_s += seconds
    rig.consensus.quorum_contact_age_s = 0.0  # a message that was sent during the pause, and read just now
    with pytest.raises(NoLeader, match="was paused"):
        rig.guard.check_leader()


@pytest.mark.parametrize("enabled", [True, False])
async def test_outdated_node_serves_nothing_and_keeps_its_keys(enabled: bool) -> None:
    async with guarded(enabled=enabled) as rig:
        rig.consensus.outdated = Outdated.CATCHING_UP
        for check in (rig.guard.check_leader, rig.guard.check_awake):
            with pytest.raises(NoLeader, match="older than its cluster's"):
                check()
        rig.consensus.outdated = Outdated.NO
        rig.guard.check_leader()
        assert not rig.seal.sealed


def answer(rig: Rig, *, has_met_members: bool) -> None:
    rig.consensus.is_answered = rig.consensus.is_current = True
    rig.consensus.has_met_members = has_met_members
    rig.passes(1, contact=True)


@pytest.mark.parametrize("is_voter", [True, False])
async def test_recovery_during_a_pause_abandons_the_node_until_it_is_unsealed(is_voter: bool) -> None:
    async with guarded() as rig:
        rig.consensus.members["node-2"] = Member(
            node_id="node-2", cluster_address="h:1", api_address="h:2", voter=is_voter
        )
        pause(rig)
        answer(rig, has_met_members=False)
        assert rig.guard.is_waking
        rig.consensus.recovery_age_s = GRACE_S
        answer(rig, has_met_members=True)
        assert (rig.seal.sealed, rig.consensus.is_abandoned, rig.sealings) == (True, True, 1)
        await unsealed(rig.seal, rig.shares)
        rig.passes(1, contact=True)
        assert (rig.seal.sealed, rig.consensus.is_abandoned) == (False, False)


async def test_node_that_is_paused_before_a_check_sees_its_first_contact_seals_without_an_answer() -> None:
    async with guarded(contact=False) as rig:
        rig.clock.now_s += 2 * GRACE_S
        rig.consensus.quorum_contact_age_s = 2 * GRACE_S - 0.5
        with pytest.raises(NoLeader, match="was paused"):
            rig.guard.check_leader()
        rig.passes(GRACE_S + 1, contact=False)
        assert rig.seal.sealed


async def test_node_that_was_unsealed_without_a_quorum_serves_after_a_pause_and_asks_at_its_first_contact() -> None:
    async with guarded() as rig:
        rig.passes(GRACE_S + 1, contact=False)
        await unsealed(rig.seal, rig.shares)
        rig.passes(2 * GRACE_S, contact=False, steps=1)
        rig.passes(2 * GRACE_S, contact=False)
        rig.guard.check_leader()
        assert not rig.seal.sealed
        rig.passes(1, contact=True)
        assert rig.guard.is_waking
        answer(rig, has_met_members=True)
        rig.guard.check_leader()


async def test_pause_during_an_unsealing_is_followed_by_asking() -> None:
    async with guarded() as rig:
        rig.seal.seal("an operator sealed it")
        rig.clock.now_s += GRACE_S + 1
        await unsealed(rig.seal, rig.shares)
        with pytest.raises(NoLeader, match="was paused"):
            rig.guard.check_leader()


@pytest.mark.parametrize(("has_contact", "is_sealed"), [(False, False), (False, True), (True, True)])
async def test_recovery_during_a_pause_abandons_a_node_that_was_sealed_or_had_no_quorum(
    has_contact: bool, is_sealed: bool
) -> None:
    async with guarded(contact=has_contact) as rig:
        if is_sealed:
            rig.seal.seal("an operator sealed it")
        rig.passes(GRACE_S + 1, contact=False, steps=1)
        rig.consensus.recovery_age_s = 5
        rig.passes(1, contact=False)
        assert (rig.seal.sealed, rig.consensus.is_abandoned) == (True, True)


async def test_recovery_before_a_pause_seals_nothing() -> None:
    async with guarded() as rig:
        pause(rig)
        rig.consensus.recovery_age_s = GRACE_S + 5
        answer(rig, has_met_members=True)
        rig.guard.check_leader()
        assert not rig.seal.sealed


async def test_node_that_has_served_since_its_pause_ignores_a_recovery() -> None:
    async with guarded() as rig:
        pause(rig)
        answer(rig, has_met_members=True)
        rig.consensus.recovery_age_s = 5
        rig.passes(1, contact=True)
        assert (rig.seal.sealed, rig.consensus.is_abandoned) == (False, False)


async def test_recovery_after_a_lost_quorum_abandons_the_sealed_node() -> None:
    async with guarded() as rig:
        rig.passes(GRACE_S + 1, contact=False)
        rig.consensus.recovery_age_s = 5
        rig.passes(1, contact=False)
        assert (rig.consensus.is_abandoned, rig.sealings) == (True, 1)


async def test_recovery_abandons_a_sealed_node_only_if_it_has_not_served_since() -> None:
    async with guarded() as rig:
        rig.passes(1, contact=True)
        rig.seal.seal("an operator sealed it")
        rig.consensus.recovery_age_s = 5
        rig.passes(1, contact=True)
        assert not rig.consensus.is_abandoned
        rig.passes(10, contact=True)
        assert rig.consensus.is_abandoned


async def begin_meeting(rig: Rig) -> asyncio.Task[bool]:
    """Leave the node sealed, with a leader, and waiting for one member."""
    rig.passes(GRACE_S + 1, contact=False)
    rig.passes(1, contact=True)
    rig.consensus.has_met_members = False
    meeting = asyncio.create_task(rig.guard.meet_members())
    await asyncio.sleep(0)
    return meeting


@pytest.mark.parametrize(("waited_s", "has_met_members"), [(0.1, True), (2.1, False)])
async def test_auto_unseal_waits_until_all_members_answer_or_have_had_the_time(
    waited_s: float, has_met_members: bool
) -> None:
    async with guarded() as rig:
        for _ in range(2):
            meeting = await begin_meeting(rig)
            rig.passes(1, contact=True)
            await asyncio.sleep(0.05)
            assert not meeting.done()
            rig.consensus.has_met_members = has_met_members
            rig.passes(waited_s, contact=True)
            assert await meeting
            await unsealed(rig.seal, rig.shares)


async def test_pause_does_not_count_as_time_for_the_members_to_answer() -> None:
    async with guarded() as rig:
        meeting = await begin_meeting(rig)
        rig.clock.now_s += GRACE_S + 1
        assert not await meeting


async def test_auto_unseal_gives_up_if_the_leader_is_lost_while_it_waits() -> None:
    async with guarded() as rig:
        meeting = await begin_meeting(rig)
        rig.passes(4, contact=False)
        assert not await meeting


async def test_auto_unseal_gives_up_if_an_operator_unseals_while_it_waits() -> None:
    async with guarded() as rig:
        meeting = await begin_meeting(rig)
        await unsealed(rig.seal, rig.shares)
        assert not await meeting


async def test_auto_unseal_notices_a_recovery_before_the_next_periodic_check() -> None:
    async with guarded() as rig:
        meeting = await begin_meeting(rig)
        rig.passes(5, contact=True)
        rig.consensus.recovery_age_s = 10
        assert not await meeting
        assert rig.consensus.is_abandoned


@pytest.mark.parametrize("proofs", [("is_answered", "is_current"), ("is_current", "is_answered")])
async def test_node_serves_after_a_pause_once_answered_and_current(proofs: tuple[str, str]) -> None:
    async with guarded() as rig:
        pause(rig)
        for proof in proofs:
            for check in (rig.guard.check_leader, rig.guard.check_awake):
                with pytest.raises(NoLeader):
                    check()
            setattr(rig.consensus, proof, True)
            rig.passes(1, contact=True)
        rig.guard.check_leader()
        rig.passes(3 * GRACE_S, contact=True)
        assert not rig.seal.sealed


async def test_first_request_after_the_time_for_an_answer_finds_node_sealed() -> None:
    async with guarded() as rig:
        pause(rig)
        rig.passes(GRACE_S - 1, contact=True)
        assert rig.guard.seconds_until_seal() == pytest.approx(1)
        rig.clock.now_s += 2
        with pytest.raises(Sealed):
            _ = rig.guard.barrier
        assert rig.seal.status().last_seal_reason.startswith("this node was paused for 16.0 s")
        assert (rig.guard.lost_quorum, rig.guard.is_waking) == (True, False)


async def test_repeated_pauses_do_not_extend_the_time_for_an_answer() -> None:
    async with guarded() as rig:
        for gap_s in (GRACE_S + 1, GRACE_S - 1, 2):
            assert not rig.seal.sealed
            rig.passes(gap_s, contact=False, steps=1)
        assert rig.seal.sealed


async def test_pause_in_which_recent_contact_expires_is_followed_by_asking() -> None:
    async with guarded() as rig:
        rig.passes(1, contact=False)
        rig.passes(GRACE_S - 0.5, contact=False, steps=1)
        assert (rig.seal.sealed, rig.guard.is_waking) == (False, True)


async def test_short_pause_does_not_delay_the_seal_of_an_isolated_node() -> None:
    async with guarded() as rig:
        rig.passes(10, contact=False)
        rig.passes(10, contact=False, steps=1)
        assert rig.seal.sealed


async def test_notification_of_an_unsealed_node_does_not_end_its_waking() -> None:
    async with guarded() as rig:
        pause(rig)
        rig.guard._changed(rig.seal.status())
        rig.passes(GRACE_S + 1, contact=True)
        assert rig.seal.sealed


async def test_the_timer_seals_without_any_request() -> None:
    consensus = LocalConsensus()
    seal = await manager_of(consensus)
    shares = await initialized(seal)
    told = asyncio.Event()
    guard = QuorumGuard(
        seal,
        consensus,
        enabled=True,
        grace_s=0.1,
        runtime=Runtime(monotonic=asyncio.get_running_loop().time),
        on_sealed=told.set,
    )
    guard.start()
    await asyncio.sleep(0.05)
    await unsealed(seal, shares)
    consensus.quorum_contact_age_s = 1.0
    await asyncio.wait_for(told.wait(), 30)
    assert seal.sealed
    guard.stop()
    await seal.close()


async def test_quorum_guard_is_armed_only_after_first_quorum() -> None:
    async with guarded(contact=False) as rig:
        rig.passes(1000, contact=False, steps=100)
        assert not rig.seal.sealed
        rig.passes(1, contact=True)
        rig.passes(GRACE_S + 1, contact=False)
        assert rig.seal.sealed


async def test_manual_unseal_without_quorum_holds_until_next_contact() -> None:
    async with guarded() as rig:
        rig.passes(GRACE_S + 1, contact=False)
        await unsealed(rig.seal, rig.shares)
        assert not rig.guard.lost_quorum
        rig.passes(1000, contact=False, steps=100)
        assert not rig.seal.sealed
        rig.passes(1, contact=True)
        rig.passes(GRACE_S + 1, contact=False)
        assert rig.seal.sealed
        assert rig.sealings == 2


async def test_node_unsealed_as_quorum_is_lost_seals_after_grace_period() -> None:
    async with guarded() as rig:
        rig.seal.seal("an operator sealed it")
        rig.passes(1, contact=False)
        await unsealed(rig.seal, rig.shares)
        rig.passes(GRACE_S, contact=False)
        assert rig.seal.sealed


async def test_quorum_guard_preserves_earlier_seal_reason() -> None:
    async with guarded() as rig:
        rig.seal.seal("an operator sealed it")
        rig.passes(GRACE_S * 3, contact=False)
        assert rig.seal.status().last_seal_reason == "an operator sealed it"
        assert (rig.sealings, rig.guard.lost_quorum) == (0, False)


async def test_disabled_guard_never_seals() -> None:
    async with guarded(enabled=False) as rig:
        rig.passes(1, contact=True)
        rig.clock.now_s += 10 * GRACE_S
        rig.passes(GRACE_S * 3, contact=False)
        assert rig.guard.barrier is rig.seal.barrier


async def test_sole_voter_keeps_quorum_during_suspension() -> None:
    async with guarded(alone=True) as rig:
        rig.clock.now_s += 10 * GRACE_S
        assert rig.guard.barrier is rig.seal.barrier
