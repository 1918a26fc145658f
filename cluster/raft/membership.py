"""Cluster membership as recorded in the log (Raft thesis, chapter 4: single-server changes).

A configuration takes effect when it is appended, committed or not, and is reverted if its entry is truncated. The
journal updates the history with every change to the log, so the two cannot get out of step.
"""

import hashlib
from collections.abc import Callable, Iterable, Sequence
from typing import Annotated

import msgspec

from holdfast.cluster.raft.autopilot import AutopilotConfig
from holdfast.cluster.raft.consensus import Member

MEMBERS_MAX = 64
"""Maximum number of members in a cluster, including learners."""

MARKS_MAX = 64
"""How many of its latest memberships a node remembers, also after their entries are compacted."""


class Configuration(msgspec.Struct, frozen=True, array_like=True):
    """A cluster configuration.

    members: sorted by node id.
    promoting: the learners that become voters once they have caught up.
    lineage: the recoveries from quorum loss that this configuration descends from (`lineage.py`).
    autopilot: the autopilot configuration, or None for the default.
    """

    members: tuple[Member, ...] = ()
    promoting: tuple[str, ...] = ()
    lineage: bytes = b""
    autopilot: AutopilotConfig | None = None

    @property
    def voters(self) -> tuple[str, ...]:
        """The node ids that vote, in order."""
        return tuple(member.node_id for member in self.members if member.voter)

    @property
    def contacts(self) -> tuple[tuple[str, str], ...]:
        """Node ids and cluster addresses."""
        return tuple((member.node_id, member.cluster_address) for member in self.members)

    def member(self, node_id: str) -> Member | None:
        """Return the member with this id, or None."""
        return next((member for member in self.members if member.node_id == node_id), None)

    def with_learner(self, member: Member) -> Configuration:
        """Return a copy with the member added as a learner. A member with `voter` set is promoted later."""
        assert self.member(member.node_id) is None, "a member is added once"
        learner = msgspec.structs.replace(member, voter=False)
        promoting = (*self.promoting, member.node_id) if member.voter else self.promoting
        return msgspec.structs.replace(
            self, members=_ordered((*self.members, learner)), promoting=tuple(sorted(promoting))
        )

    def promoted(self, node_id: str) -> Configuration:
        """Return a copy in which a learner is a voter."""
        members = [
            msgspec.structs.replace(member, voter=True) if member.node_id == node_id else member
            for member in self.members
        ]
        promoting = tuple(name for name in self.promoting if name != node_id)
        return msgspec.structs.replace(self, members=_ordered(members), promoting=promoting)

    def with_vote(self, node_id: str, *, voter: bool) -> Configuration:
        """Return a copy in which a member is demoted, or is marked for promotion once it has caught up."""
        member = self.member(node_id)
        assert member is not None, "only a member has a vote"
        if member.voter and voter:
            return self
        return self.without(node_id).with_learner(msgspec.structs.replace(member, voter=voter))

    def with_api_address(self, node_id: str, api_address: str) -> Configuration:
        """Return a copy in which a member has another API address."""
        members = (
            msgspec.structs.replace(member, api_address=api_address) if member.node_id == node_id else member
            for member in self.members
        )
        return msgspec.structs.replace(self, members=tuple(members))

    def with_sole_member(self, member: Member) -> Configuration:
        """Return a copy with the addresses of `member` if it is the only member, and otherwise this configuration.

        Non-voters count, because they would follow a copy of the voter's data directory to its new address.
        """
        if [known.node_id for known in self.members] != [member.node_id]:
            return self
        moved = msgspec.structs.replace(member, voter=self.members[0].voter)
        return msgspec.structs.replace(self, members=(moved,))

    def without(self, node_id: str) -> Configuration:
        """Return a copy without the member."""
        return msgspec.structs.replace(
            self,
            members=tuple(member for member in self.members if member.node_id != node_id),
            promoting=tuple(name for name in self.promoting if name != node_id),
        )


def initial(members: Iterable[Member]) -> Configuration:
    """Return the configuration for entry 1 of every log. The order of `members` does not matter."""
    ordered = _ordered(members)
    if len({member.node_id for member in ordered}) != len(ordered):
        raise ValueError("a node id appears twice among the initial members")
    if len(ordered) > MEMBERS_MAX:
        raise ValueError(f"{len(ordered)} initial members; at most {MEMBERS_MAX} allowed")
    return Configuration(ordered)


def _ordered(members: Iterable[Member]) -> tuple[Member, ...]:
    return tuple(sorted(members, key=lambda member: member.node_id))


def encode(configuration: Configuration) -> bytes:
    """Encode the payload of a MEMBERSHIP entry."""
    return msgspec.msgpack.encode(configuration)


def decode(payload: bytes) -> Configuration:
    """Decode the payload of a MEMBERSHIP entry. Raises msgspec.DecodeError or msgspec.ValidationError."""
    return msgspec.msgpack.decode(payload, type=Configuration)


class Step(msgspec.Struct, frozen=True, array_like=True):
    """A configuration and the index of its entry; index 0 before the first."""

    index: int = 0
    configuration: Configuration = Configuration()


class Mark(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Identifies a membership entry after it is compacted."""

    index: int
    fingerprint: bytes
    sole_voter: str
    """The only voter of the configuration; empty if it has several."""
    lineage_bytes: int
    """The length of its lineage."""


Marks = Annotated[tuple[Mark, ...], msgspec.Meta(max_length=MARKS_MAX)]


def compute_mark(step: Step) -> Mark:
    """Return a step's mark. Releases compare marks, so a field that a later one adds must not change the result."""
    configuration = step.configuration
    seats = [(member.node_id, member.cluster_address, member.voter) for member in configuration.members]
    fingerprint = hashlib.blake2b(msgspec.msgpack.encode((seats, configuration.lineage)), digest_size=8).digest()
    voters = configuration.voters
    return Mark(step.index, fingerprint, voters[0] if len(voters) == 1 else "", len(configuration.lineage))


class ConfigurationHistory:
    """The membership configuration as of the last compacted log entry, and every later configuration."""

    def __init__(self, base: Step) -> None:
        self._steps = [base]
        self._earlier: tuple[Mark, ...] = ()
        """The marks of the configurations before the first step."""
        self._on_change: Callable[[], None] = lambda: None
        self._refresh()

    def on_change(self, callback: Callable[[], None]) -> None:
        """Set the callback for changes of the current configuration."""
        self._on_change = callback

    def _refresh(self) -> None:
        self.index, self.current = self._steps[-1].index, self._steps[-1].configuration
        self.voters = self.current.voters
        self.peers = tuple(member.node_id for member in self.current.members)
        self._marks: tuple[Mark, ...] | None = None

    @property
    def marks(self) -> tuple[Mark, ...]:
        """The marks of the latest configurations, in log order and without a gap."""
        if self._marks is None:
            self._marks = self.marks_until(self.index)
        return self._marks

    def marks_until(self, index: int) -> tuple[Mark, ...]:
        """Return the marks of the latest configurations up to an index that is not below the first step's."""
        steps = [step for step in self._steps if 0 < step.index <= index]
        return (*self._earlier, *map(compute_mark, steps[-MARKS_MAX:]))[-MARKS_MAX:]

    def adopt_earlier(self, marks: Sequence[Mark]) -> None:
        """Take the marks that precede the first step from a sequence, if that includes the step."""
        first = compute_mark(self._steps[0])
        if first in marks:
            self._earlier = tuple(marks[: marks.index(first)])
            self._marks = None

    @property
    def previous(self) -> Configuration:
        """The previous configuration, or the current one if there is none."""
        return self._steps[-2].configuration if len(self._steps) > 1 else self.current

    def at(self, index: int) -> Step:
        """Return the configuration that was in effect after the entry at `index`."""
        return next((step for step in reversed(self._steps) if step.index <= index), self._steps[0])

    def append(self, index: int, configuration: Configuration) -> None:
        """Record an appended MEMBERSHIP entry."""
        assert index > self.index or len(self._steps) == 1, "configurations come in log order"
        self._steps.append(Step(index, configuration))
        self._refresh()
        self._on_change()

    def truncate(self, from_index: int) -> None:
        """Revert the configurations at or after `from_index`."""
        kept = [step for step in self._steps[1:] if step.index < from_index]
        if len(kept) + 1 != len(self._steps):
            self._steps = [self._steps[0], *kept]
            self._refresh()
            self._on_change()

    def reset(self, base: Step) -> None:
        """Restart the history with a snapshot's configuration."""
        self._steps = [base]
        self._earlier = ()
        self._refresh()
        self._on_change()

    def compact(self, to_index: int) -> None:
        """Drop the history up to `to_index`. The current configuration does not change."""
        self._earlier = self.marks_until(to_index)[:-1]
        self._steps = [self.at(to_index), *(step for step in self._steps if step.index > to_index)]
        self._refresh()
