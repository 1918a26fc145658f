"""The stored replication records. They contain no secrets and are not encrypted, because sealed nodes replicate too.

record = format (1 byte, 1), then msgpack of ReplicationState, Bookmark or TopPosition
"""

import enum
from collections.abc import Iterable, Mapping

import msgspec

from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

REPLICATION_STATE_KEY = cluster_key("replication/dr")
"""The key of the ReplicationState; absent in a cluster without replication."""

BOOKMARK_KEY = cluster_key("replication/at")
"""The storage key of a secondary's position in its primary's log (Bookmark)."""

CANARY_KEY = cluster_key("replication/c")
"""The storage key of the latest canary (the primary's replication latency probe), encoded as msgpack.

Unlike the other per-cluster records, it is replicated.
"""


KeyRange = tuple[bytes, bytes]
"""The keys from the first up to, but not including, the second."""


class Role(enum.Enum):
    """A cluster's replication role."""

    PRIMARY = "primary"
    SECONDARY = "secondary"


class Mode(enum.Enum):
    """The kind of replication.

    DR: the secondary has all data, and serves no requests until it is promoted.
    PERFORMANCE: the secondary has the shared data, and serves it with its own tokens and leases.
    """

    DR = "dr"
    PERFORMANCE = "performance"


class Promotion(msgspec.Struct, frozen=True, array_like=True):
    """The data that a secondary had when it was promoted.

    after: the last revision of the old primary that it had. `Epoch.after` may be lower, up to release 0.9.0.
    at_ms: the time of the promotion, in Unix milliseconds.
    synced_ms: when the cluster was last known to be up to date; `at_ms` if that is unknown.
    gaps: key prefixes that it lacked at every revision, because a paths filter may have excluded them.
    shared_after: if it replaced a performance secondary, the top primary's revision of its newest shared record.
    """

    after: int
    at_ms: int
    synced_ms: int
    gaps: tuple[bytes, ...] = ()
    shared_after: int = 0


class Epoch(msgspec.Struct, frozen=True, array_like=True):
    """The tenure of one primary.

    id: random, to distinguish concurrent promotions.
    after: the last revision of the previous epoch that the new primary had.
    promotion: None in the first epoch, and after 0.2.0 has stored the epoch.
    """

    number: int
    id: str
    after: int = 0
    promotion: Promotion | None = None


class Segment(msgspec.Struct, frozen=True, array_like=True):
    """The part of a primary's log that one leader wrote in one epoch (`timelines.py`)."""

    id: str
    """Random, because a cluster whose disks went back uses its Raft terms again."""
    start: int
    """A revision below that of the segment's first write."""
    end: int | None = None
    """The last revision; None while the segment is being written."""
    term: int = 0
    ahead: int = 0
    """The offset of revisions from log indexes at the start."""
    rebuilt: bool = False
    """Whether this is the empty segment that marks the restore of another cluster's snapshot."""


Timeline = tuple[Segment, ...]


class TopPosition(msgspec.Struct, frozen=True):
    """A performance secondary's position in its primary's timeline (`top_position.py`)."""

    epoch: str
    """The ID of the primary's tenure; empty if unknown."""
    segment: Segment
    """The last segment, which ends at the position."""
    earlier: Timeline | None = None
    """The segments before it; None if they are omitted."""


class Divergence(msgspec.Struct, frozen=True):
    """The result of comparing this cluster's timeline with another cluster's."""

    after: int | None = None
    """The other cluster may lack the records with a higher revision; None if it is not known to lack any."""
    shared: Timeline = ()
    """The part of this cluster's timeline that the other is known to have."""


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """The identity and addresses of a cluster.

    authority: the PEM CA certificate of its nodes.
    nodes: cluster addresses by node ID.
    public_key: the key that the keyring's wrapping key is encrypted to after a root key rotation; empty until the
        cluster has stored it.
    region: its `aws.region`. It is only displayed.
    """

    cluster_id: str
    name: str
    authority: str
    nodes: Mapping[str, str]
    public_key: bytes = b""
    region: str = ""

    def is_same_cluster(self, other: Site) -> bool:
        """Return whether both have one ID and a common node. A cluster restored from another's snapshot has its ID."""
        return self.cluster_id == other.cluster_id and not self.nodes.items().isdisjoint(other.nodes.items())


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """A secondary's paths filter, as rules about storage key prefixes.

    named: the prefixes of the mounts and namespaces that the operator listed.
    allow: whether `named` is an allowlist or a denylist.
    without, within: the derived excluded and included prefixes. The longest match wins.
    paths: the denied paths, which also apply to mounts and namespaces that are created there later.
    version: changes when the secondary has to compare its data with the primary's; if empty, it has to after every
        change of the rules.
    base, added: the id of the set of replicated keys before this version, and the prefixes that this version adds.
    removed: digests of the prefixes in `named` whose mount or namespace was removed, oldest first. A snapshot can
        bring its data back.
    removed_overflowed: whether older entries of `removed` were dropped.
    """

    allow: bool = False
    named: tuple[bytes, ...] = ()
    without: tuple[bytes, ...] = ()
    within: tuple[bytes, ...] = ()
    paths: tuple[str, ...] = ()
    version: bytes = b""
    base: bytes | None = None
    added: tuple[bytes, ...] = ()
    removed: tuple[bytes, ...] = ()
    removed_overflowed: bool = False

    @property
    def active(self) -> bool:
        """Whether an operator has restricted what the secondary gets."""
        return self.allow or bool(self.named or self.paths)


class Secondary(msgspec.Struct, frozen=True, kw_only=True):
    """A primary's record of a secondary.

    since_ms: when it joined, in Unix milliseconds.
    downstream: its own DR secondaries, one of which may replace it.
    demote_only: it is a former primary that remains another cluster's DR secondary. It is listed until it is known to
        have stepped down.
    former_downstream: the DR secondaries that it had when it was activated again. They may only announce a promotion.
    former_id: its `former_primary_id`, if it is a former primary that replicates under another ID.
    """

    id: str
    site: Site
    since_ms: int = 0
    mode: Mode = Mode.DR
    filter: Filter = Filter()
    downstream: tuple[Site, ...] = msgspec.field(default=(), name="heirs")
    demote_only: bool = False
    former_downstream: tuple[Site, ...] = ()
    former_id: str = ""

    @property
    def is_former_primary(self) -> bool:
        """Whether a promotion replaced this cluster, so that its old disks or snapshots would make it a primary."""
        return former_primary_id(self.site) in (self.id, self.former_id)


def former_primary_id(site: Site) -> str:
    """Return the secondary ID that a promoted cluster gives to the primary that it replaced."""
    return f"{site.name or 'primary'}-{site.cluster_id[:8]}"


class Invitation(msgspec.Struct, frozen=True, kw_only=True):
    """An unused secondary token.

    secret_hash: the SHA-256 of its secret.
    expires_ms: Unix milliseconds.
    public_key: the only key that may redeem it; empty for any.

    An expired invitation is kept while it has a filter, which then applies to the next token for its ID.
    """

    id: str
    secret_hash: bytes
    expires_ms: int
    public_key: bytes = b""
    mode: Mode = Mode.DR
    filter: Filter = Filter()


def reserve_filters(holders: Iterable[Secondary | Invitation]) -> tuple[Invitation, ...]:
    """Return placeholder invitations that preserve the paths filters of these secondaries and invitations.

    A placeholder has no secret and is already expired, so it cannot be redeemed. Its filter applies to the next
    secondary token that is issued for the same id.
    """
    return tuple(
        Invitation(id=holder.id, secret_hash=b"", expires_ms=0, mode=holder.mode, filter=holder.filter)
        for holder in holders
        if holder.filter.active
    )


class Superseded(msgspec.Struct, frozen=True, kw_only=True):
    """Records that the cluster `site` was promoted in place of this one.

    This cluster must save its unreplicated changes after revision `after`, and then become a secondary of `site`.
    """

    site: Site
    secondary_id: str
    epochs: tuple[Epoch, ...]
    after: int
    mode: Mode = Mode.DR
    divergence: Divergence = Divergence()


class ReplicationState(msgspec.Struct, frozen=True, kw_only=True):
    """A cluster's replication role and its relations to other clusters.

    epochs: the history; the last epoch is the current one.
    secondaries, invitations: on a primary. A secondary stores its primary's reserved filters as invitations.
    primary: on a secondary; None while it has no primary.
    secondary_id: this cluster's ID at its primary.
    mode: on a secondary.
    announce_to: on a primary, the IDs of the secondaries that do not yet know of its promotion. A demoted
        primary keeps them for its next promotion.
    siblings: on a secondary, its primary's other secondaries, which become its own in a promotion.
    stop_writes_after_s: the fencing limit; 0 disables fencing. A secondary stores its primary's limit, and applies it
        when it is promoted.
    awaiting_secondary: on a primary, no secondary has caught up since the promotion or since it last had none, so
        writes do not require one.
    superseded: set from the announcement of another cluster's promotion until this cluster follows it.
    promoting: on a secondary, a promotion has started and may still be rolling back a copy.
    requests_since_ms: the cluster time since which the request records are complete; 0 for always. A retry of an
        earlier request may already have taken effect, or may have been undone.
    upstream: the secondary state of a performance secondary that is also a primary to DR secondaries. Those store it
        too, for their promotion.
    """

    role: Role
    epochs: tuple[Epoch, ...]
    secondaries: tuple[Secondary, ...] = ()
    invitations: tuple[Invitation, ...] = ()
    primary: Site | None = None
    secondary_id: str = ""
    mode: Mode = Mode.DR
    announce_to: tuple[str, ...] = ()
    siblings: tuple[Secondary, ...] = ()
    stop_writes_after_s: int = 0
    superseded: Superseded | None = None
    promoting: bool = False
    requests_since_ms: int = 0
    upstream: ReplicationState | None = None
    awaiting_secondary: bool = False

    @property
    def following(self) -> ReplicationState | None:
        """The part of the replication state that describes this cluster as a secondary, or None if it is not one."""
        return self if self.role is Role.SECONDARY else self.upstream

    def part(self, mode: Mode) -> ReplicationState | None:
        """Return the part of the replication state that applies to a mode (DR or performance), or None."""
        if self.role is Role.SECONDARY:
            return self if self.mode is mode else None
        return self.upstream if self.upstream is not None and mode is Mode.PERFORMANCE else self

    @property
    def shared_epochs(self) -> tuple[Epoch, ...]:
        """The history of promotions for the shared data. In a chain of clusters, it is that of the
        primary at the top.
        """
        return (self.upstream or self).epochs

    def known_sites(self) -> list[Site]:
        """The clusters that may call this one.

        They are its primary, its secondaries, its primary's other secondaries, and the DR secondaries of those.
        """
        following = self.following
        others = () if following is None else following.siblings
        entries = (*self.secondaries, *others)
        sites = [site for entry in entries for site in (entry.site, *entry.downstream, *entry.former_downstream)]
        if following is not None and following.primary is not None:
            sites.append(following.primary)
        if following is not None and following.superseded is not None:
            sites.append(following.superseded.site)
        return sites

    def with_filters(self, filters: Mapping[str, Filter]) -> ReplicationState:
        """Return a copy in which the performance secondaries and invitations with these ids have these filters."""

        def updated[Filtered: (Secondary, Invitation)](one: Filtered) -> Filtered:
            matches = one.id in filters and one.mode is Mode.PERFORMANCE
            return msgspec.structs.replace(one, filter=filters[one.id]) if matches else one

        secondaries, invitations = map(updated, self.secondaries), map(updated, self.invitations)
        return msgspec.structs.replace(self, secondaries=tuple(secondaries), invitations=tuple(invitations))

    def siblings_of(self, name: str) -> tuple[Secondary, ...]:
        """Return this primary's secondaries other than `name`, which that one must tell if it is promoted."""
        return tuple(secondary for secondary in self.secondaries if secondary.id != name)

    def own_replicas(self) -> tuple[Secondary, ...]:
        """Return this cluster's DR secondaries."""
        return tuple(secondary for secondary in self.secondaries if secondary.mode is Mode.DR)

    def can_bound_loss(self) -> bool:
        """Return whether this primary sends data to a secondary, so that `stop-writes-after` can limit data loss.

        If there are DR secondaries, only they are considered. A secondary that has not yet been told of this cluster's
        promotion receives no data.
        """
        return any(secondary.id not in self.announce_to for secondary in self.own_replicas() or self.secondaries)

    def with_following(self, part: ReplicationState) -> ReplicationState:
        """Return a copy in which the part that describes this cluster as a secondary is replaced."""
        return part if self.role is Role.SECONDARY else msgspec.structs.replace(self, upstream=part)

    @property
    def epoch(self) -> Epoch:
        """The current epoch, which is the tenure of the current primary."""
        return self.epochs[-1]

    @property
    def feeds(self) -> bool:
        """Whether this cluster sends data to secondaries. A demoted primary does until it follows another cluster, so
        that they receive its last writes.
        """
        return self.role is Role.PRIMARY or (self.primary is None and self.superseded is None)


class ConsistentPoint(msgspec.Struct, frozen=True, kw_only=True):
    """A point at which a secondary's data is consistent: it has all of the primary's writes up to a revision.

    epoch: the id of that primary's tenure; empty after a restore of this cluster.
    behind: whether an unfinished full copy must be undone to reach this state.
    requests_since_ms: the cluster time since which the stored request ids, which deduplicate retries, are complete.
    """

    epoch: str
    revision: int
    restored_at: int
    behind: bool = False
    requests_since_ms: int | None = None


class Bookmark(msgspec.Struct, frozen=True, kw_only=True):
    """A secondary's position in its primary's log.

    epoch: the ID of the primary's tenure, which changes with each promotion.
    index, digest: of the last fully applied entry. An empty digest means that a full copy is needed.
    revision: the primary's revision at that entry.
    restored_at: the revision of the secondary's last snapshot restore. Another restore invalidates the bookmark.
    whole_at: the index from which the data is consistent again after a full copy.
    lineage: the ids of the primary's recoveries from quorum loss, and of its last rebuild.
    copying: whether a full copy is in progress.
    usable: whether the data has ever been consistent. If so, a copy saves the records that it replaces (`undo.py`).
    back: the epoch, revision and `restored_at` of the state that undoing the copy restores.
    extent: identifies the set of keys that the secondary receives.
    incomplete_ranges: while the data is inconsistent, the only affected key ranges; None if all may be.
    requests_since_ms: the cluster time since which the stored request ids, which deduplicate retries, are complete;
        None if not yet determined.
    back_requests_since_ms: the same for `back`.
    """

    epoch: str
    index: int = 0
    digest: bytes = b""
    revision: int = 0
    restored_at: int = 0
    whole_at: int = 0
    copying: bool = False
    usable: bool = False
    extent: bytes = b""
    lineage: bytes = b""

    back: tuple[str, int, int] = ("", 0, 0)
    requests_since_ms: int | None = None
    back_requests_since_ms: int | None = None
    incomplete_ranges: tuple[KeyRange, ...] | None = msgspec.field(default=None, name="unsettled")
    traced: int = 0
    """The revision up to which the stored timeline of the primary describes the consistent data; 0 if it does not."""
    forked: bool = False
    """Whether the primary was found to lack this position. No copy starts until an operator has decided."""
    copied_at: int = 0
    """The revision of the latest copy, as the DR secondaries that could replace this cluster count; 0 if unknown."""

    @property
    def whole(self) -> bool:
        """Whether the secondary's data is consistent, which it is not during a full copy."""
        return self.usable and not self.copying and self.index >= self.whole_at

    def held(self, restored_at: int) -> ConsistentPoint:
        """Return the consistent state that this secondary has, or can return to by undoing an unfinished full copy.

        restored_at: the revision of this cluster's last snapshot restore.
        """
        if self.restored_at != restored_at:
            return ConsistentPoint(epoch="", revision=0, restored_at=restored_at)
        if self.whole:
            since_ms = self.requests_since_ms
            return ConsistentPoint(
                epoch=self.epoch, revision=self.revision, restored_at=restored_at, requests_since_ms=since_ms
            )
        epoch, revision, restored_at = self.back
        since_ms = self.back_requests_since_ms
        return ConsistentPoint(
            epoch=epoch, revision=revision, restored_at=restored_at, behind=True, requests_since_ms=since_ms
        )


class Canary(msgspec.Struct, frozen=True, array_like=True):
    """A periodic write with which a primary measures replication latency.

    epoch: the ID of the primary's tenure.
    leader: a random ID of the leadership period.
    number: a sequence number that starts at 1.
    """

    epoch: str
    leader: str
    number: int


encode = encode_after_format


def decode[R: (ReplicationState, Bookmark, TopPosition)](stored: bytes, form: type[R]) -> R:
    """Decode a stored record. Raises Corruption."""
    return decode_after_format(stored, form, "a replication record")
