"""Raft machines that exchange greetings and messages without delay, loss or threads, in virtual time."""

from collections.abc import Callable
from itertools import permutations

from support.node.memory_store import MemoryStore
from support.virtual.raft_machine import SingleMachine, member, put

from holdfast.cluster.raft.admission import admit
from holdfast.cluster.raft.lineage import PeerDecision
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.raft import Raft
from holdfast.cluster.raft.timing import Limits, Timing

STEP_S = 0.02

Image = tuple[dict[bytes, bytes], dict[bytes, bytes]]
"""The contents of a journal and a state."""


class WiredMachines:
    """A cluster that the node "a" founds alone. A node is named by a letter."""

    def __init__(self, limits: Limits | None = None) -> None:
        self._limits = limits
        self._now_s = 1000.0
        self.nodes: dict[str, SingleMachine] = {}
        self.isolated: set[str] = set()
        self.start("a", initial="a")
        self.run(1)

    def __getitem__(self, node_id: str) -> Raft:
        return self.nodes[node_id].machine

    def start(self, node_id: str, image: Image = ({}, {}), *, initial: str = "") -> None:
        """Start a node on a copy of an image, in place of its running process."""
        self.stop(node_id)
        self.nodes[node_id] = SingleMachine(
            initial,
            node_id=node_id,
            journal_store=MemoryStore.of(dict(image[0])),
            state_store=MemoryStore.of(dict(image[1])),
            limits=self._limits,
            timing=Timing(),
            now_s=self._now_s,
            fresh=True,
            just_started=True,
        )
        self[node_id]._rng.seed(f"{node_id} {self._now_s}")

    def stop(self, node_id: str) -> None:
        self.nodes.pop(node_id, None)
        for other in self.nodes:
            self._disconnect(other, node_id)

    def take_image(self, node_id: str) -> Image:
        node = self.nodes[node_id]
        return dict(node.journal_store.scan(b"")), dict(node.home.store.scan(b""))

    def restart(self, node_id: str) -> None:
        self.start(node_id, self.take_image(node_id))

    @property
    def leader(self) -> Raft:
        """The only leader among the nodes that are not isolated."""
        (leader,) = (self[node_id] for node_id in self.nodes.keys() - self.isolated if self[node_id].ready)
        return leader

    def write(self, key: bytes, *, at: str = "") -> None:
        leader = self[at] if at else self.leader
        leader.propose(admit(put(key, b"value")), lambda _outcome: None)
        self.run(0.1)
        assert leader.machine.get(key) is not None

    def change(self, change: Callable[[Configuration], Configuration], *, at: str = "") -> None:
        (self[at] if at else self.leader).change_members(change, lambda _index: None)
        self.run(1.5)

    def join(self, node_ids: str, *, voter: bool = True) -> None:
        for node_id in node_ids:
            self.start(node_id)
            self.change(lambda members, node_id=node_id: members.with_learner(member(node_id, voter=voter)))

    def remove(self, node_ids: str) -> None:
        for node_id in node_ids:
            self.change(lambda members, node_id=node_id: members.without(node_id))
            self.stop(node_id)

    def run(self, seconds: float) -> None:
        for _ in range(round(seconds / STEP_S)):
            self._now_s += STEP_S
            for node in self.nodes.values():
                node.now_s = self._now_s
                node.machine.doTick()
            for dialler, peer in permutations(self.nodes, 2):
                self._keep_session(dialler, peer)
            self._deliver()

    def _keep_session(self, dialler: str, peer: str) -> None:
        links = self.nodes[dialler].links
        if peer not in links.dialled or {dialler, peer} & self.isolated:
            self._disconnect(dialler, peer)
        elif peer not in links.up and self._dial(dialler, peer):
            links.up.add(peer)
            self.nodes[dialler].transport.connected(peer)

    def _dial(self, dialler: str, peer: str) -> bool:
        greeting = self[peer].greeting()
        self[peer].greeted(dialler, self[dialler].greeting())
        self[dialler].greeted(peer, greeting)
        is_admitted = dialler in self.nodes[peer].links.dialled or self[peer].has_no_leader
        verdict = self[dialler].judge(peer, self[peer].opening())
        return is_admitted and verdict in (PeerDecision.SPEAK, PeerDecision.FOUNDED)

    def _disconnect(self, dialler: str, peer: str) -> None:
        node = self.nodes[dialler]
        if peer in node.links.up:
            node.links.up.remove(peer)
            node.transport.disconnected(peer)

    def _deliver(self) -> None:
        for sender, node in self.nodes.items():
            sent, node.links.sent = node.links.sent, []
            for receiver, message in sent:
                if receiver in node.links.up:
                    self.nodes[receiver].receive(sender, message, node.machine.log.history)
                    self[receiver].doTick()
