"""Initialization commits one batch once, and retains the shares until the outcome is known."""

import asyncio
import itertools
from collections.abc import Callable

import pytest
from support.node.local_consensus import Fault, LocalConsensus
from support.node.seal_managers import bootstrap, initialized, manager_of, stream, unsealed

from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Role
from holdfast.cluster.seal.initialize import commit, prepare, split_counts
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, decode_config
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.shares import Shares, decode
from holdfast.proto.errors import (
    AlreadyInitialized,
    Corruption,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    Unavailable,
)
from holdfast.storage.batch import Batch, Precondition, Put
from holdfast.storage.transaction import Transaction


async def turns_until(condition: Callable[[], bool]) -> None:
    """Yield to other tasks until the condition holds."""
    for _ in range(1000):
        if condition():
            return
        await asyncio.sleep(0)
    raise AssertionError("it never happened")


@pytest.mark.parametrize(
    ("asked", "given"),
    [
        ((0, 0), (5, 3)),
        ((2, 0), (2, 2)),
        ((1, 0), (1, 1)),
        ((0, 5), (5, 5)),
        ((255, 255), (255, 255)),
        ((7, 4), (7, 4)),
    ],
)
def test_share_count_and_threshold_have_defaults(asked: tuple[int, int], given: tuple[int, int]) -> None:
    assert split_counts(*asked) == given


@pytest.mark.parametrize(
    ("asked", "field"),
    [
        ((256, 3), "secret_shares"),
        ((-1, 1), "secret_shares"),
        ((5, 6), "secret_threshold"),
        ((5, 1), "secret_threshold"),
        ((5, -1), "secret_threshold"),
    ],
)
def test_invalid_share_count_or_threshold_names_field(asked: tuple[int, int], field: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        split_counts(*asked)
    assert caught.value.field == field


async def new_node(**options: object) -> tuple[LocalConsensus, SealManager]:
    """A node without keys. Its tasks end with the test."""
    consensus = LocalConsensus()
    return consensus, await manager_of(consensus, **options)  # type: ignore[arg-type]


async def attempted(consensus: LocalConsensus, manager: SealManager) -> asyncio.Task[Shares]:
    """Start an initialization and leave its batch pending."""
    attempt = asyncio.create_task(initialized(manager))
    await turns_until(lambda: bool(consensus._late))
    return attempt


async def test_init_is_one_batch_conditional_on_no_keys() -> None:
    consensus, manager = await new_node()
    shares = await initialized(manager, shares=7, threshold=4)
    (batch,) = consensus.proposed
    assert [put.key for put in batch.puts[:2]] == [SEAL_KEY, KEYRING_KEY]
    assert len(batch.puts) == 3
    assert batch.preconditions == (Precondition(SEAL_KEY, 0), Precondition(KEYRING_KEY, 0))
    assert batch.request is not None
    assert len(batch.request.key) == 16
    config = decode_config(batch.puts[0].value)
    assert (config.shares, config.threshold, config.cluster_name) == (7, 4, "demo")
    assert config.created_ms == 1_800_000_000_000
    assert [decode(text).x for text in shares.texts] == [1, 2, 3, 4, 5, 6, 7]
    status = manager.status()
    assert (status.initialized, status.sealed, status.shares, status.threshold) == (True, True, 7, 4)
    assert (status.cluster_id, status.cluster_name) == (config.cluster_id, "demo")


@pytest.mark.parametrize(("shares", "threshold"), [(1, 1), (2, 2), (5, 3)])
async def test_any_threshold_subset_of_shares_unseals(shares: int, threshold: int) -> None:
    _, manager = await new_node()
    made = await initialized(manager, shares=shares, threshold=threshold)
    for subset in itertools.combinations(made.texts, threshold):
        for text in subset:
            await manager.unseal(text)
        assert not manager.sealed
        manager.seal("next subset")


async def test_storage_contains_no_share_or_key() -> None:
    consensus, manager = await new_node()
    shares = await initialized(manager)
    stored = b"".join(key + record.value for key, record in consensus.records.items())
    for text in shares.texts:
        share = decode(text)
        assert share.core[:-1] not in stored
        assert text.encode() not in stored
    await unsealed(manager, shares)
    assert manager._keys is not None
    assert manager._keys._root_key not in stored


async def test_second_initialization_changes_nothing() -> None:
    consensus, manager = await new_node()
    shares = await initialized(manager)
    with pytest.raises(AlreadyInitialized):
        await initialized(manager)
    assert len(consensus.proposed) == 1
    await unsealed(manager, shares)


async def test_concurrent_init_on_one_node_returns_one_valid_share_set() -> None:
    _, manager = await new_node()
    results = await asyncio.gather(initialized(manager), initialized(manager), return_exceptions=True)
    errors = [result for result in results if isinstance(result, BaseException)]
    (shares,) = [result for result in results if not isinstance(result, BaseException)]
    assert [type(error) for error in errors] == [AlreadyInitialized]
    await unsealed(manager, shares)


async def test_second_racing_init_is_rejected_at_apply() -> None:
    consensus = LocalConsensus()
    # Two managers on one consensus simulate successive leaders that are unaware of each other.
    one, two = await manager_of(consensus, seed=1), await manager_of(consensus, seed=2)
    results = await asyncio.gather(initialized(one), initialized(two), return_exceptions=True)
    assert len(consensus.proposed) == 2
    assert isinstance(results[1], AlreadyInitialized)
    assert not isinstance(results[0], BaseException)
    await unsealed(one, results[0])
    await unsealed(two, results[0])


@pytest.mark.parametrize(
    ("role", "leader", "error"),
    [
        (Role.FOLLOWER, "node-2", NotLeader),
        (Role.FOLLOWER, "", NoLeader),
        (Role.CANDIDATE, "", NoLeader),
    ],
)
async def test_non_leader_rejects_init_before_generating_keys(
    role: Role, leader: str, error: type[HoldfastError]
) -> None:
    consensus, manager = await new_node()
    consensus.set_role(role, leader_id=leader)
    with pytest.raises(error) as caught:
        await initialized(manager)
    assert caught.value.details.get("leader_id", "") == leader
    assert consensus.proposed == []


async def test_unready_leader_rejects_init() -> None:
    consensus, manager = await new_node()
    consensus.set_role(Role.LEADER, ready=False)
    with pytest.raises(NoLeader):
        await initialized(manager)


@pytest.mark.parametrize(("fault", "error"), [(Fault.NOT_LEADER, NotLeader), (Fault.OVERLOADED, Overloaded)])
async def test_rejected_init_proposal_is_reported_and_retryable(fault: Fault, error: type[HoldfastError]) -> None:
    consensus, manager = await new_node()
    consensus.fail_next(fault)
    with pytest.raises(error):
        await initialized(manager)
    assert not manager.initialized
    await unsealed(manager, await initialized(manager))


@pytest.mark.parametrize(
    "faults",
    [
        [Fault.LOST_REPLY],
        [Fault.LOST_PROPOSAL],
        [Fault.LATE],
        [Fault.LOST_PROPOSAL, Fault.OVERLOADED, Fault.NOT_LEADER, Fault.LOST_REPLY],
    ],
    ids=lambda faults: "+".join(fault.name for fault in faults),
)
async def test_unknown_outcome_is_polled_until_resolved(faults: list[Fault]) -> None:
    consensus, manager = await new_node()
    consensus.fail_next(*faults)
    shares = await initialized(manager)
    assert len(set(consensus.proposed)) == 1, "the same batch every time"
    assert all(isinstance(outcome, Duplicate) for outcome in consensus.deliver_late())
    await unsealed(manager, shares)


async def test_late_duplicate_init_is_ignored_after_request_id_expires() -> None:
    consensus, manager = await new_node()
    consensus.fail_next(Fault.LATE)
    shares = await initialized(manager)
    consensus.cluster_time_ms += 10_000_000
    assert [type(outcome) for outcome in consensus.deliver_late()] == [Conflicted]
    await unsealed(manager, shares)


async def test_committed_init_succeeds_despite_leadership_loss() -> None:
    consensus, manager = await new_node()
    consensus.fail_next(Fault.LATE)
    attempt = await attempted(consensus, manager)
    consensus.set_role(Role.FOLLOWER)
    await asyncio.sleep(0)
    assert [type(outcome) for outcome in consensus.deliver_late()] == [Applied]
    shares = await attempt
    await unsealed(manager, shares)


async def test_later_term_without_seal_proves_init_failed() -> None:
    consensus, manager = await new_node()
    consensus.fail_next(Fault.LOST_PROPOSAL)
    attempt = asyncio.create_task(initialized(manager))
    await turns_until(lambda: bool(consensus.proposed))
    consensus.set_role(Role.FOLLOWER, leader_id="node-2")
    with pytest.raises(NotLeader) as caught:
        await attempt
    assert caught.value.details == {"leader_id": "node-2"}
    assert len(consensus.proposed) == 1


async def test_same_term_read_barrier_does_not_resolve_outcome() -> None:
    consensus, manager = await new_node(outcome_wait_s=0.05)
    consensus.fail_next(Fault.LATE)
    attempt = await attempted(consensus, manager)
    # It stepped down within its term, and the entry may still commit in it.
    consensus._role, consensus._leader_id = Role.FOLLOWER, "node-2"
    assert await consensus.read_barrier(timeout_s=1)
    with pytest.raises(OutcomeUnknown):
        await attempt


async def test_earlier_competing_init_invalidates_shares() -> None:
    consensus = LocalConsensus()
    elsewhere = LocalConsensus()
    winner = await manager_of(elsewhere, seed="winner")
    shares = await initialized(winner)
    await winner.close()
    manager = await manager_of(consensus, seed="loser")
    consensus.fail_next(Fault.LATE)
    attempt = await attempted(consensus, manager)
    consensus.set_role(Role.FOLLOWER)
    consensus.apply(elsewhere.proposed[0])
    with pytest.raises(AlreadyInitialized):
        await attempt
    assert [type(outcome) for outcome in consensus.deliver_late()] == [Conflicted]
    await unsealed(manager, shares)
    assert manager.status().last_seal_reason == ""


async def test_unknown_outcome_and_its_resolution_are_reported() -> None:
    consensus, manager = await new_node(outcome_wait_s=0.05)
    consensus.fail_next(Fault.LATE, *[Fault.NOT_LEADER] * 50)
    with pytest.raises(OutcomeUnknown, match=r"shares are lost.*move their data directories aside") as caught:
        await initialized(manager)
    assert caught.value.details == {"shares": "lost"}
    assert manager.status().last_seal_reason == ""
    consensus.deliver_late()
    await manager.refresh()
    assert "nobody holds its shares" in manager.status().last_seal_reason
    with pytest.raises(AlreadyInitialized, match="nobody holds its shares"):
        await initialized(manager)


@pytest.mark.parametrize("sent", [False, True])
async def test_shutdown_during_init_reports_known_outcome(sent: bool) -> None:
    consensus, manager = await new_node()
    consensus.fail_next(Fault.LATE)
    if sent:
        attempt = await attempted(consensus, manager)
        consensus.stopped = True
        with pytest.raises(OutcomeUnknown, match="are lost"):
            await attempt
    else:
        consensus.stopped = True
        with pytest.raises(Unavailable):
            await initialized(manager)


async def test_init_succeeds_after_unapplied_attempt_with_unknown_outcome() -> None:
    consensus, manager = await new_node(outcome_wait_s=0.05)
    consensus.fail_next(Fault.LOST_PROPOSAL, *[Fault.NOT_LEADER] * 50)
    with pytest.raises(OutcomeUnknown):
        await initialized(manager)
    consensus.faults.clear()
    await unsealed(manager, await initialized(manager))
    assert manager.status().last_seal_reason == ""


async def test_init_cancelled_during_commit_is_reported_in_status() -> None:
    consensus, manager = await new_node()
    consensus.fail_next(Fault.LATE)
    attempt = await attempted(consensus, manager)
    attempt.cancel()
    with pytest.raises(asyncio.CancelledError):
        await attempt
    consensus.deliver_late()
    await manager.refresh()
    assert "nobody holds its shares" in manager.status().last_seal_reason


async def test_failed_bootstrap_stores_nothing() -> None:
    consensus = LocalConsensus()

    async def failing(transaction: Transaction) -> None:
        await bootstrap(transaction)
        raise InvalidArgument("no")

    manager = await manager_of(consensus)
    with pytest.raises(InvalidArgument):
        await manager.initialize(shares=5, threshold=3, bootstrap=failing)
    assert (consensus.proposed, consensus.records, manager.initialized) == ([], {}, False)
    await unsealed(manager, await initialized(manager))


async def test_a_keyring_without_a_seal_is_corruption() -> None:
    consensus, manager = await new_node()
    consensus.apply(Batch(puts=(Put(KEYRING_KEY, b"left over"),)))
    with pytest.raises(Corruption):
        await initialized(manager)


async def test_random_source_failure_stores_nothing() -> None:
    consensus = LocalConsensus()
    with pytest.raises((AssertionError, ValueError)):
        await prepare(
            consensus,
            shares=5,
            threshold=3,
            cluster_name="demo",
            created_ms=0,
            bootstrap=bootstrap,
            random_bytes=lambda count: b"\x00" * (count - 1),
        )


async def test_prepared_initialization_shows_no_share_and_commits_once() -> None:
    consensus = LocalConsensus()
    made = await prepare(
        consensus,
        shares=5,
        threshold=3,
        cluster_name="demo",
        created_ms=0,
        bootstrap=bootstrap,
        random_bytes=stream("prepared"),
    )
    assert repr(made) == f"<Initialization {made.shares!r}>"
    for _ in range(2):
        await commit(consensus, made.batch, made.seal_record, wait_s=5)
    assert consensus.records[SEAL_KEY].revision == consensus.records[KEYRING_KEY].revision
