"""Raft messages: tagged msgpack structs, never pickle. The session identifies the sender.

Every message carries the sender's term. Decoding checks types, ranges, sizes and the sequence of entries. An invalid
message raises `MalformedMessage`, and the links then close the session.

A message is encoded as an array, so the order of its fields is part of the wire format.
"""

from typing import Annotated

import msgspec

from holdfast.cluster.raft.divergence import StateMark
from holdfast.cluster.raft.entries import Count, Digest, Entry, Position
from holdfast.cluster.raft.history import History
from holdfast.cluster.raft.membership import MEMBERS_MAX, Step
from holdfast.cluster.raft.membership_report import MembershipReport
from holdfast.storage.decoding import MALFORMED

MESSAGE_BYTES_MAX = 8 * 1024 * 1024
"""The largest message, in bytes."""

ENTRIES_MAX = 4096
"""The most entries in one message."""

Name = Annotated[str, msgspec.Meta(max_length=512)]

Names = Annotated[tuple[Name, ...], msgspec.Meta(max_length=MEMBERS_MAX)]

Contacts = Annotated[tuple[tuple[Name, Name], ...], msgspec.Meta(max_length=MEMBERS_MAX)]
"""Node ids and cluster addresses."""


SNAPSHOT_FILES_MAX = 65_536
"""The most files in a snapshot."""

SNAPSHOT_CHUNK_BYTES_MAX = 1024 * 1024
"""The largest chunk of a snapshot, in bytes."""

FileName = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$")]
Sha256 = Annotated[bytes, msgspec.Meta(max_length=32)]
SnapshotId = Annotated[bytes, msgspec.Meta(min_length=16, max_length=16)]


class MalformedMessage(ValueError):
    """The bytes are not a valid Raft message. The session that delivered them must be closed."""


class PreVote(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=1, gc=False):
    """A pre-vote request for `term`, the sender's term plus one. It changes no state (Raft thesis 9.6).

    A node that cannot vote sends term 0, only to learn the current term and members.

    address: where to send the response if the receiver's log does not list the candidate.
    founding: as far as the candidate's disk knows, nothing has been committed yet.
    """

    term: Count
    last_index: Count
    last_term: Count
    address: Name = ""
    founding: bool = False


class PreVoteReply(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=2):
    """The response to a PreVote.

    term: the sender's term.
    asked_term: the term in the request.
    contacts: in a rejection, the members that the sender knows, since the requester may not know the leader.
    founded: the sender knows that an entry has been committed.
    """

    term: Count
    asked_term: Count
    granted: bool
    contacts: Contacts = ()
    founded: bool = False


class Vote(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=3, gc=False):
    """Raft's RequestVote message, with the fields of a pre-vote request (PreVote).

    transfer: the leader requested this election, so voters do not reject it for having a current leader.
    """

    term: Count
    last_index: Count
    last_term: Count
    transfer: bool
    address: Name = ""
    founding: bool = False


class VoteReply(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=4, gc=False):
    """The response to a Vote, sent once the vote is durable."""

    term: Count
    granted: bool


class Append(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=5):
    """AppendEntries, also used as the heartbeat.

    prev_*: the position before the entries; the digest proves that both logs are identical up to there.
    commit: the leader's commit index.
    round: increases with every round. The response echoes it, which confirms contact and leadership as of that round.
    trim: the highest index that is durable on every member.
    quorum_age_ms: the time since the leader's last confirmed contact with a quorum.
    sample, agreed: the leader's state digest at an applied index, and the latest digest on which a majority agrees.
    contacts: while the leader is probing, the members and their cluster addresses, so that a node whose log does not
        list the leader yet can respond.
    acknowledged_before_loss: if not 0, the follower lost entries that it acknowledged up to this index, and must not
        vote until it has them again.
    far: the members that are far from the leader.
    slow_sync_ms: how long the leader's syncs take if its disk is slow, otherwise 0.
    memberships: while the leader is probing, those in its log.
    """

    term: Count
    prev_index: Count
    prev_term: Count
    prev_digest: Digest
    commit: Count
    round: Count
    trim: Count
    quorum_age_ms: Count
    entries: Annotated[tuple[Entry, ...], msgspec.Meta(max_length=ENTRIES_MAX)] = ()
    contacts: Contacts = ()
    sample: StateMark = StateMark()
    agreed: StateMark = StateMark()
    acknowledged_before_loss: Count = 0
    far: Names = ()
    slow_sync_ms: Count = 0
    memberships: MembershipReport | None = None


class SuccessorReport(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """What a leader with a slow disk needs to choose a successor.

    sync_ms: how long the sender's syncs take.
    connected: the voters to which the sender has a session.
    """

    sync_ms: Count
    connected: Names


class FitnessReport(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """Why the sender should not lead, as sums of `Impairment` values.

    recent: also those that ended too recently for an automatic transfer to the sender.
    """

    current: Count = 0
    recent: Count = 0


class AppendReply(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=6, gc=False):
    """The response to an Append, sent once everything that it acknowledges is durable.

    accepted: the log matches the leader's up to `index`. Otherwise `rejected` is the index that did not match, and
        `index` is the next index that the leader should try.
    state: the sender's state digest at a sampled index.
    votes_held_ms: how long the sender withholds its vote after receiving the Append, and after a restart.
    owes: the `acknowledged_before_loss` index that the sender has recorded, while it does not vote for that reason.
    low_on_disk: the sender's free disk space is below its reserve.
    report: sent only to a leader whose disk is slow, by a node that has no worse impairment.
    eligible: the sender can serve requests.
    """

    term: Count
    accepted: bool
    index: Count
    rejected: Count
    round: Count
    eligible: bool
    state: StateMark = StateMark()
    votes_held_ms: Count = 0
    owes: Count = 0
    low_on_disk: bool = False
    report: SuccessorReport | None = None
    fitness: FitnessReport = FitnessReport()


class Commit(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=7, gc=False):
    """The entry at (`index`, `index_term`) is committed. There is no response."""

    term: Count
    index: Count
    index_term: Count


class TimeoutNow(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=8, gc=False):
    """The leader tells the receiver to start an election immediately (Raft thesis 3.10)."""

    term: Count


class ReadIndex(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=9, gc=False):
    """A follower's request for the index that it must apply before reading (Raft thesis 6.4), shared by many reads.

    question: the request id.
    round: the leader must confirm with a quorum even under a lease, so that the response proves quorum contact.
    is_challenge: any member is asked for a `LogReport` instead.
    """

    term: Count
    question: Count
    round: bool = False
    is_challenge: bool = False


class LogReport(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """The end of a member's log, durable or not, and the voters at that position."""

    last_term: Count
    last_index: Count
    voters: Annotated[tuple[Name, ...], msgspec.Meta(min_length=1, max_length=MEMBERS_MAX)]

    @property
    def position(self) -> tuple[int, int]:
        """Orders logs as elections do."""
        return self.last_term, self.last_index


class Recovery(msgspec.Struct, frozen=True, kw_only=True, array_like=True, gc=False):
    """A lineage, and a lower bound of the time since its last recovery from quorum loss."""

    lineage: bytes
    age_ms: Count


class ReadIndexReply(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=10, gc=False):
    """The response to a ReadIndex. `index` is None if the sender is not the leader.

    report: the response to a challenge, which never has an index.
    recovery: with a report, the recovery that has abandoned the sender, if any.
    """

    term: Count
    question: Count
    index: Count | None
    report: LogReport | None = None
    recovery: Recovery | None = None


class SnapshotOffer(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=20):
    """The leader offers a snapshot to a member that needs compacted entries.

    The offer is repeated with the next `attempt` whenever the transfer stalls; the response says where to resume.

    at, members, state_digest: the state's position, and the configuration and state digest at that position.
    files: names and sizes; the snapshot is the concatenation of their contents.
    """

    term: Count
    id: SnapshotId
    attempt: Count
    at: Position
    members: Step
    files: Annotated[tuple[tuple[FileName, Count], ...], msgspec.Meta(max_length=SNAPSHOT_FILES_MAX)]
    state_digest: Digest


class SnapshotChunk(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=21, gc=False):
    """A chunk of a snapshot.

    check: CRC-32 of the offset and the data.
    digest: in the last chunk, the SHA-256 over the names, sizes and contents of all files; otherwise empty.
    """

    term: Count
    id: SnapshotId
    offset: Count
    data: Annotated[bytes, msgspec.Meta(max_length=SNAPSHOT_CHUNK_BYTES_MAX)]
    check: Count
    digest: Sha256 = b""


class SnapshotProgress(msgspec.Struct, frozen=True, kw_only=True, array_like=True, tag=22, gc=False):
    """How many bytes of the snapshot the member has. `attempt` identifies the latest offer that it has seen."""

    term: Count
    id: SnapshotId
    attempt: Count
    have: Count


class Greeting(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """The first frame from each end of a session. It arrives even if the session is then rejected."""

    history: History
    recovery: Recovery
    memberships: MembershipReport
    is_log_complete: bool
    keeps_data: bool
    """Whether the sender is outdated, and waits for an operator."""


Message = (
    PreVote
    | PreVoteReply
    | Vote
    | VoteReply
    | Append
    | AppendReply
    | Commit
    | TimeoutNow
    | ReadIndex
    | ReadIndexReply
    | SnapshotOffer
    | SnapshotChunk
    | SnapshotProgress
)

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(Message)


def encode(message: Message | Greeting) -> bytes:
    """Encode a message for the wire."""
    return _ENCODER.encode(message)


def decode(payload: bytes) -> Message:
    """Decode a received message. Raises MalformedMessage."""
    if len(payload) > MESSAGE_BYTES_MAX:
        raise MalformedMessage(f"a message of {len(payload)} bytes; at most {MESSAGE_BYTES_MAX} allowed")
    try:
        message: Message = _DECODER.decode(payload)
    except MALFORMED as error:
        raise MalformedMessage("the payload is not a valid Raft message") from error
    if isinstance(message, Append):
        _check_entries(message)
    return message


def decode_greeting(payload: bytes) -> Greeting:
    """Decode a received greeting. Raises MalformedMessage."""
    try:
        return msgspec.msgpack.decode(payload, type=Greeting)
    except MALFORMED as error:
        raise MalformedMessage("the payload is not a valid greeting") from error


def _check_entries(message: Append) -> None:
    index, term = message.prev_index, message.prev_term
    for entry in message.entries:
        index += 1
        if entry.index != index or not term <= entry.term <= message.term:
            raise MalformedMessage("the entries of an AppendEntries message are not consecutive")
        term = entry.term
