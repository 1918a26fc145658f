"""RaftNodes in one event loop, connected by links that deliver in the next loop iteration."""

import asyncio
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from typing import Any

from support.node.memory_home import MemoryHome
from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import members

from holdfast.cluster.peer.links import OnMessage, OnSession
from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.raft.timing import Limits, Timing
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Fatal, OutcomeUnknown, Unavailable
from holdfast.storage.batch import Batch

DEADLINE_S = 30.0


class LoopLinks:
    """One node's end of the links."""

    def __init__(self, network: LoopNetwork, node_id: str) -> None:
        self.network = network
        self.node_id = node_id
        self.wanted: set[str] = set()
        self.sessions: set[str] = set()

    def bind(self, *, on_message: OnMessage, on_connected: OnSession, on_disconnected: OnSession) -> None:
        self.on_message, self.on_connected, self.on_disconnected = on_message, on_connected, on_disconnected
        self.network.ends[self.node_id] = self
        self.network.settle()

    def set_peers(self, peers: Mapping[str, str], guests: Collection[str] = ()) -> None:
        self.wanted = set(peers)
        self.network.settle()

    def send(self, node_id: str, payload: bytes) -> bool:
        if node_id not in self.sessions:
            return False
        asyncio.get_running_loop().call_soon(self.network.deliver, self.node_id, node_id, payload)
        return True


class LoopNetwork:
    """The connectivity between the nodes."""

    def __init__(self) -> None:
        self.ends: dict[str, LoopLinks] = {}
        self.cut: set[str] = set()
        self._settling = False

    def deliver(self, sender: str, receiver: str, payload: bytes) -> None:
        end = self.ends.get(receiver)
        if end is not None and sender in self.ends and receiver in self.ends[sender].sessions:
            end.on_message(sender, payload)

    def settle(self) -> None:
        """Open and close sessions to match the peer lists and partitions, in the next loop iteration."""
        if not self._settling:
            self._settling = True
            asyncio.get_running_loop().call_soon(self._settle)

    def _settle(self) -> None:
        self._settling = False
        for a in sorted(self.ends):
            for b in sorted(self.ends):
                if a != b:
                    self._settle_session(self.ends[a], b)

    def _settle_session(self, dialler: LoopLinks, peer: str) -> None:
        """A session is one-way. Its receiver must know the sender or not belong to a cluster yet."""
        receiver = self.ends[peer]
        welcome = dialler.node_id in receiver.wanted or not receiver.wanted
        wanted = peer in dialler.wanted and welcome and not {peer, dialler.node_id} & self.cut
        if wanted and peer not in dialler.sessions:
            dialler.sessions.add(peer)
            dialler.on_connected(peer)
        elif not wanted and peer in dialler.sessions:
            dialler.sessions.discard(peer)
            dialler.on_disconnected(peer)

    def isolate(self, *node_ids: str) -> None:
        """Isolate these nodes from all others. Without arguments, heal the partition."""
        self.cut = set(node_ids)
        self.settle()

    def gone(self, node_id: str) -> None:
        """The node's process ended."""
        self.ends.pop(node_id, None)
        for _, other in sorted(self.ends.items()):
            if node_id in other.sessions:
                other.sessions.discard(node_id)
                other.on_disconnected(node_id)


class LoopCluster:
    """A cluster whose nodes are named by letters."""

    def __init__(self, initial: str, *, limits: Limits | None = None, timing: Timing | None = None) -> None:
        self.initial = members(initial)
        self.limits = limits
        self.timing = timing
        self.network = LoopNetwork()
        self.stores: dict[str, tuple[MemoryStore, MemoryHome]] = {}
        self.nodes: dict[str, RaftNode] = {}
        self.fatal: dict[str, Fatal] = {}

    async def start(
        self, node_id: str, *, initial: tuple[Member, ...] | None = None, member: Member | None = None
    ) -> RaftNode:
        """Start a node, on the stores it had before if it ran before."""
        journal_store, state = self.stores.setdefault(node_id, (MemoryStore(), MemoryHome()))
        node = RaftNode(
            member=member or members(node_id)[0],
            initial_members=self.initial if initial is None else initial,
            journal_store=journal_store,
            state=state,
            links=LoopLinks(self.network, node_id),
            runtime=self.runtime(node_id),
            limits=self.limits,
            timing=self.timing,
        )
        node.set_eligible(eligible=True)
        self.nodes[node_id] = node
        await node.start()
        return node

    def runtime(self, node_id: str) -> Runtime:
        """Return a node's Runtime."""
        return Runtime(
            monotonic=asyncio.get_running_loop().time,
            rng=random.Random(node_id),
            on_fatal=lambda error: self.fatal.__setitem__(node_id, error),
        )

    async def start_all(self) -> None:
        for member in self.initial:
            await self.start(member.node_id)

    async def kill(self, node_id: str) -> None:
        """Stop a node with a simulated power loss."""
        node = self.nodes.pop(node_id)
        self.network.gone(node_id)
        await node.stop()
        journal_store, state = self.stores[node_id]
        self.stores[node_id] = (journal_store.crash(), state.crash())

    async def stop(self) -> None:
        for node in self.nodes.values():
            await node.stop()

    async def leader(self) -> RaftNode:
        """The ready leader whom a majority follows."""
        found: list[RaftNode] = []

        def one_leads() -> bool:
            statuses = [(node, node.status()) for node in self.nodes.values()]
            found[:] = [node for node, status in statuses if status.ready]
            return len(found) == 1

        await until(one_leads)
        return found[0]

    async def leader_that_reached(self, *names: str) -> RaftNode:
        """Return the leader once these nodes, or all others, could take over.

        Until then, leadership transfers and member removals are rejected.
        """
        leader = await self.leader()
        wanted = set(names) or {name for name, node in self.nodes.items() if node is not leader}

        def reached() -> bool:
            leadership = leader._running().leadership
            if leadership is None or not wanted <= set(leadership.successors()):
                return False
            return all(leadership.autopilot.healthy(name) for name in wanted)

        await until(reached)
        return leader

    async def write(self, batch: Batch) -> None:
        """Write like a client, retrying if a busy machine causes a leader change."""

        async def written() -> bool:
            await (await self.leader()).propose(batch, timeout_s=DEADLINE_S)
            return True

        await until_async(written)

    async def everywhere(self, key: bytes, value: bytes) -> None:
        """Wait until every running node's own state holds the record."""
        for node in self.nodes.values():
            await until_async(lambda node=node: _holds(node, key, value))  # type: ignore[misc]


async def _holds(node: RaftNode, key: bytes, value: bytes) -> bool:
    record = await node.get(key)
    return record is not None and record.value == value


async def until(condition: Callable[[], bool]) -> None:
    """Wait for a condition, with a deadline that only a failure reaches."""
    clock = asyncio.get_running_loop().time
    end = clock() + DEADLINE_S
    while not condition():
        assert clock() < end, "the condition did not come about"
        await asyncio.sleep(0.005)


async def until_async(condition: Callable[[], Awaitable[bool]]) -> None:
    """As `until`, for a condition that is awaited. Unavailable and OutcomeUnknown count as "not yet"."""
    clock = asyncio.get_running_loop().time
    end = clock() + DEADLINE_S
    while True:
        try:
            if await condition():
                return
        except Unavailable, OutcomeUnknown:
            pass
        assert clock() < end, "the condition did not come about"
        await asyncio.sleep(0.005)


@asynccontextmanager
async def running(initial: str = "abc", **options: Any) -> AsyncIterator[LoopCluster]:
    """Run a new cluster until the block ends."""
    cluster = LoopCluster(initial, **options)
    await cluster.start_all()
    try:
        yield cluster
    finally:
        await cluster.stop()


@asynccontextmanager
async def healthy(initial: str = "abc", **options: Any) -> AsyncIterator[LoopCluster]:
    """Run a new cluster, and fail if any node has a fatal error."""
    async with running(initial, **options) as cluster:
        yield cluster
        assert not cluster.fatal
