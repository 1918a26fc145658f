"""One simulation run of two replicating clusters, with crashes, partitions, promotions and returning primaries.

Acknowledged writes are checked against the stored state. Only sockets, disks and keys are simulated. Consensus and its
driver, the feed, copies, epochs and promotion are production code.
"""

import asyncio
import random
from collections import Counter
from dataclasses import dataclass

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.replicating import ReplicatingCluster, follow, secret_key, until, wait_in_sync

from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.cluster.replication import copying, ranges, source, unsent
from holdfast.cluster.replication.records import Role
from holdfast.proto.errors import HoldfastError, OutcomeUnknown

KEYS = 12
PACE = 0.8
"""Faults per second."""


@dataclass(frozen=True)
class Written:
    """An acknowledged write."""

    epoch: str
    key: str
    value: bytes
    revision: int


class Story:
    """One simulation run of two replicating clusters. seen: event counts."""

    def __init__(self, seed: int, a: ReplicatingCluster, b: ReplicatingCluster) -> None:
        self.random = random.Random(seed)
        self.a, self.b = a, b
        self.written: list[Written] = []
        self.seen: Counter[str] = Counter()
        self.over = False
        self.reported: Counter[str] = Counter()  # the highest revision reported to each epoch's primary

    async def live(self, steps: int) -> None:
        """Inject faults and promotions, then heal and compare the clusters."""
        await follow(self.b, self.a)
        writers = [asyncio.ensure_future(self._write(cluster)) for cluster in (self.a, self.b)]
        watcher = asyncio.ensure_future(self._watch())
        acts = [self._kill] * 4 + [self._cut] * 2 + [self._lose, self._forget, self._promote, self._mend]
        acts += [self._promote_in_a_copy] * 2
        for _ in range(steps):
            await asyncio.sleep(self.random.expovariate(PACE))
            await self.random.choice(acts)()
        self.over = True
        await asyncio.gather(*writers)
        await self._mend()
        watcher.cancel()
        await self._compare()

    # Clients

    async def _write(self, cluster: ReplicatingCluster) -> None:
        number = 0
        while not self.over:
            number += 1
            key, value = f"{self.random.randrange(KEYS)}", f"{cluster.name} {number}".encode()
            try:
                async with asyncio.timeout(30):
                    part = await cluster.leading()
                    standing = part.state_tracker.current
                    if standing is None or standing.role is Role.SECONDARY:
                        await asyncio.sleep(0.5)
                        continue
                    applied = await cluster.write(key, value, twin=f"twin of {key}")
            except OutcomeUnknown, TimeoutError:
                self.seen["outcome unknown"] += 1
            except HoldfastError:
                self.seen["write refused"] += 1
                await asyncio.sleep(0.1)
            else:
                self.written.append(Written(standing.epoch.id, key, value, applied.revision))
            await asyncio.sleep(self.random.uniform(0, 0.2))

    async def _watch(self) -> None:
        """Sample the status that a primary reports for its secondary."""
        while True:
            for cluster in (self.a, self.b):
                for part in cluster.parts.values():
                    standing = part.state_tracker.current
                    for heard in part.source.heard.values():
                        if standing is not None and standing.epoch.id == heard.report.epochs[-1].id:
                            epoch = standing.epoch.id
                            self.reported[epoch] = max(self.reported[epoch], heard.report.revision)
            await asyncio.sleep(0.2)

    # Faults

    async def _kill(self) -> None:
        cluster = self.random.choice((self.a, self.b))
        if len(cluster.nodes) == 3:
            self.seen["node killed"] += 1
            await cluster.kill(self.random.choice(sorted(cluster.nodes)))
        else:
            await self._revive(cluster)

    async def _revive(self, cluster: ReplicatingCluster) -> None:
        for node in sorted(cluster.stores.keys() - cluster.nodes.keys()):
            await cluster.start(node)

    async def _cut(self) -> None:
        self.seen["clusters cut off"] += 1
        self.a.world.cut = {frozenset((self.a.name, self.b.name))}

    async def _lose(self) -> None:
        self.seen["messages lost"] += 1
        self.a.world.loss = self.random.choice((0.05, 0.3))

    async def _forget(self) -> None:
        """Discard the primary's backlog of recently applied entries, as a restart does."""
        for cluster in (self.a, self.b):
            for part in cluster.parts.values():
                standing = part.state_tracker.current
                if standing is not None and standing.role is Role.PRIMARY:
                    self.seen["backlog forgotten"] += 1
                    part.source.begin()

    async def _promote(self) -> None:
        for cluster in (self.a, self.b):
            part = await cluster.leading()
            standing, bookmark = part.state_tracker.current, part.receiver.bookmark
            if standing is None or standing.role is not Role.SECONDARY or bookmark is None or standing.primary is None:
                continue
            epoch = standing.epoch.id
            try:
                made = await part.transitions.promote(force=False)
            except HoldfastError:
                self.seen["promotion refused"] += 1
                continue
            self.seen["promoted"] += 1
            after = made.epoch.after
            assert after >= self.reported[epoch], "what was reported as replicated is missing"
            state = (await cluster.leader()).state
            check_twins(state)
            for write in self.written:
                if write.epoch == epoch and write.revision <= after:
                    record = state.get(secret_key(write.key))
                    assert record is not None, "an acknowledged write is missing that was replicated"
                    assert record.revision >= write.revision, "an acknowledged write is missing that was replicated"
            return

    async def _promote_in_a_copy(self) -> None:
        """Lose the primary while the secondary is catching up."""
        await self._cut()
        await asyncio.sleep(1)
        await self._forget()
        self.a.world.cut = set()
        for _ in range(100):
            await asyncio.sleep(self.random.uniform(0, 0.02))
            parts = (*self.a.parts.values(), *self.b.parts.values())
            if any(part.state_tracker.secondary and not part.state_tracker.whole for part in parts):
                self.seen["lost in the middle of a copy"] += 1
                await self._cut()
                await self._promote()
                return

    async def _mend(self) -> None:
        self.a.world.cut, self.a.world.loss = set(), 0.0
        for cluster in (self.a, self.b):
            await self._revive(cluster)

    # Final checks

    async def _compare(self) -> None:
        def roles() -> list[Role | None]:
            parts = [next(iter(cluster.parts.values())) for cluster in (self.a, self.b)]
            return [None if part.state_tracker.current is None else part.state_tracker.current.role for part in parts]

        await until(lambda: sorted(str(role) for role in roles()) == ["Role.PRIMARY", "Role.SECONDARY"], "one primary")
        primary, secondary = (self.a, self.b) if roles()[0] is Role.PRIMARY else (self.b, self.a)
        await wait_in_sync(secondary, primary)
        for cluster in (self.a, self.b):
            digests = {node.state.last_revision: node.state.content for node in cluster.nodes.values()}
            assert len(digests) <= len(cluster.nodes)
        standing = (await primary.leading()).state_tracker.current
        assert standing is not None
        began_after = {old.id: new.after for old, new in zip(standing.epochs, standing.epochs[1:], strict=False)}
        kept: dict[tuple[str, bytes], int] = {}
        for cluster in (self.a, self.b):
            for part in unsent.kept((await cluster.leader()).state):
                for key, stored in part.records:
                    kept[part.epoch, key] = int.from_bytes(stored[:8], "big")
        state = (await primary.leader()).state
        check_twins(state)
        for write in self.written:
            key = secret_key(write.key)
            if write.revision > began_after.get(write.epoch, 2**62):
                self.seen["unsent write"] += 1
                assert kept.get((write.epoch, key), 0) >= write.revision, "a write that was not sent was not kept"
            else:
                record = state.get(key)
                assert record is not None, "an acknowledged write is lost"
                assert record.revision >= write.revision, "an acknowledged write is lost"


def check_twins(state: StateMachine) -> None:
    """Check that each batch is present completely or not at all."""
    for number in range(KEYS):
        one, other = state.get(secret_key(f"{number}")), state.get(secret_key(f"twin of {number}"))
        assert one == other, "half of a write is there"


async def story(seed: int, *, steps: int) -> Counter[str]:
    """Run one seed and return its event counts. Copies use small chunks, so that faults can interrupt them."""
    async with clusters("A", "B", seed=seed, nodes="abc") as (a, b):
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(ranges, "RANGE_RECORDS", 2)
            patched.setattr(source, "PAGE_BYTES", 200)
            patched.setattr(copying, "WRITTEN_BYTES", 100)
            told = Story(seed, a, b)
            await told.live(steps)
        return told.seen
