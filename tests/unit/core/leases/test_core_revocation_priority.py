"""Explicit revocations overtake routine cleanup, and only load slows revocation."""

from itertools import pairwise

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.leases import count_lease_records, issue_lease, lease_node, live_credentials
from support.virtual.virtual_time import virtual

from holdfast.core.leases import ended_tokens, store
from holdfast.core.leases.expiration_manager import COUNT_S, RATE_PER_S
from holdfast.storage.keys import ancestors_of
from holdfast.storage.transaction import Transaction


async def step(node: CoreNode, times: int = 1) -> None:
    for _ in range(times):
        node.jobs.advance(1)
        await node.jobs.expiration.step()
        await node.jobs.expiration.wait_for_revocations()


async def load(node: CoreNode, lease_id: str):
    return await store.load(Transaction(node.consensus, node.barrier).view(store.LEASES_PREFIX), lease_id)


async def with_expired_leases(count: int, rate_per_s: float) -> tuple[CoreNode, list[str]]:
    node = await lease_node()
    node.jobs.rate_per_s = rate_per_s
    node.jobs.restart_expiration()
    ids = [(await issue_lease(node)).lease_id for _ in range(count)]
    await step(node)
    node.jobs.advance(120)
    return node, ids


async def revoke_token_with_leases(node: CoreNode, count: int = 1) -> list[str]:
    token = await node.token_by("auth/token/create", {})
    ids = [(await issue_lease(node, token)).lease_id for _ in range(count)]
    await node.ask("update", "auth/token/revoke", {"token": token})
    return ids


async def sweep_expired_tokens(node: CoreNode, count: int) -> None:
    for _ in range(count):
        await node.token_by("auth/token/create", {"ttl": "1s"})
    node.jobs.advance(2)
    await node.ask("update", "auth/token/tidy")


async def test_revoked_token_overtakes_expired_tokens(monkeypatch) -> None:
    monkeypatch.setattr(ended_tokens, "TOKENS", 1)
    node = await lease_node()
    await sweep_expired_tokens(node, 40)
    await revoke_token_with_leases(node)
    await step(node)
    assert not await live_credentials(node)
    assert node.jobs.observer.lengths["expired_tokens"] == 39
    await node.jobs.expire_leases()
    await step(node, int(COUNT_S) + 5)
    assert not any(node.jobs.observer.lengths.values())


async def test_revoked_and_expired_leases_take_turns() -> None:
    node, expired = await with_expired_leases(20, rate_per_s=1)
    await step(node)
    node.jobs.advance(COUNT_S)
    revoked = await revoke_token_with_leases(node, 20)
    await step(node, 10)
    assert node.jobs.observer.lengths["revoked_leases"] == 20
    for ids in (expired, revoked):
        assert [await load(node, lease_id) for lease_id in ids].count(None) >= 4


async def test_revoking_an_expired_lease_moves_it_ahead() -> None:
    node, ids = await with_expired_leases(20, rate_per_s=1)
    await step(node)
    (queue,) = node.jobs.expiration._queue._mounts.values()
    last = queue.queued[-1]
    await node.ask("update", "sys/leases/revoke", {"lease_id": last, "sync": False})
    await step(node, 3)
    assert await load(node, last) is None
    await step(node, len(ids))
    assert await count_lease_records(node) == 0


@pytest.mark.parametrize(("sync_s", "is_slowed"), [(0.001, False), (0.2, True)])
@virtual
async def test_slow_disk_lowers_the_rate_and_distance_does_not(sync_s: float, is_slowed: bool) -> None:
    node, _ = await with_expired_leases(1, RATE_PER_S)
    propose = node.consensus.propose
    status = msgspec.structs.replace(node.consensus.status(), sync_s=sync_s)

    async def propose_slowly(batch, **options):
        node.jobs.monotonic += 0.2
        return await propose(batch, **options)

    node.consensus.propose = propose_slowly
    node.consensus.status = lambda: status
    await step(node)
    await node.jobs.expiration.rest(0)
    assert (node.jobs.expiration._queue.rate_per_s < RATE_PER_S) is is_slowed


async def test_empty_queues_are_not_listed_after_an_unrelated_write(monkeypatch) -> None:
    node = await lease_node()
    await sweep_expired_tokens(node, 3)
    await revoke_token_with_leases(node)
    await step(node, 10)
    listed = set()
    children = node.consensus.children

    async def record(folder, *page):
        keys = [*ancestors_of(folder), folder]
        listed.update(node.barrier.open_segment(parent, key[len(parent) :]) for parent, key in pairwise(keys))
        return await children(folder, *page)

    monkeypatch.setattr(node.consensus, "children", record)
    await node.ask("update", "cubbyhole/a", {"b": "c"})
    await step(node)
    assert not listed & {"ended", "expired", "due", "revoke"}
    await revoke_token_with_leases(node)
    await step(node)
    assert {"ended", "revoke"} <= listed
