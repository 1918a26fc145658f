"""The cost of an expiry scan and the size of a list page do not grow with the number of leases."""

import asyncio
import os
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.engines import database_node
from support.node.leases import count_lease_records, issue_lease, lease_node
from support.node.local_consensus import LocalConsensus
from support.samples.database import FakeDriver

from holdfast.common import json_codec
from holdfast.core.leases import store
from holdfast.core.leases.expiration_manager import BEGIN_S, GRACE_S, RATE_PER_S
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.scheduling import throttle as making_way
from holdfast.engines.database.drivers import Connections
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.transaction import Transaction


def count_reads(consensus: LocalConsensus) -> Counter[str]:
    """Start counting record reads, lists, listed names and the length of the longest list."""
    counts: Counter[str] = Counter()
    get, children = consensus.get, consensus.children

    async def counted_get(key: bytes) -> Any:
        counts["records"] += 1
        return await get(key)

    async def counted_children(prefix: bytes, after: bytes, limit: int) -> Any:
        found = await children(prefix, after, limit)
        counts["lists"] += 1
        counts["names"] += len(found)
        counts["longest"] = max(counts["longest"], len(found))
        return found

    consensus.get, consensus.children = counted_get, counted_children  # type: ignore[method-assign]
    return counts


async def add_like(rig: CoreNode, lease_id: str, count: int) -> None:
    """Store copies of a lease, each for a separate credential."""
    txn = Transaction(rig.consensus, rig.barrier)
    entry = await store.load(txn.view(LEASES_PREFIX), lease_id)
    assert entry is not None
    named = json_codec.loads(entry.private)["username"]
    for first in range(0, count, 100):
        txn = Transaction(rig.consensus, rig.barrier)
        for number in range(first, first + 100):
            private = entry.private.replace(named.encode(), b"%d" % number)
            one = msgspec.structs.replace(entry, id=f"database/creds/r/{number}", private=private)
            store.add(txn.view(LEASES_PREFIX), one)
        await rig.consensus.propose(txn.batch(), timeout_s=1)


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[RocksStore]:
    with closing(RocksStore.open(tmp_path / "store")) as opened:
        yield opened


MANY = int(os.environ.get("MANY_LEASES", "10000"))


@pytest.mark.parametrize(
    "count", [1000, pytest.param(MANY, marks=[pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.timeout(1200)])]
)
async def test_mass_expiry_is_rate_limited_and_yields_to_requests(
    count: int, disk: RocksStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = {"plugin_name": "fake", "connection_url": "db", "username": "admin", "allowed_roles": "*"}
    driver, consensus = FakeDriver(), LocalConsensus()
    consensus._names = disk  # its lists skip deleted records
    rig = await database_node(Connections({"fake": driver}), consensus, db=config)
    role = {"db_name": "db", "creation_statements": "make {{name}} {{password}}", "default_ttl": "60s"}
    await rig.ask("update", "database/roles/r", role)
    given = await rig.core.handle(rig.request("read", "database/creds/r"))
    await add_like(rig, given.lease_id, count)
    driver.users |= {str(number): "password" for number in range(count)}
    rig.jobs.rate_per_s = RATE_PER_S
    rig.jobs.restart_expiration()
    rig.jobs.advance(120)
    await rig.jobs.expiration.step()  # becomes leader
    rig.jobs.advance(GRACE_S)
    began_s = rig.jobs.monotonic
    reads, longest, watching, requests = count_reads(rig.consensus), 0, True, asyncio.Condition()
    held, references = 0, sys.getrefcount(store.LeaseEntry)  # each instance refers to its class

    async def rest(_: float) -> None:
        async with requests:
            await requests.wait()

    async def ask() -> None:
        """Send requests of 20 loop iterations each, and record the peak record reads and leases held."""
        nonlocal longest, held
        while watching:
            before = reads["records"]
            for _ in range(20):
                await asyncio.sleep(0)
            longest = max(longest, reads["records"] - before)
            held = max(held, sys.getrefcount(store.LeaseEntry) - references)
            async with requests:
                requests.notify_all()

    monkeypatch.setattr(making_way, "asyncio", SimpleNamespace(sleep=rest))
    asker = asyncio.create_task(ask())
    for _ in range(30):
        rig.jobs.advance(BEGIN_S)
        await rig.jobs.expiration.step()
        await rig.jobs.expiration.wait_for_revocations()
    watching = False
    await asker
    assert rig.jobs.observer.revocations["revoked"] >= 250
    assert 0 < longest <= 30
    assert reads["longest"] <= 100
    counted = count / 25  # counting them also needs some lists
    assert reads["lists"] < rig.jobs.observer.revocations["revoked"] + counted, "each passes over what was removed"
    assert 0 < held <= 100
    monkeypatch.setattr(making_way, "REST_S", 0)
    monkeypatch.setattr(making_way, "asyncio", asyncio)
    while len(driver.users) > 2:
        rig.jobs.advance(BEGIN_S)
        await rig.jobs.expiration.step()
        await rig.jobs.expiration.wait_for_revocations()
        assert rig.jobs.monotonic < began_s + 2 * count / RATE_PER_S + 60
    assert rig.jobs.monotonic > began_s + count / RATE_PER_S - 1
    assert await count_lease_records(rig) == 0
    assert rig.jobs.observer.revocations == {"revoked": count + 1}


async def test_lease_list_is_paginated() -> None:
    rig = await lease_node()
    given = {answer.lease_id.rpartition("/")[2] for answer in [await issue_lease(rig) for _ in range(25)]}
    found, after = list[str](), ""
    for expected in (10, 10, 5):
        page = await rig.respond("list", "sys/leases/lookup/lease/creds/r", {"limit": 10, "after": after})
        assert page.data is not None
        assert len(page.data["keys"]) == expected
        found += page.data["keys"]
        after = "".join(page.warnings).partition('after="')[2].rstrip('"')
    assert after == ""
    assert sorted(found) == sorted(given)


async def test_expiry_scan_cost_is_independent_of_live_leases() -> None:
    """The cost is counted in reads. The leases expire throughout a day, and none is due."""

    async def reads_of_a_look(leases: int) -> Counter[str]:
        rig = await lease_node()
        txn = Transaction(rig.consensus, rig.barrier)
        given = await issue_lease(rig)
        entry = await store.load(txn.view(LEASES_PREFIX), given.lease_id)
        assert entry is not None
        store.remove(txn.view(LEASES_PREFIX), entry)
        await rig.consensus.propose(txn.batch(), timeout_s=1)
        for first in range(0, leases, 100):
            txn = Transaction(rig.consensus, rig.barrier)
            for number in range(first, first + 100):
                # The first hundred and the rest share expiry times, so that the expiry index has the same shape.
                due = entry.expires + timedelta(seconds=number % 100 * 600)
                one = msgspec.structs.replace(entry, id=f"lease/creds/r/{number}", ttl_s=600, due=due)
                store.add(txn.view(LEASES_PREFIX), one)
            await rig.consensus.propose(txn.batch(), timeout_s=1)
        reads = count_reads(rig.consensus)
        assert not await rig.jobs.expiration.step()
        return reads

    few, many = await reads_of_a_look(100), await reads_of_a_look(5000)
    assert few == many
    assert 0 < few.total() < 200


async def test_lease_count_reads_small_pages() -> None:
    rig = await lease_node()
    for _ in range(120):
        await issue_lease(rig)
    reads = count_reads(rig.consensus)
    assert (await rig.ask("read", "sys/leases/count", {"type": "all"}))["lease_count"] == 120
    assert 0 < reads["longest"] <= 50
