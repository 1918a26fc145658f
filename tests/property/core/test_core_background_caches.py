"""What background jobs remember about storage stays right, also when writes or failures interrupt their reads."""

import random
from contextlib import suppress
from datetime import UTC, datetime

import pytest
from support.node.core_node import CoreNode

from holdfast.core.background import record_counts
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.leases.slot_reader import SlotReader
from holdfast.core.leases.store import LEASES_PREFIX, count_waiting
from holdfast.proto.errors import Unavailable
from holdfast.storage.transaction import Transaction

NOW = datetime(2030, 1, 1, tzinfo=UTC)


class Churn:
    """A reader that creates and deletes entries of the lease indexes between reading and returning."""

    def __init__(self, seed: int) -> None:
        self.node = CoreNode()
        self.stored: set[str] = set()
        self.is_disturbed = False
        self._random = random.Random(seed)
        self._paths = [
            f"{LEASES_PREFIX}/{tree}/{'/'.join(self._random.choices('01', k=5))}" for tree in ("due", "revoke/a") * 3
        ]

    async def write(self) -> None:
        txn = Transaction(self.node.consensus, self.node.barrier)
        path = self._random.choice(self._paths)
        if self._random.random() < 0.5:
            txn.put(path, b"")
            self.stored.add(path)
        else:
            txn.delete(path)
            self.stored.discard(path)
        await self.node.consensus.propose(txn.batch(), timeout_s=1)

    async def get(self, key):
        return await self._disturb(await self.node.consensus.get(key))

    async def children(self, *arguments):
        return await self._disturb(await self.node.consensus.children(*arguments))

    async def _disturb(self, result):
        if self.is_disturbed:
            await self.write()
            if self._random.random() < 0.1:
                raise Unavailable("interrupted")
        return result

    async def check(self, count) -> None:
        for _ in range(60):
            await self.write()
            self.is_disturbed = True
            with suppress(Unavailable):
                await count()
            self.is_disturbed = False
            assert await count() == len(self.stored)


@pytest.mark.parametrize("changed_max", [1, 100])
async def test_record_count_equals_the_stored_records(changed_max: int, monkeypatch) -> None:
    monkeypatch.setattr(record_counts, "CHANGED_MAX", changed_max)
    churn = Churn(changed_max)
    node = churn.node
    counts = record_counts.RecordCounts(node.consensus, MountIndex(node.consensus, node.open_barrier))
    await churn.check(lambda: counts.count(churn, node.barrier.physical(LEASES_PREFIX)))


@pytest.mark.parametrize("seed", range(3))
async def test_slot_reader_hides_no_lease(seed: int) -> None:
    churn = Churn(seed)
    slots = SlotReader(churn)
    churn.node.consensus.subscribe(slots.applied)

    async def count() -> int:
        return (await count_waiting(slots.transaction(churn.node.barrier), NOW))[0]

    await churn.check(count)
    assert all(names or folder in slots._roots for folder, names in slots._folders.items())
