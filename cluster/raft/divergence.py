"""Divergence detection: replicas compare state digests, and a replica that differs from the majority stops.

The leader periodically takes a *sample*: its state digest at its applied index. Heartbeats carry the sample, and each
member reports its own digest at that index once it has applied that far. The digest of a majority of the voters, leader
included, is *agreed*, and heartbeats carry it too. Any node, including the leader, stops if its digest at an agreed
index differs. A leader with a corrupt state finds no majority for it, so it cannot stop other nodes.

If digests differ and there is no majority (the third voter is unreachable), nothing is decided here. Both nodes
immediately scrub their records (`scrub.py`), which shows whose disk or memory is at fault.

Stopping both would let the faulty one stop the cluster. Both log `state_differs`. If the cause was an entry applied
differently, scrubbing finds nothing. The difference then remains until a third voter returns, and an operator must
decide which state is correct.

Learners are compared, but do not count towards the majority. A member that lags by more than eight samples is compared
once it has caught up. A restarted node knows only the digest at its own position, and is compared from the next sample
on.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field

import msgspec

from holdfast.cluster.raft.entries import ORIGIN_DIGEST, Count, Digest
from holdfast.proto.errors import Diverged

SAMPLES_KEPT = 8
"""How many of its recent state digests the leader retains, to compare them with the reports of lagging members."""


class StateMark(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The state digest after the entry at `index`. Index 0 means that there is no digest."""

    index: Count = 0
    digest: Digest = ORIGIN_DIGEST


@dataclass
class _Sample:
    """The state digests that the replicas computed at one log index, by node id."""

    index: int
    digests: dict[str, bytes] = field(default_factory=dict)

    def majority(self, voters: Sequence[str]) -> bytes | None:
        """Return the digest that a majority of the voters reported, if any."""
        known = [self.digests[voter] for voter in voters if voter in self.digests]
        needed = len(voters) // 2 + 1
        return next((digest for digest in set(known) if known.count(digest) >= needed), None)


class Comparison:
    """The leader's side of the check that all replicas have the same state digest. One instance per term."""

    def __init__(self, self_id: str) -> None:
        self._self_id = self_id
        self._samples: dict[int, _Sample] = {}
        self.sample = StateMark()
        """The latest state digest that the leader computed for comparison with the other replicas, with its log index.
        """
        self.agreed = StateMark()
        """The latest state digest on which a majority of the voters agrees, with its log index."""

    def take(self, mark: StateMark, voters: Sequence[str]) -> None:
        """Record the leader's state digest for comparison with the replicas. Raise Diverged if a majority disagrees."""
        if mark.index > self.sample.index:
            self.sample = mark
            self._samples[mark.index] = _Sample(mark.index, {self._self_id: mark.digest})
            if len(self._samples) > SAMPLES_KEPT:
                del self._samples[min(self._samples)]
        self._judge(voters)

    def reported(self, node_id: str, mark: StateMark, voters: Sequence[str]) -> bool:
        """Record a member's digest, and return whether it differs from the leader's.

        Raise Diverged if a majority disagrees with the leader.
        """
        sample = self._samples.get(mark.index)
        if sample is None:
            return False
        if sample.digests.get(node_id) != mark.digest:
            sample.digests[node_id] = mark.digest
            self._judge(voters)
        return mark.digest != sample.digests[self._self_id]

    def _judge(self, voters: Sequence[str]) -> None:
        for sample in self._samples.values():
            digest = sample.majority(voters)
            if digest is not None:
                check(StateMark(sample.index, digest), sample.digests[self._self_id])
                if sample.index > self.agreed.index:
                    self.agreed = StateMark(sample.index, digest)

    def differing(self, members: Sequence[str]) -> list[str]:
        """Return the members whose last report differs from the leader's state."""
        last: dict[str, bool] = {}
        for sample in self._samples.values():
            for name, digest in sample.digests.items():
                last[name] = digest != sample.digests[self._self_id]
        return [member for member in members if last.get(member)]


class FollowerComparison:
    """A follower's side of the check that all replicas have the same state digest."""

    def __init__(self) -> None:
        self._wanted: deque[int] = deque(maxlen=SAMPLES_KEPT)
        self._agreed = StateMark()
        self.compared_index = 0
        """The latest index at which this node's state matched a majority's."""

    def received(self, sample: StateMark, agreed: StateMark) -> None:
        """Record the two state digests in a heartbeat: the leader's latest, and the latest that a
        majority agrees on.
        """
        if sample.index and sample.index not in self._wanted:
            self._wanted.append(sample.index)
        if agreed.index > self._agreed.index:
            self._agreed = agreed

    def due(self, applied: int) -> int:
        """Return the latest log index at which the leader sampled its state and this node can report its own, or 0."""
        return max(filter(applied.__ge__, self._wanted), default=0)

    def compare(self, own: StateMark) -> None:
        """Raise Diverged if the local state digest differs from the majority's digest at the same log index."""
        if own.index == self._agreed.index:
            check(self._agreed, own.digest)
            self.compared_index = max(self.compared_index, own.index)

    @property
    def agreed_index(self) -> int:
        """The log index of the latest state digest on which a majority agrees, at which this node compares its own."""
        return self._agreed.index


REBUILD_ADVICE = (
    "keep the data directory, which may be the only copy. If the other nodes serve all data, move it aside and"
    " rebuild this node from its peers: docs/operations/damaged-node.md"
)
"""Advice for the operator of a node whose log or state cannot be used."""

REPLACE_NODE_ADVICE = (
    "Leave this node down and check its disk and memory. Then remove it with `holdfast operator raft"
    " remove-peer`, move its data directory aside, and join the machine under a new node id. Keep that directory"
    " until the other nodes are known to have all data"
)
"""Advice for the operator of a replica with corrupt records."""


def check(agreed: StateMark, own: bytes) -> None:
    """Raise Diverged if the local state digest differs from the one that a majority of the voters agrees on."""
    if own != agreed.digest:
        raise Diverged(
            f"this node's state at index {agreed.index} differs from that of a majority of the voters: its"
            " records were altered or applied differently. The other nodes keep running. " + REPLACE_NODE_ADVICE
        )
