"""The invariants of every scenario, checked against the disks at every step.

They are the safety properties in figure 3 of the Raft paper, and three that the paper assumes: votes and
acknowledgements are durable before they are sent, an entry is durable on a majority before it is applied, and a read
sees all previously acknowledged writes.
"""

import itertools
from collections.abc import Iterable, Mapping

from support.node.memory_store import MemoryStore

from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.cluster.raft.entries import Entry, Kind, split_batches
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.messages import AppendReply, Message, VoteReply
from holdfast.cluster.raft.quorum import is_majority
from holdfast.cluster.raft.raft import Raft


class Violation(AssertionError):
    """An invariant was violated."""


def durable(store: MemoryStore) -> Journal:
    """Return the log that would survive a power loss now."""
    return Journal(MemoryStore.of(store.durable), initial=None)


class Promises:
    """The invariant checker of one scenario.

    disks: the log store of each node, up or down.
    broken: whether the script deliberately created conflicting logs.
    """

    def __init__(self, disks: Mapping[str, MemoryStore]) -> None:
        self._disks = disks
        self.broken = False
        self.leaders: dict[int, str] = {}
        self.applied: dict[int, tuple[Entry, list[Outcome]]] = {}
        self._effects: dict[bytes, int] = {}
        self._votes: dict[tuple[str, int], str] = {}
        self._states: dict[int, bytes] = {}

    def leads(self, node_id: str, machine: Raft) -> None:
        """Election safety and leader completeness."""
        known = self.leaders.setdefault(machine.term, node_id)
        if known != node_id:
            raise Violation(f"election safety: {known} and {node_id} both lead in term {machine.term}")
        for index, (entry, _) in self.applied.items():
            mine = machine.log.at(index)
            if index > machine.log.base.index and (mine is None or mine.digest != entry.digest):
                raise Violation(f"leader completeness: {node_id} leads without committed entry {index}")
        if durable(self._disks[node_id]).getCurrentTerm() < machine.term:
            raise Violation(f"{node_id} leads in a term that its disk does not know")

    def sends(self, node_id: str, to: str, message: Message) -> None:
        """Check that votes and acknowledgements are durable before they are sent."""
        if isinstance(message, VoteReply) and message.granted:
            disk = durable(self._disks[node_id])
            kept = disk.getCurrentTerm(), disk.getVotedForNodeId()
            if kept != (message.term, to) and kept[0] <= message.term:
                raise Violation(f"{node_id} sends a vote for {to} in term {message.term} that its disk does not hold")
            if self._votes.setdefault((node_id, message.term), to) != to:
                raise Violation(f"{node_id} votes for two candidates in term {message.term}")
        if isinstance(message, AppendReply) and message.accepted:
            last = durable(self._disks[node_id]).last_index
            if last < message.index:
                raise Violation(f"{node_id} acknowledges entry {message.index}; its disk ends at {last}")

    def moves(self, node_id: str, *, before: tuple[int, int], after: tuple[int, int]) -> None:
        """Check that term and commit index never decrease between restarts. before, after: pairs of both."""
        if after[0] < before[0] or after[1] < before[1]:
            raise Violation(f"{node_id} goes back in term or commit index, from {before} to {after}")

    def stands(self, node_id: str, index: int, digest: bytes) -> None:
        """Check that equal log positions have equal states, however the entries were batched."""
        if self._states.setdefault(index, digest) != digest:
            raise Violation(f"the state of {node_id} at {index} differs from another node's")

    def applies(self, node_id: str, voters: tuple[str, ...], entry: Entry, outcomes: list[Outcome]) -> None:
        """Check state machine safety, durability on a majority, and that no request is applied twice."""
        known = self.applied.get(entry.index)
        if known is None:
            self.applied[entry.index] = (entry, outcomes)
            self._check_majority(node_id, voters, entry)
            self._check_once(entry, outcomes)
        elif known != (entry, outcomes):
            raise Violation(f"state machine safety: {node_id} applies another entry {entry.index}, or differently")

    def _check_majority(self, node_id: str, voters: tuple[str, ...], entry: Entry) -> None:
        holders = 0
        for voter in voters:
            disk = durable(self._disks[voter])
            at = disk.at(entry.index)
            holders += entry.index < disk.base.index or (at is not None and at.digest == entry.digest)
        if not is_majority(holders, len(voters)):
            raise Violation(f"{node_id} applies entry {entry.index}, which {holders} of {len(voters)} voters hold")

    def _check_once(self, entry: Entry, outcomes: list[Outcome]) -> None:
        if entry.kind is not Kind.BATCHES:
            return
        for batch, outcome in zip(split_batches(entry.payload), outcomes, strict=True):
            if batch.request is not None and isinstance(outcome, Applied):
                before = self._effects.setdefault(batch.request.key, entry.index)
                if before != entry.index:
                    raise Violation(f"request {batch.request.key!r} took effect at {before} and at {entry.index}")

    def logs_match(self, machines: Iterable[Raft]) -> None:
        """Log matching: where index and term agree, the digest says that everything before agrees."""
        for one, other in itertools.combinations(() if self.broken else machines, 2):
            mine, theirs = one.log, other.log
            for index in range(max(mine.base.index, theirs.base.index), min(mine.last_index, theirs.last_index) + 1):
                a, b = mine.at(index), theirs.at(index)
                if a is not None and b is not None and a.term == b.term and a.digest != b.digest:
                    raise Violation(f"log matching: {one.node_id} and {other.node_id} differ at {index}")
