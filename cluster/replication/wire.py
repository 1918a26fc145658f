"""The msgpack messages between clusters. Requests carry the sender's epoch, so a superseded cluster finds out from the
first response.
"""

import msgspec

from holdfast.cluster.raft.entries import Count
from holdfast.cluster.replication.ranges import Range, Stored
from holdfast.cluster.replication.records import (
    Canary,
    Epoch,
    Invitation,
    KeyRange,
    Mode,
    ReplicationState,
    Secondary,
    Site,
    Timeline,
    TopPosition,
)
from holdfast.storage.batch import Batch, Change
from holdfast.storage.decoding import decode_message
from holdfast.storage.feature_level import NEWEST_LEVEL, FeatureLevel

PULL, COMPARE, READ, REPORT, SUPERSEDE, PROPOSE = (
    "replication.pull",
    "replication.compare",
    "replication.read",
    "replication.report",
    "replication.supersede",
    "replication.propose",
)
STEP_DOWN = "replication.step_down"


class LogPosition(msgspec.Struct, frozen=True, array_like=True):
    """A position in the primary's log, with the revision at that position.

    restored_at: as in ConsensusStatus.
    lineage: identifies the primary's recoveries from a lost quorum, and its last rebuild.
    feature_level: the primary's, which its secondaries follow.
    """

    index: Count
    digest: bytes
    revision: Count
    restored_at: Count = 0
    lineage: bytes = b""
    feature_level: int = FeatureLevel.V0_2.value


class SecondaryRequest(msgspec.Struct, frozen=True, kw_only=True):
    """The base of a secondary's requests to its primary.

    supported_level: the highest feature level (stored format version) that the sending node supports.
    """

    supported_level: int = FeatureLevel.V0_2.value
    mode: Mode | None = None
    """The kind of secondary that asks for data; None in a Propose."""


class Pull(SecondaryRequest, frozen=True):
    """A secondary's request for the changes after a position in the primary's log.

    wait_ms: the long-poll time.
    extent: identifies the set of keys that the secondary currently receives.
    """

    secondary: str
    epoch: str
    index: Count
    digest: bytes
    bytes_max: Count
    wait_ms: Count
    extent: bytes | None = None
    segment: str | None = None
    """The ID of the last segment of the primary's timeline that the secondary stores."""
    top_segment: str | None = None
    """The same for the top primary's timeline, if the primary is a performance secondary."""
    peers_revision: Count | None = None
    """The revision of the last `Peers` in this stream; 0 at its start."""


class Peers(msgspec.Struct, frozen=True, kw_only=True):
    """The other secondaries and the paths filters, which a promotion takes over. The fields are as in Reported.

    They accompany the data, so that no secondary is up to date without the filters.
    """

    revision: Count
    """The revision of the primary's replication state."""
    head: Count
    siblings: tuple[Secondary, ...]
    reserved_filters: tuple[Invitation, ...]
    upstream: ReplicationState | None


class FilterChange(msgspec.Struct, frozen=True):
    """How a secondary applies a new filter. added: the key prefixes to copy. excluded: the ranges to delete."""

    added: tuple[bytes, ...]
    excluded: tuple[KeyRange, ...]


class Pulled(msgspec.Struct, frozen=True):
    """The primary's response to a secondary's request for changes (Pull).

    changes: the changes of consecutive log entries, in order.
    at: the last of those entries.
    head: the node's latest log index.
    unknown: the requested position is not in this log or is too old, so the secondary needs a full copy.
    leads: whether the responding node is the leader.
    total: the checksum of all replicated records at `at`; empty if not computed.
    extent: identifies the set of keys that the secondary receives. When it changes, the secondary must compare its data
        with the primary's.
    sent_ms: the primary's wall-clock time.
    filter_change: what to copy and delete to arrive at that set; None if the secondary has to compare everything.
    """

    at: LogPosition
    head: Count
    changes: tuple[Change, ...] = ()
    unknown: bool = False
    leads: bool = False
    total: bytes = b""
    extent: bytes = b""
    sent_ms: int = 0
    filter_change: FilterChange | None = None
    segment: str = ""
    """The ID of the node's current segment; empty if its leader has not recorded one."""
    timeline: Timeline = ()
    """The primary's timeline, if the request names another segment than the current one."""
    top: TopPosition | None = None
    """The node's position if it is a performance secondary, without the earlier segments if the secondary has them."""
    peers: Peers | None = None
    """Set if the request names another revision of them than the current one."""


class Compare(SecondaryRequest, frozen=True):
    """A secondary's request, during a full copy, for the digests of the primary's key ranges after a key.

    index: the log index that the responding node must have applied.
    shared_epoch: the ID of the primary's tenure that the secondary expects the shared data to be from.
    retained_after: also send a page of the replaced keyrings that the primary still stores, after this cursor; empty
        for the first page.
    """

    secondary: str
    epoch: str
    after: bytes
    index: Count
    retained_after: bytes | None = None
    shared_epoch: str = ""


class Compared(msgspec.Struct, frozen=True):
    """The primary's response to a request for the digests of key ranges (Compare).

    at: the log position of the state that was read.
    end: whether no records follow the last range.
    keyring: the keyring's revision, and the keyring in the form that all clusters share.
    retained: replaced keyrings, in the same form, whose keys some records may still need.
    retained_next: the cursor of their next page, if there is one.
    """

    at: LogPosition
    ranges: tuple[Range, ...]
    end: bool
    keyring: tuple[int, bytes]
    leads: bool = False
    extent: bytes = b""
    retained: tuple[bytes, ...] = ()
    retained_next: bytes | None = None
    segment: str = ""
    """As in Pulled."""
    timeline: Timeline = ()
    top: TopPosition | None = None
    peers: Peers | None = None
    """Set in the first response of a copy."""


class Read(SecondaryRequest, frozen=True):
    """Requests the records after `after`, up to `until` (empty: to the end). index, shared_epoch: as in Compare."""

    secondary: str
    epoch: str
    after: bytes
    until: bytes
    index: Count
    shared_epoch: str = ""


class Records(msgspec.Struct, frozen=True):
    """The primary's response to a request for a key range. complete: false if more records follow the last one."""

    at: LogPosition
    records: tuple[Stored, ...]
    complete: bool


class Propose(SecondaryRequest, frozen=True):
    """Asks the primary to commit a secondary's batch."""

    secondary: str
    epoch: str
    batch: Batch
    timeout_ms: Count


class Proposed(msgspec.Struct, frozen=True):
    """The response to Propose: the applied revision, the conflicting key, or the recorded response of a duplicate.

    revision: the revision that the secondary must reach to observe that outcome.
    """

    revision: Count
    applied: Count = 0
    conflict: bytes | None = None
    duplicate: bytes | None = None


class Released(msgspec.Struct, frozen=True):
    """A performance secondary's report that it has revoked its leases of removed mounts.

    It covers the mounts that were removed up to `revision` of the primary's tenure `epoch`, except for those whose
    UUIDs are in `leased`.
    """

    epoch: str
    revision: Count
    leased: tuple[str, ...] = ()


class LeaseQuery(msgspec.Struct, frozen=True):
    """Asks the active clusters whether they have unrevoked leases under a prefix (`lease_queries.py`).

    mounts: the UUID of each mount that the prefix reaches, with the part of the prefix inside it.
    answers: by cluster ID, whether that cluster has any.
    """

    id: bytes
    prefix: str
    mounts: dict[str, str]
    ttl_s: float
    answers: dict[str, bool] = {}


class Report(msgspec.Struct, frozen=True):
    """A secondary's status, sent to every node of its primary once per second.

    echo: the timestamp of the receiving node's last response, which dates the contact by the primary's clock.
    downstream: the secondary's own DR secondaries.
    canary: the latest of the primary's latency probe writes that the secondary has.
    supported_level: the highest feature level that all its nodes and its own secondaries support; 0 if that is unknown.
    downstream_revision: the primary's revision that all its DR secondaries have reached; None if it has none.
    """

    secondary: str
    epochs: tuple[Epoch, ...]
    site: Site
    state: str
    index: Count
    revision: Count
    lag_ms: int
    echo: float = 0.0
    downstream: tuple[Site, ...] = msgspec.field(default=(), name="heirs")
    canary: Canary | None = None
    released: Released | None = None
    supported_level: int = FeatureLevel.V0_2.value
    downstream_revision: Count | None = msgspec.field(default=None, name="heirs_revision")
    lease_queries: tuple[LeaseQuery, ...] = ()
    audited: bool | None = None
    """Whether the sending node has an audit device; None if it cannot tell."""
    unreachable: dict[str, str] = {}
    """The addresses of the secondary's nodes that the primary could not call back, by node ID."""


class Reported(msgspec.Struct, frozen=True):
    """The response to Report.

    stamp: to be echoed in the next report.
    epochs, site, upstream: the primary's.
    head: the node's latest log index.
    siblings: the other secondaries.
    replicated: the revision that all secondaries have reached.
    reserved_filters: the filters for IDs that currently have no secondary.
    """

    stamp: float
    epochs: tuple[Epoch, ...]
    site: Site
    head: Count
    stop_writes_after_s: int = 0
    upstream: ReplicationState | None = None
    siblings: tuple[Secondary, ...] = ()
    replicated: Count = 0
    reserved_filters: tuple[Invitation, ...] = ()
    fenced: bool = False
    """Whether the node leads, and `stop-writes-after` makes it reject writes. Only health signals use it."""
    lease_queries: tuple[LeaseQuery, ...] = ()
    audited: bool | None = None
    """Whether the sending node has an audit device; None if it cannot tell."""


class Supersede(msgspec.Struct, frozen=True):
    """Announces a promotion: the receiver becomes a secondary of `site`, with the ID `secondary`."""

    epochs: tuple[Epoch, ...]
    site: Site
    secondary: str
    mode: Mode = Mode.DR
    timeline: Timeline = ()
    siblings: tuple[Secondary, ...] = ()
    """The other secondaries of `site`, in case the receiver is promoted before its first report."""


class StepDown(msgspec.Struct, frozen=True):
    """Announces a promotion to a former primary that does not become a secondary of `site`."""

    epochs: tuple[Epoch, ...]
    site: Site


class Accepted(msgspec.Struct, frozen=True):
    """A former primary's response to the announcement of a promotion: it has stopped accepting writes."""


_encoder = msgspec.msgpack.Encoder()


def encode(message: msgspec.Struct) -> bytes:
    """Encode a request or response."""
    if isinstance(message, SecondaryRequest):
        message = msgspec.structs.replace(message, supported_level=NEWEST_LEVEL.value)
    return _encoder.encode(message)


def decode[M: msgspec.Struct](payload: bytes, form: type[M]) -> M:
    """Decode a request or response. Raises InvalidArgument."""
    return decode_message(payload, form, "a message from another cluster")
