"""Random orders of key rotations, joins, promotions, snapshots and restores. Virtual time.

After every step, every cluster must decrypt all of its records, and have the primary's data.
"""

import asyncio
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.keyed import KeyedCluster
from support.virtual.clusters.replicating import until
from support.virtual.keyed_restores import restore, save
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import unsent
from holdfast.cluster.replication.records import Mode, ReplicationState
from holdfast.cluster.seal.key_manager import IDLE_S, KeyManager
from holdfast.cluster.seal.records import PUBLIC_KEY
from holdfast.cluster.seal.retirement import Retirement
from holdfast.cluster.seal.root_rotation import RootRotation
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.storage.batch import Precondition

SEEDS = (0, 5, 7, 15)
"""In 0, secondaries are activated again after a forced restore. In 5, a promoted cluster restores with retained keys.

In 7 and 15, a promoted cluster and a secondary restore a snapshot that was saved during re-encryption.
"""
MORE_SEEDS = [pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(100, 136)]
SEEDS_OF_0_6 = (0, 7, *range(100, 118))
"""In these, a root key rotation leaves the retained keyrings under their old wrapping key, as release 0.6.0 did."""
ROUNDS = 2
PATH = "shared/x"
LOCAL_PATH = "local/x"


@dataclass(frozen=True)
class Snapshot:
    saved_by: KeyedCluster
    file: bytes
    shares: tuple[str, ...]
    value: bytes
    primary_epoch: str | None
    """The epoch, if the primary saved the snapshot."""


def state_of(cluster: KeyedCluster) -> ReplicationState:
    state = cluster.parts["a"].state_tracker.current
    assert state is not None
    return state


@dataclass
class History:
    """A replication set, and what its operator does. A step raises FailedPrecondition if Holdfast rejects it."""

    rng: random.Random
    folder: Path
    primary: KeyedCluster
    unused: list[KeyedCluster]
    secondaries: dict[KeyedCluster, Mode] = field(default_factory=dict)
    chained: dict[KeyedCluster, KeyedCluster] = field(default_factory=dict)
    """The DR secondaries of performance secondaries, each with the cluster that it follows."""
    snapshots: list[Snapshot] = field(default_factory=list)
    value: bytes = b""
    is_reencrypting: bool = False
    """Whether key maintenance is held up after a restore, as it is for a long time if there are many records."""
    retiring: KeyedCluster | None = None
    """The only cluster that may delete its retained keyrings now."""

    async def run(self) -> None:
        await self.write()
        await self.join(Mode.DR)
        for _ in range(ROUNDS):
            for step in (self.save, *self.draw_steps(), self.restore, self.restore):
                print(step.__name__, "at", self.primary.name)
                try:
                    await step()
                except FailedPrecondition as error:
                    print("  rejected:", error.message)
                await self.check()

    def draw_steps(self) -> list[Callable[[], Awaitable[None]]]:
        """Return steps in any order, but mostly such that keys change between a snapshot and a failover."""
        steps = [self.drop_terms]
        if self.rng.random() < 0.6:  # the next snapshot is then saved during re-encryption
            steps.append(self.restore)
        steps += [self.rotate_root_key, self.save, self.retire_keyrings, self.join]
        steps += self.rng.choice([[self.promote], [self.drop_terms], [self.restore_on_secondary, self.promote]])
        spread = self.rng.choice([0.2, 0.5, 3])
        positions = sorted(range(len(steps)), key=lambda position: self.rng.gauss(position, spread))
        return [steps[position] for position in positions if self.rng.random() < 0.9]

    async def check(self) -> None:
        for secondary in self.secondaries:
            await secondary.catch_up(self.primary)
        for secondary, upstream in self.chained.items():
            await secondary.catch_up(upstream)
        for cluster in (self.primary, *self.secondaries, *self.chained):
            await cluster.decrypt_everything()
            assert await cluster.get(PATH) == self.value, cluster.name

    async def write(self) -> None:
        self.value = self.rng.randbytes(8)
        await self.primary.put(PATH, self.value)

    async def drop_terms(self) -> None:
        self.is_reencrypting = False
        await self.primary.drop_old_terms()

    async def retire_keyrings(self) -> None:
        self.is_reencrypting = False
        for cluster in (self.primary, *(cluster for cluster in self.secondaries if self.rng.random() < 0.3)):
            if unsent.exists(cluster.raft.state):
                continue  # unsent changes may need the retained keyrings
            self.retiring = cluster
            await until(lambda cluster=cluster: not cluster.retains_keyrings, f"{cluster.name} retires its keyrings")
        self.retiring = None

    async def rotate_root_key(self) -> None:
        await self.primary.hears_from_secondaries()
        await self.primary.rotate_root_key()

    async def join(self, mode: Mode | None = None) -> None:
        if not self.unused:
            return
        cluster = self.unused.pop(0)
        upstreams = [secondary for secondary, kind in self.secondaries.items() if kind is Mode.PERFORMANCE]
        if upstreams and self.rng.random() < 0.7:
            await cluster.follow(upstreams[0])
            self.chained[cluster] = upstreams[0]
            await asyncio.sleep(3)  # the primary learns of it
        else:
            mode = mode or self.rng.choice([Mode.DR, Mode.PERFORMANCE])
            await cluster.follow(self.primary, mode)
            self.secondaries[cluster] = mode
            if mode is Mode.PERFORMANCE:
                await cluster.put(LOCAL_PATH, b"token")
        await until(lambda: cluster.raft.state.get(PUBLIC_KEY), "the secondary stores its public key")
        await self.primary.hears_from_secondaries()

    async def promote(self) -> None:
        cluster = self.rng.choice([cluster for cluster, mode in self.secondaries.items() if mode is Mode.DR])
        await asyncio.sleep(3)  # it learns of the other secondaries
        await cluster.promote()
        del self.secondaries[cluster]
        self.secondaries[self.primary] = Mode.DR
        self.primary = cluster

    async def save(self) -> None:
        cluster = self.rng.choice([self.primary, self.primary, *self.secondaries])
        print("  snapshot", len(self.snapshots), "of", cluster.name)
        epoch = state_of(cluster).epoch.id if cluster is self.primary else None
        self.snapshots.append(Snapshot(cluster, await save(cluster), cluster.shares, self.value, epoch))
        await self.write()

    async def restore(self) -> None:
        number = self.rng.choice([len(self.snapshots) - 1, self.rng.randrange(len(self.snapshots))])
        snapshot = self.snapshots[number]
        primary = self.primary
        # A forced restore of its own snapshot from before a promotion would make the primary a secondary again.
        force = snapshot.saved_by is not primary or (
            snapshot.primary_epoch == state_of(primary).epoch.id and self.rng.random() < 0.5
        )
        print("  snapshot", number, "forced" if force else "")
        self.is_reencrypting = True
        restored = await restore(primary, snapshot.file, self.folder, force=force)
        self.value = snapshot.value
        await primary.leader()  # it steps down after a restore
        if restored.keys_replaced:
            print("  with its keys")
            await self.reconnect(snapshot)

    async def restore_on_secondary(self) -> None:
        cluster = self.rng.choice([*self.secondaries])
        snapshot = self.rng.choice(self.snapshots)
        print("  snapshot", self.snapshots.index(snapshot), "on", cluster.name)
        await restore(cluster, snapshot.file, self.folder, force=snapshot.saved_by is not cluster)
        await cluster.leader()
        await cluster.decrypt_everything()
        await asyncio.sleep(5)  # it copies the primary's data again

    async def reconnect(self, snapshot: Snapshot) -> None:
        """Unseal the primary after its keys were replaced, and enable each secondary again."""
        primary = self.primary
        primary.shares = snapshot.shares
        await primary.restart()
        await primary.decrypt_everything()
        for cluster, mode in self.secondaries.items():
            await cluster.decrypt_everything()
            with suppress(NotFound):
                await primary.parts["a"].transitions.revoke(cluster.name)
            await cluster.follow(primary, mode)
        for cluster, upstream in self.chained.items():
            await cluster.decrypt_everything()
            with suppress(NotFound):
                await upstream.parts["a"].transitions.revoke(cluster.name)
            await cluster.follow(upstream)


@pytest.mark.parametrize("seed", [*SEEDS, *MORE_SEEDS])
@virtual
async def test_every_cluster_decrypts_its_records_after_any_order_of_key_changes_and_restores(
    seed: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    maintain_keys = KeyManager.step
    delete_retained = Retirement._delete_retained
    history: History | None = None

    async def step(keys: KeyManager) -> float:
        if history is not None and history.is_reencrypting and keys is history.primary.keys:
            return IDLE_S
        return await maintain_keys(keys)

    async def delete(retirement: Retirement, *guards: Precondition) -> None:
        if history is not None and history.retiring is not None and retirement is history.retiring.keys.retirement:
            await delete_retained(retirement, *guards)

    if seed in SEEDS_OF_0_6:
        monkeypatch.setattr(RootRotation, "_rewrap_retained", lambda *_: [])
    monkeypatch.setattr(Retirement, "_delete_retained", delete)
    monkeypatch.setattr(KeyManager, "step", step)
    monkeypatch.setattr("holdfast.cluster.seal.reencryption.REQUESTS_GONE_MS", 0)
    monkeypatch.setattr("holdfast.cluster.seal.retirement.REQUESTS_GONE_MS", 1000)
    async with clusters("London", "Paris", "Rome", "Oslo", keys=True, seed=seed) as (london, *others):
        history = History(random.Random(seed), tmp_path, london, others)
        await history.run()
