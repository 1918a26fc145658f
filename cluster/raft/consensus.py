"""The interface between the code that holds keys and the consensus module, which holds none.

It is narrow and asynchronous and carries only bytes. All code above consensus uses this protocol, so the consensus
module could run in a separate process and its Raft library could be replaced.
"""

import enum
import math
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Protocol

import msgspec

from holdfast.cluster.raft.fitness import Impairment
from holdfast.storage.batch import Batch, Record

LARGE_RECORD_BYTES = 64 * 1024
"""The size from which a record counts as large. Serving 100 of them blocks the event loop for tens of milliseconds."""


class Role(enum.Enum):
    """A node's role in its current term."""

    FOLLOWER = "follower"
    CANDIDATE = "candidate"
    LEADER = "leader"


class Outdated(enum.Enum):
    """Whether a member has shown this node a newer membership, and what follows from it. The values are stored."""

    NO = "no"
    CATCHING_UP = "catching_up"
    UNVERIFIED = "unverified"
    """The node was the sole voter, so it may have committed entries of its own. A leader's log will tell."""
    HAS_OWN_WRITES = "has_own_writes"
    UNVERIFIABLE = "unverifiable"
    """The leader has compacted the entries that would tell."""


class Applied(msgspec.Struct, frozen=True):
    """The batch was committed and applied at `revision`: its log index, plus the revision offset of a cluster whose
    records were replicated from another cluster.
    """

    revision: int


class Conflicted(msgspec.Struct, frozen=True):
    """A precondition failed and nothing changed. `key` is the key or prefix of the first that failed."""

    key: bytes


class Duplicate(msgspec.Struct, frozen=True):
    """The request id was already applied and nothing changed. `response` is the recorded response."""

    response: bytes


Outcome = Applied | Conflicted | Duplicate


class Member(msgspec.Struct, frozen=True, kw_only=True):
    """A member of the cluster. `node_id` is the common name of its certificate; addresses are host:port."""

    node_id: str
    cluster_address: str
    api_address: str
    voter: bool = True


class PeerProgress(msgspec.Struct, frozen=True, kw_only=True):
    """A member's replication progress. A follower knows only its own progress.

    eligible: the member can serve requests.
    impairments: why it should not lead, the worst first.
    """

    member: Member
    leader: bool
    match_index: int
    connected: bool
    last_contact_ms: int
    eligible: bool
    impairments: tuple[Impairment, ...] = ()


class Contact(NamedTuple):
    """How long ago, in seconds, a node last had contact with its cluster; its uptime if it had none."""

    leader_age_s: float
    """Since a leader confirmed contact with a quorum. It limits stale reads."""
    majority_age_s: float
    """Since that, or since a challenge that a majority of the voters answered. It only keeps the node unsealed."""
    alone: bool
    """Whether this node is the only voter."""
    is_answered: bool
    """Whether a majority of the voters has answered a challenge that was sent after the latest `confirm_contact`."""
    is_current: bool
    """Whether this node has applied a commit index that a leader confirmed after that call."""
    has_met_members: bool = True
    """Whether every member has answered since that call, or has had the time to show that it was recovered."""
    has_peers: bool = False
    """Whether there are other members, voting or not."""
    recovery_age_s: float = math.inf
    """At least how long ago the cluster was recovered from quorum loss without this node, if it knows of that."""
    is_in_doubt: bool = False
    """Whether a member has not answered since the latest `doubt_members`, and no client has written since."""


class ConsensusStatus(msgspec.Struct, frozen=True, kw_only=True):
    """The status of the consensus module. `leader_id` is empty when no leader is known.

    ready: the node is the leader and has applied its term's no-op, so its state holds every committed write and it may
        evaluate requests.
    quorum_contact_age_s: seconds since a leader last confirmed this node's contact with a quorum.
    majority_responds: a majority answers the challenges that this node sends while it has no such contact.
    cluster_time_ms: the total time for which the cluster has had a leader; independent of wall clocks.
    membership_index: the log index of the current configuration; 0 for the initial one.
    digest, state_digest: hexadecimal digests of the log and the state at `applied_index`; equal on all replicas.
    restored_index: the revision of the last restore, or 0. Older records report this revision.
    revision: the revision at `applied_index`.
    state_compared_index: the latest index at which the state matched a majority's.
    state_scrubbed_index: the index of the state that the last complete scrub verified.
    state_differing: the members whose state differed from this leader's.
    history_id: the committed ID of this founding of the cluster, in hexadecimal; empty if there is none yet.
    foreign_peers: the peers that this node rejects because they have another history.
    outdated, outdated_by: whether this node is outdated, and the peer that has shown it a newer membership.
    outdated_peers: the members that this node ignores because their log lacks its committed membership.
    recovered_apart: the peers that a recovery from quorum loss has separated from this node.
    is_abandoned: see `Consensus.set_abandoned`.
    sync_s, slow_disk: how long a sync of this node's log takes, and whether that counts as slow.
    is_quorum_far: whether this node leads, and its nearest majority responds to heartbeats slowly.
    """

    node_id: str
    role: Role
    term: int
    leader_id: str
    ready: bool
    last_index: int
    commit_index: int
    applied_index: int
    digest: str
    quorum_contact_age_s: float
    cluster_time_ms: int
    peers: tuple[PeerProgress, ...]
    membership_index: int = 0
    restored_index: int = 0
    revision: int = 0
    state_digest: str = ""
    state_compared_index: int = 0
    state_scrubbed_index: int = 0
    state_differing: tuple[str, ...] = ()
    history_id: str = ""
    foreign_peers: tuple[str, ...] = ()
    outdated: Outdated = Outdated.NO
    outdated_by: str = ""
    outdated_peers: tuple[str, ...] = ()
    recovered_apart: tuple[str, ...] = ()
    is_abandoned: bool = False
    sync_s: float = 0.0
    slow_disk: bool = False
    majority_responds: bool = False
    is_quorum_far: bool = False


SCAN_BYTES_MAX = 1024 * 1024
"""A page of a scan ends after this many bytes of values."""

Listener = Callable[[int, Sequence[bytes]], None]
"""Called after an apply with the highest revision applied and the keys that changed. Must not block."""


class Transition(msgspec.Struct, frozen=True, gc=False):
    """One committed write of a record. before, after: its revision (8 bytes) and value; None if it does not exist."""

    key: bytes
    before: bytes | None
    after: bytes | None

    def values(self) -> list[bytes | None]:
        """Return the encrypted values before and after."""
        return [None if stored is None else stored[8:] for stored in (self.before, self.after)]


TransitionListener = Callable[[Sequence[Transition]], None]
"""Called after the `Listener`s with each write of an apply, in commit order. Must not block."""

RoleListener = Callable[["ConsensusStatus"], None]
"""Called when role, leader, readiness or `outdated` changed. Must not block."""


class Consensus(Protocol):
    """A replicated state machine over opaque batches. All methods are called from the event-loop thread."""

    async def propose(
        self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
    ) -> Outcome:
        """Commit a batch, and return once it is durable on a quorum and applied locally.

        stable_at: the result of `stable_position` for records that the batch depends on without a precondition. The
            batch conflicts if anything was proposed or applied since.
        may_wait: nothing else waits for this batch, so it may be delayed by `Timing.gather_s` to share a log entry.

        Raises NotLeader (nothing was appended), Overloaded (the queue is full, or the batch was still queued after
        `timeout_s`; nothing was appended), InvalidArgument (over MAX_BATCH_BYTES) or OutcomeUnknown (leadership was
        lost or `timeout_s` passed after the append).
        """
        ...

    def stable_position(self, keys: Iterable[bytes]) -> int | None:
        """Check that no pending Raft proposal writes any of the keys. Return a marker for `propose`, or None if one
        does.

        A batch that is proposed immediately with the marker sees these records as they are now, and needs no
        preconditions on them. Only a leader that has applied its term's first entry returns a marker.
        """
        ...

    def current(self) -> bool:
        """Return whether the local state holds every write acknowledged before this call, so that a read can skip
        `read_barrier`. Cheap and free of side effects. True only on a leader with a valid lease.
        """
        ...

    def leader_id(self) -> str:
        """Return the id of the known leader, or an empty string. About 100 times cheaper than `status`."""
        ...

    def leads(self) -> bool:
        """Return whether this node is the leader. As cheap as `leader_id`."""
        ...

    def leader_term(self) -> int:
        """Return the current term if this node is the leader and has applied the term's first entry, otherwise 0.
        Cheap.
        """
        ...

    def contact(self) -> Contact:
        """Return the age of this node's contact with its cluster. Cheaper than `status`."""
        ...

    def confirm_contact(self) -> None:
        """Ask the members for new proofs of contact, until they arrive or this node is sealed. See `Contact`."""
        ...

    def doubt_members(self) -> None:
        """Ask the members whether one was recovered, until `Contact.is_in_doubt` ends. `confirm_contact` does too."""
        ...

    def is_outdated(self) -> bool:
        """Return whether this node knows of a newer membership, and so must serve nothing. As cheap as `leader_id`."""
        ...

    def set_abandoned(self, *, is_abandoned: bool) -> None:
        """Record that the cluster was recovered without this node while it stood still, or that an operator has decided
        to keep it. The status reports this, also after a restart. Consensus itself is unaffected.
        """
        ...

    def is_member(self) -> bool:
        """Return whether this node is in the latest configuration that it knows. As cheap as `leader_id`."""
        ...

    def is_far(self) -> bool:
        """Return whether this node is a follower whose read barriers take a long round trip. A cheap hint."""
        ...

    def has_slower_disk(self) -> bool:
        """Return whether this node is a follower whose read barriers wait for a slow disk, while the leader's is
        faster. A cheap hint.
        """
        ...

    def overdue(self) -> bool:
        """Return whether a consensus timer is late because the event loop is busy.

        Work that can wait should then yield: a leader that cannot send heartbeats loses leadership.
        """
        ...

    async def read_barrier(self, *, timeout_s: float) -> int:
        """Wait until the local state holds every write acknowledged before this call (ReadIndex, Raft thesis 6.4).

        Works on every node; a follower queries the leader. Return the applied revision. Raise NoLeader on timeout.
        """
        ...

    async def get(self, key: bytes) -> Record | None:
        """Return a record from the local applied state. Yields to the event loop after reading a large record."""
        ...

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values of several records. Cheaper than one `get` for each, and it yields likewise."""
        ...

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        """List up to `limit` encrypted segments directly below `prefix`, in key order, after the segment `after`.

        Pass b"" to start. Each item is (segment, has a record, has children). Reads O(limit) keys regardless of the
        size of the subtrees. `storage.keys` describes the key format.
        """
        ...

    async def scan(self, after: bytes, limit: int) -> list[tuple[bytes, Record]]:
        """Return up to `limit` records of the local applied state, in key order, after the physical key `after`.

        Pass b"" to start. A page ends early once its values exceed SCAN_BYTES_MAX, and is empty only at the end.
        """
        ...

    async def duplicate_of(self, request_key: bytes) -> bytes | None:
        """Return the recorded response of an applied request id, unless its record has expired."""
        ...

    def subscribe(self, listener: Listener) -> Callable[[], None]:
        """Register a listener for applied changes, and return a function that unregisters it."""
        ...

    def on_role_change(self, listener: RoleListener) -> Callable[[], None]:
        """Register a listener for role changes, and return a function that unregisters it."""
        ...

    def status(self) -> ConsensusStatus:
        """Return the current status."""
        ...

    def set_eligible(self, *, eligible: bool) -> None:
        """Set whether this node can be the active node, that is, whether it is unsealed.

        An ineligible leader transfers leadership as soon as an eligible member has caught up.
        """
        ...

    def set_impaired(self, impairment: Impairment, *, is_impaired: bool) -> None:
        """Set whether this node's audit devices, free disk space or clock make it a poor leader.

        A follower reports that in its next heartbeat response. A leader transfers leadership to a fitter voter.
        """
        ...

    def low_on_disk(self) -> frozenset[str]:
        """Return the connected followers that report low disk space. Empty unless this node is the leader."""
        ...

    async def transfer_leadership(self, target: str = "", *, timeout_s: float) -> str:
        """Transfer leadership to `target` (empty: the fittest other voter), and return the new leader's id.

        Raises NotLeader, FailedPrecondition (no such member, or no member has caught up), Unavailable (the transfer
        timed out and will not happen) or OutcomeUnknown (it may still happen).
        """
        ...

    async def add_member(self, member: Member, *, timeout_s: float) -> int:
        """Add a member, and return the log index of the change.

        Raises NotLeader, Conflict (another change is in progress), AlreadyExists or OutcomeUnknown.
        """
        ...

    async def remove_member(self, node_id: str, *, force: bool = False, timeout_s: float) -> int:
        """Remove a member. With `force`, a reachable majority of the remaining voters suffices even if it lags.

        Raises the errors of `add_member`, NotFound, or FailedPrecondition if no healthy majority would remain.
        """
        ...
