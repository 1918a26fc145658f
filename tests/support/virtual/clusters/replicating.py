"""Clusters of real consensus modules that replicate to one another, in one event loop, over links that can be cut."""

import asyncio
import hashlib
import random
from collections.abc import Callable
from typing import Any

from support.virtual.clusters.network import End, World
from support.virtual.raft_cluster import LoopCluster

from holdfast.cluster.raft.consensus import Applied
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.restore import Restoration, fill
from holdfast.cluster.replication import timelines
from holdfast.cluster.replication.records import Mode, Role
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.records import KEYRING_KEY, SEAL_KEY, SealConfig, encode_config
from holdfast.proto.errors import Fatal, HoldfastError, Unavailable
from holdfast.storage.batch import Batch, Precondition, Put, RequestRecord
from holdfast.storage.keys import frame

DEADLINE_S = 300.0


def secret_key(name: str) -> bytes:
    """The key of a record that is replicated."""
    return b"s" + frame(name.encode().ljust(17, b"."))


class ReplicatingCluster(LoopCluster):
    """Nodes a, b and c, each with a replication component."""

    def __init__(self, name: str, world: World, initial: str = "abc") -> None:
        super().__init__(initial)
        self.name = name
        self.world = world
        self.parts: dict[str, Replication] = {}
        self.failed: list[str] = []

    def runtime(self, node_id: str) -> Runtime:
        loop = asyncio.get_running_loop()
        rng = random.Random(f"{self.name} {node_id} {self.world.random.random()}")

        def failed(error: Fatal) -> None:
            self.fatal[node_id] = error

        return Runtime(monotonic=loop.time, wall_clock=loop.time, random_bytes=rng.randbytes, rng=rng, on_fatal=failed)

    async def start(self, node_id: str, **options: object) -> RaftNode:
        raft = await super().start(node_id, **options)  # type: ignore[arg-type]
        end = End(self.world, self.name, node_id)
        self.world.ends[self.name, node_id] = end
        part = Replication(
            raft,
            end,
            authority=self.name,
            on_change=lambda: None,
            on_failure=self.failed.append,
            runtime=self.runtime(node_id),
        )
        self.parts[node_id] = part
        part.start()
        return raft

    async def kill(self, node_id: str) -> None:
        del self.world.ends[self.name, node_id]
        await self.parts.pop(node_id).stop()
        await super().kill(node_id)

    async def stop(self) -> None:
        for part in self.parts.values():
            await part.stop()
        await super().stop()

    async def found(self) -> None:
        """Start the cluster, and store placeholder keys."""
        await self.start_all()
        config = SealConfig(
            cluster_id=f"id of {self.name}",
            cluster_name=self.name,
            created_ms=0,
            set_id=b"1234",
            shares=1,
            threshold=1,
            check_value=b"12345678",
            wrapped_root_key=bytes(61),
        )
        keys = Batch(puts=(Put(SEAL_KEY, encode_config(config)), Put(KEYRING_KEY, b"\x01 the keys")))
        assert isinstance(await (await self.leader()).propose(keys, timeout_s=10), Applied)

    def disconnect(self, *others: ReplicatingCluster) -> None:
        self.world.cut |= {frozenset((self.name, other.name)) for other in others}

    def reconnect(self, *others: ReplicatingCluster) -> None:
        self.world.cut -= {frozenset((self.name, other.name)) for other in others}

    def key_adoption(self, primary: Any, mode: Mode) -> Any:
        """Return the callback with which a new secondary adopts its primary's keys. Placeholder keys need none."""
        return None

    async def leading(self) -> Replication:
        """Return the leader's replication component."""
        leader = await self.leader()
        return next(part for name, part in self.parts.items() if self.nodes[name] is leader)

    async def write(self, name: str, value: bytes, *, request: bytes | None = None, twin: str = "") -> Applied:
        """Write a record with a precondition on the current keyring, as the barrier does.

        twin: a second record that gets the same value. Raises consensus errors, and the error of a rejected batch.
        """
        part, leader = await self.leading(), await self.leader()
        keyring = leader.state.revision(KEYRING_KEY)
        batch = Batch(
            puts=tuple(Put(secret_key(one), value) for one in (name, twin) if one),
            preconditions=(Precondition(KEYRING_KEY, keyring),),
            request=None if request is None else RequestRecord(request, value),
        )
        part.check(batch)
        outcome = await leader.propose(batch, timeout_s=10)
        if not isinstance(outcome, Applied):
            raise Unavailable("it conflicts")
        return outcome

    async def fill(self, count: int) -> None:
        """Write numbered records, all at once."""
        puts = tuple(Put(secret_key(f"{number}"), bytes(100)) for number in range(count))
        await (await self.leader()).propose(Batch(puts=puts), timeout_s=10)

    async def snapshot(self) -> list[tuple[bytes, bytes]]:
        """Return all records in the form of a snapshot file."""
        return [(key, stored[8:]) for key, stored in (await self.leader()).state.records()]

    async def restore(self, records: list[tuple[bytes, bytes]]) -> None:
        """Replace the state with the records of a snapshot."""
        sha256 = hashlib.sha256(repr(records).encode()).digest()
        for node in self.nodes.values():
            content = node.stage_content()
            store = content.open()
            list(fill(store, records))
            store.close()
            node.prepare_content(sha256, content)
        await (await self.leader()).restore(Restoration(sha256, replace_keys=False), timeout_s=60)

    async def value(self, name: str) -> bytes | None:
        """Return a record's value on the leader."""
        record = (await self.leader()).state.get(secret_key(name))
        return None if record is None else record.value

    async def total(self) -> bytes:
        """Return the digest of all replicated records."""
        return (await self.leading()).total.now()


async def until(condition: Callable[[], object], what: str) -> None:
    """Wait for a condition, by the event loop's clock."""
    loop = asyncio.get_running_loop()
    end = loop.time() + DEADLINE_S
    while not condition():
        assert loop.time() < end, f"{what}: it did not come about"
        await asyncio.sleep(0.05)


async def follow(secondary: ReplicatingCluster, primary: ReplicatingCluster, mode: Mode = Mode.DR) -> None:
    """Make one cluster a secondary of the other, as the operators' commands do."""
    giving = (await primary.leading()).transitions
    await giving.enable_primary(mode)
    secret = await giving.invite(secondary.name, ttl_s=60, mode=mode)
    taking = await secondary.leading()
    admitted = await giving.admit(secret, b"", taking.site(), mode)
    of_primary = await primary.leading()
    standing = of_primary.state_tracker.current
    assert standing is not None
    site, upstream = of_primary.site(), standing.upstream
    timeline = timelines.own(of_primary.receiver.state)
    keys = secondary.key_adoption(primary, mode)
    await taking.transitions.follow(site, standing.epochs, admitted.id, keys, mode, upstream, timeline)


async def wait_in_sync(secondary: ReplicatingCluster, primary: ReplicatingCluster) -> None:
    """Wait until the secondary has caught up and its digests are verified against the primary's."""
    loop = asyncio.get_running_loop()
    end = loop.time() + DEADLINE_S
    while True:
        await asyncio.sleep(0.1)
        try:
            part = await secondary.leading()
            bookmark = part.receiver.bookmark
            whole = bookmark is not None and bookmark.digest and bookmark.whole and part.state_tracker.secondary
            if whole and await secondary.total() == await primary.total():
                return
        except HoldfastError:
            pass
        assert loop.time() < end, f"{secondary.name} does not become what {primary.name} is"


async def copy(secondary: ReplicatingCluster, primary: ReplicatingCluster, mode: Mode = Mode.DR) -> None:
    """Make one cluster a secondary of the other, and wait until it is in sync."""
    await follow(secondary, primary, mode)
    await wait_in_sync(secondary, primary)


def role_of(part: Replication) -> Role | None:
    """Return the cluster's replication role as a node sees it."""
    return None if part.state_tracker.current is None else part.state_tracker.current.role
