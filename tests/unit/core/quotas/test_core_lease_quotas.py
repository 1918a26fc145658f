"""Lease count quotas admit exactly the configured number of live leases."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.leases import issue_lease, lease_node, live_credentials
from support.node.local_consensus import Fault
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Role
from holdfast.core.leases.times import SLOT_S
from holdfast.core.quotas import leases
from holdfast.core.quotas.leases import PAUSE_S
from holdfast.core.request import Response
from holdfast.proto.errors import (
    AlreadyExists,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    Overloaded,
    Unavailable,
)


async def quota(rig: CoreNode, name: str, most: int, path: str = "", **more: Any) -> None:
    await rig.ask("update", f"sys/quotas/lease-count/{name}", {"path": path, "max_leases": most}, **more)


async def ask_at_once(rig: CoreNode, count: int, **more: Any) -> tuple[list[Response], list[Overloaded]]:
    """Send concurrent requests, and return the successes and the rejections."""
    answers = await asyncio.gather(*(issue_lease(rig, **more) for _ in range(count)), return_exceptions=True)
    given = [answer for answer in answers if isinstance(answer, Response)]
    refused = [answer for answer in answers if isinstance(answer, Overloaded)]
    assert len(given) + len(refused) == count, answers
    return given, refused


async def test_concurrent_requests_respect_lease_quota() -> None:
    rig = await lease_node()
    await quota(rig, "all", 10)
    given, refused = await ask_at_once(rig, 60)
    assert (len(given), len(refused), len(await live_credentials(rig))) == (10, 50, 10)
    assert all(0 < refusal.retry_after_ms <= PAUSE_S * 1000 for refusal in refused)
    assert "lease/" not in refused[0].message
    assert rig.lease_refusals == [("all", "root")] * 50


async def test_lowered_quota_keeps_existing_leases_and_rejects_new_ones() -> None:
    rig = await lease_node()
    given, _ = await ask_at_once(rig, 5)
    await quota(rig, "all", 3)
    assert len((await ask_at_once(rig, 4))[1]) == 4
    assert len(await live_credentials(rig)) == 5
    renewed = await rig.respond("update", "sys/leases/renew", {"lease_id": given[0].lease_id})
    assert renewed.lease_duration_s == 60
    await quota(rig, "all", 7)
    assert len((await ask_at_once(rig, 4))[0]) == 2


async def test_expired_lease_frees_quota_by_retry_time() -> None:
    rig = await lease_node()
    await quota(rig, "all", 4)
    given, refused = await ask_at_once(rig, 5)
    for lease in given[:2]:
        await rig.ask("update", "sys/leases/revoke", {"lease_id": lease.lease_id, "sync": True})
    assert len((await ask_at_once(rig, 1))[1]) == 1  # not counted again yet
    rig.jobs.advance(refused[0].retry_after_ms / 1000)
    assert len((await ask_at_once(rig, 5))[0]) == 2
    rig.jobs.advance(60 + SLOT_S)
    await rig.jobs.expire_leases()
    assert len((await ask_at_once(rig, 9))[0]) == 4


async def test_rejected_lease_creates_no_secret_and_blocks_no_other_request() -> None:
    rig = await lease_node()
    await quota(rig, "all", 1)
    await ask_at_once(rig, 3)
    assert len(await live_credentials(rig)) == 1
    await rig.ask("update", "secret/data/a", {"data": {"n": 1}})
    assert (await rig.ask("read", "secret/data/a"))["data"] == {"n": 1}


async def test_most_specific_quota_and_ancestor_quotas_apply() -> None:
    rig = await lease_node()
    await rig.ask("update", "lease/config/s", {"ttl": "60s"})
    await quota(rig, "all", 2)
    await quota(rig, "mount", 3, "lease/")
    await quota(rig, "role", 4, "lease/creds/s")
    assert len((await ask_at_once(rig, 9, role="r"))[0]) == 3
    assert len((await ask_at_once(rig, 9, role="s"))[0]) == 4
    await rig.ask("update", "sys/namespaces/team")
    await rig.ask("update", "sys/mounts/lease", {"type": "leasing"}, namespace="team")
    await rig.ask("update", "lease/config/r", {"ttl": "60s"}, namespace="team")
    await quota(rig, "own", 5, namespace="team")
    assert len((await ask_at_once(rig, 9, namespace="team"))[0]) == 2  # "all", which those above are not under
    counters = {
        name: (await rig.ask("read", f"sys/quotas/lease-count/{name}"))["counter"] for name in ("all", "mount", "role")
    }
    assert counters == {"all": 2, "mount": 3, "role": 4}
    assert (await rig.ask("read", "sys/quotas/lease-count/own", namespace="team"))["counter"] == 2


async def test_recreated_quota_counts_leases_issued_without_it() -> None:
    rig = await lease_node()
    await quota(rig, "mount", 5, "lease/")
    await issue_lease(rig)
    await rig.ask("delete", "sys/quotas/lease-count/mount")
    await ask_at_once(rig, 3)
    await quota(rig, "mount", 5, "lease/")
    assert len((await ask_at_once(rig, 5))[0]) == 1


@pytest.mark.parametrize("namespace", ["", "team"])
async def test_quota_counts_leases_of_a_deleted_exception(namespace: str) -> None:
    rig = await lease_node()
    if namespace:
        await rig.ask("update", f"sys/namespaces/{namespace}")
        await rig.ask("update", "sys/mounts/lease", {"type": "leasing"}, namespace=namespace)
        await rig.ask("update", "lease/config/r", {"ttl": "60s"}, namespace=namespace)
    await quota(rig, "all", 5, namespace=namespace)
    await issue_lease(rig, namespace=namespace)
    await quota(rig, "burst", 100, "lease/creds/r", namespace=namespace)
    await ask_at_once(rig, 3, namespace=namespace)
    await rig.ask("delete", "sys/quotas/lease-count/burst", namespace=namespace)
    assert len((await ask_at_once(rig, 5, namespace=namespace))[0]) == 1


async def test_quota_counts_leases_of_a_mount_that_is_moved_back() -> None:
    rig = await lease_node()
    await quota(rig, "mount", 5, "lease/")
    await issue_lease(rig)
    await rig.ask("update", "sys/remount", {"from": "lease", "to": "other"})
    for _ in range(3):
        await rig.ask("read", "other/creds/r")
    await rig.ask("update", "sys/remount", {"from": "other", "to": "lease"})
    assert len((await ask_at_once(rig, 5))[0]) == 1


async def test_new_leader_counts_existing_leases() -> None:
    rig = await lease_node()
    await quota(rig, "all", 6)
    assert len((await ask_at_once(rig, 2))[0]) == 2
    rig.consensus.set_role(Role.FOLLOWER, leader_id="node-2")
    elsewhere = rig.consensus.restarted()
    elsewhere.set_role(Role.LEADER)
    elsewhere.attach(rig.consensus)
    other = CoreNode(elsewhere, keyring=rig.barrier.keyring, engines=[rig.engines[0]])
    for _ in range(3):
        await other.core.handle(other.request("read", "lease/creds/r", token=rig.token))
    rig.consensus.set_role(Role.LEADER)
    assert len((await ask_at_once(rig, 9))[0]) == 1


async def test_lease_with_unknown_outcome_counts_against_quota() -> None:
    rig = await lease_node()
    await quota(rig, "all", 3)
    await issue_lease(rig)
    rig.consensus.fail_next(Fault.LOST_PROPOSAL, Fault.LOST_REPLY)
    for _ in range(2):
        with pytest.raises(OutcomeUnknown):
            await issue_lease(rig)
    rig.jobs.advance(PAUSE_S)
    proposed = len(rig.consensus.proposed)
    assert len((await ask_at_once(rig, 2))[1]) == 1  # one was lost: there is room for one
    assert len(await live_credentials(rig)) == 3
    assert len(rig.consensus.proposed) == proposed + 2  # a write came after all before it, and the lease


async def test_failed_request_consumes_no_quota() -> None:
    rig = await lease_node()
    await quota(rig, "all", 2)
    for _ in range(5):
        rig.consensus.fail_next(Fault.OVERLOADED)
        with pytest.raises(Overloaded, match="queue"):
            await issue_lease(rig)
    assert len((await ask_at_once(rig, 3))[0]) == 2


async def test_lease_count_is_paginated_and_does_not_block_requests(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(leases, "PAGE", 20)
    rig = await lease_node()
    many = 50
    await ask_at_once(rig, many)
    await quota(rig, "all", many)
    pages: list[int] = []
    scan = rig.consensus.scan

    async def watched(after: bytes, limit: int) -> Any:
        pages.append(limit)
        return await scan(after, limit)

    rig.consensus.scan = watched
    asking = asyncio.create_task(ask_at_once(rig, 1))
    served = 0
    while not asking.done():
        await rig.ask("read", "sys/mounts")
        served += 1
    assert len((await asking)[1]) == 1
    assert len(pages) == 3
    assert served > 2
    assert (await rig.ask("read", "sys/quotas/lease-count/all"))["counter"] == many


async def test_cancelled_caller_does_not_cancel_shared_count() -> None:
    rig = await lease_node()
    await quota(rig, "all", 2)
    counts, going = asyncio.Event(), asyncio.Event()
    scan = rig.consensus.scan

    async def held(after: bytes, limit: int) -> Any:
        counts.set()
        await going.wait()
        return await scan(after, limit)

    rig.consensus.scan = held
    first, second = asyncio.create_task(issue_lease(rig)), asyncio.create_task(issue_lease(rig))
    await counts.wait()
    first.cancel()
    await asyncio.wait({first})
    going.set()
    assert (await second).lease_id
    assert len((await ask_at_once(rig, 3))[0]) == 1


async def test_quotas_are_read_listed_replaced_and_removed() -> None:
    rig = await lease_node()
    await quota(rig, "q", 7, "lease/")
    shown = {"name": "q", "type": "lease-count", "path": "lease/", "max_leases": 7, "counter": 0}
    assert await rig.ask("read", "sys/quotas/lease-count/q") == shown
    assert await rig.ask("list", "sys/quotas/lease-count") == {"keys": ["q"]}
    with pytest.raises(AlreadyExists):
        await quota(rig, "other", 1, "lease")
    await rig.ask("update", "sys/quotas/rate-limit/q", {"rate": 1000})  # the quota types are independent
    await rig.ask("delete", "sys/quotas/lease-count/q")
    with pytest.raises(NotFound):
        await rig.ask("read", "sys/quotas/lease-count/q")
    assert await rig.ask("list", "sys/quotas/rate-limit") == {"keys": ["q"]}


@pytest.mark.parametrize(
    ("members", "field"),
    [
        ({}, "max_leases"),
        ({"max_leases": 0}, "max_leases"),
        ({"max_leases": 1, "path": "lease*"}, "path"),
        ({"max_leases": 1, "path": "/lease"}, "path"),
        ({"max_leases": 1, "path": "/".join("a" * 100)}, "path"),
        ({"max_leases": 1, "path": "auth/userpass"}, "path"),
        ({"max_leases": 1, "role": "r"}, "data"),
    ],
)
async def test_invalid_quota_is_rejected_and_changes_nothing(members: dict[str, Any], field: str) -> None:
    rig = await lease_node()
    with pytest.raises(InvalidArgument) as refused:
        await rig.ask("update", "sys/quotas/lease-count/q", members)
    assert refused.value.field == field
    with pytest.raises(NotFound):
        await rig.ask("list", "sys/quotas/lease-count")


@virtual
async def test_leader_deposed_during_count_defers_to_next_leader() -> None:
    rig = await lease_node()
    await quota(rig, "all", 1)
    await issue_lease(rig)
    rig.jobs.advance(PAUSE_S)
    scan = rig.consensus.scan

    async def deposed(after: bytes, limit: int) -> Any:
        rig.consensus.set_role(Role.FOLLOWER, leader_id="node-2")
        return await scan(after, limit)

    rig.consensus.scan = deposed
    with pytest.raises(Unavailable):
        await issue_lease(rig, timeout_s=0.2)
    assert rig.forwarder.forwarded[0][0] == "node-2"
    assert not rig.lease_refusals
