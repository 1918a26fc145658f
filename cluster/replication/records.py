"""What is stored of replication, in the clear, since sealed nodes send and receive. Nothing in it is secret.

record = format (1 byte, 1) msgpack of Standing or Bookmark
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Mapping
from typing import TypeVar

import msgspec

from holdfast.storage.decoding import decode_after_format, encode_after_format
from holdfast.storage.keys import cluster_key

STANDING_KEY = cluster_key("replication/dr")
"""Where the Standing is; nothing in a cluster that does not replicate."""

BOOKMARK_KEY = cluster_key("replication/at")
"""Where a secondary's Bookmark is."""

CANARY_KEY = cluster_key("replication/c")
"""Where the latest Canary is, in msgpack. It is sent although it is one of the cluster's own records."""


KeyRange = tuple[bytes, bytes]
"""The keys from the first up to, but not including, the second."""


class Role(enum.Enum):
    """What a cluster is to others."""

    PRIMARY = "primary"
    SECONDARY = "secondary"


class Mode(enum.Enum):
    """What a secondary is for. DR: it has everything and serves nothing until it is promoted. PERFORMANCE: it has what
    clusters share, and serves it under tokens and leases of its own."""

    DR = "dr"
    PERFORMANCE = "performance"


class Promotion(msgspec.Struct, frozen=True, array_like=True):
    """What a cluster had when it was promoted.

    after: as in Epoch, where it may be lowered for 0.2.0 (see `epochs.for_announcement`).
    at_ms: the time of the promotion, in Unix milliseconds.
    synced_ms: when the cluster was last known to be up to date; `at_ms` if that is unknown.
    gaps: key prefixes that it lacked at every revision, because a filter may have excluded them."""

    after: int
    at_ms: int
    synced_ms: int
    gaps: tuple[bytes, ...] = ()


class Epoch(msgspec.Struct, frozen=True, array_like=True):
    """The time of one primary. id: random, so that two promotions are told apart. after: the revision up to which it
    had everything of the epoch before. promotion: None in the first epoch, and after 0.2.0 has stored the epoch."""

    number: int
    id: str
    after: int = 0
    promotion: Promotion | None = None


class Site(msgspec.Struct, frozen=True, kw_only=True):
    """Another cluster. authority: the CA of its nodes, PEM. nodes: their ids and cluster addresses. public_key: what
    the keyring's wrapping key is encrypted to after a root key rotation; empty until the cluster has stored it."""

    cluster_id: str
    name: str
    authority: str
    nodes: Mapping[str, str]
    public_key: bytes = b""


class Filter(msgspec.Struct, frozen=True, kw_only=True):
    """What a secondary gets, by what the keys of records begin with.

    named: of the mounts and namespaces that people named. allow: whether these are all that it gets, or all that it
    does not. without, within: what follows from that: what it does not get, and what of that it gets all the same; of
    all that fit a key the longest counts.
    paths: the denied paths, which also apply to mounts and namespaces that are created there later.
    version: changes when the secondary has to compare its data; if empty, it has to after every change of the rules.
    base, added: the name of the extent before this version, and the prefixes that were not sent then and are now."""

    allow: bool = False
    named: tuple[bytes, ...] = ()
    without: tuple[bytes, ...] = ()
    within: tuple[bytes, ...] = ()
    paths: tuple[str, ...] = ()
    version: bytes = b""
    base: bytes | None = None
    added: tuple[bytes, ...] = ()

    @property
    def active(self) -> bool:
        """Whether an operator has restricted what the secondary gets."""
        return self.allow or bool(self.named or self.paths)


class Secondary(msgspec.Struct, frozen=True, kw_only=True):
    """A secondary as its primary knows it. since_ms: when it joined, in Unix milliseconds. heirs: its own secondaries
    for disaster recovery, of which one may take its place."""

    id: str
    site: Site
    since_ms: int = 0
    mode: Mode = Mode.DR
    filter: Filter = Filter()
    heirs: tuple[Site, ...] = ()


class Invitation(msgspec.Struct, frozen=True, kw_only=True):
    """A secondary token that was not used yet. secret_hash: its SHA-256. expires_ms: Unix time in milliseconds.
    public_key: the only key that may use it; empty for any.

    An expired invitation is kept while it has a filter, which then applies to the next token for its id."""

    id: str
    secret_hash: bytes
    expires_ms: int
    public_key: bytes = b""
    mode: Mode = Mode.DR
    filter: Filter = Filter()


_Filtered = TypeVar("_Filtered", Secondary, Invitation)


def reserve_filters(holders: Iterable[Secondary | Invitation]) -> tuple[Invitation, ...]:
    """Return invitations that cannot be used, and only preserve the holders' filters for their ids."""
    return tuple(
        Invitation(id=one.id, secret_hash=b"", expires_ms=0, mode=one.mode, filter=one.filter)
        for one in holders
        if one.filter.active
    )


class Superseded(msgspec.Struct, frozen=True, kw_only=True):
    """Another cluster was promoted: this one has yet to put away what it has after a revision, before it follows
    `site`."""

    site: Site
    secondary_id: str
    epochs: tuple[Epoch, ...]
    after: int
    mode: Mode = Mode.DR


class ReplicationState(msgspec.Struct, frozen=True, kw_only=True):
    """What the cluster is to others.

    epochs: the latest last, which is the current one.
    secondaries, invitations: of a primary. A secondary stores the reserved filters of its primary as invitations.
    primary: of a secondary; None while it waits to be given one.
    secondary_id: the name that its primary has for it.
    mode: of a secondary.
    announce_to: of a primary: the ids of the secondaries that have not heard yet that it was promoted.
    siblings: of a secondary: the others of its primary, which are its own once it is promoted.
    stop_writes_after_s: after how long without a secondary the primary takes no writes; 0 for never. A secondary keeps
        what its primary said, and applies it when it is promoted.
    awaiting_secondary: of a primary: no secondary has caught up since the promotion, so writes do not require one.
    superseded: see there.
    promoting: of a secondary: it goes back to the state before a copy, and is a primary then.
    requests_since_ms: from which cluster time on it knows all requests that took effect; 0: since ever. An earlier one
        that is sent again may have taken effect already, or may have been undone.
    upstream: how a performance secondary that has secondaries of its own follows its primary. It is a primary to those,
        and they keep this for the day on which one of them is promoted.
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
        """The part by which it is a secondary at present; None where it is none."""
        return self if self.role is Role.SECONDARY else self.upstream

    def part(self, mode: Mode) -> ReplicationState | None:
        """What is about secondaries of a kind; None where there is nothing."""
        if self.role is Role.SECONDARY:
            return self if self.mode is mode else None
        return self.upstream if self.upstream is not None and mode is Mode.PERFORMANCE else self

    @property
    def shared_epochs(self) -> tuple[Epoch, ...]:
        """The history of the shared data: in a chain, that of the primary at the top."""
        return (self.upstream or self).epochs

    def known_sites(self) -> list[Site]:
        """The clusters that may call this one: its primary, its secondaries, its siblings, and their heirs."""
        following = self.following
        others = () if following is None else following.siblings
        sites = [site for one in (*self.secondaries, *others) for site in (one.site, *one.heirs)]
        if following is not None and following.primary is not None:
            sites.append(following.primary)
        if following is not None and following.superseded is not None:
            sites.append(following.superseded.site)
        return sites

    def with_filters(self, filters: Mapping[str, Filter]) -> ReplicationState:
        """Return a copy in which the performance secondaries and invitations with these ids have these filters."""

        def updated(one: _Filtered) -> _Filtered:
            matches = one.id in filters and one.mode is Mode.PERFORMANCE
            return msgspec.structs.replace(one, filter=filters[one.id]) if matches else one

        secondaries, invitations = map(updated, self.secondaries), map(updated, self.invitations)
        return msgspec.structs.replace(self, secondaries=tuple(secondaries), invitations=tuple(invitations))

    def own_replicas(self) -> tuple[Secondary, ...]:
        """The secondaries that have everything of this cluster."""
        return tuple(one for one in self.secondaries if one.mode is Mode.DR)

    def with_following(self, part: ReplicationState) -> ReplicationState:
        """The same with another such part."""
        return part if self.role is Role.SECONDARY else msgspec.structs.replace(self, upstream=part)

    @property
    def epoch(self) -> Epoch:
        """The current one."""
        return self.epochs[-1]

    @property
    def feeds(self) -> bool:
        """Whether secondaries get this cluster's state: that of a primary, and of one that was demoted and follows
        nobody yet, so that they get the last of its writes."""
        return self.role is Role.PRIMARY or (self.primary is None and self.superseded is None)


class ConsistentPoint(msgspec.Struct, frozen=True, kw_only=True):
    """A state of one moment: everything up to a revision of an epoch; of none after a restore on this side. behind:
    whether a copy has gone on from there, and is to be undone. requests_since_ms: see Bookmark."""

    epoch: str
    revision: int
    restored_at: int
    behind: bool = False
    requests_since_ms: int | None = None


class Bookmark(msgspec.Struct, frozen=True, kw_only=True):
    """How far a secondary has come in its primary's log.

    epoch: the id of the primary's.
    index, digest: of the last entry that it has everything of; no digest when it has to copy.
    revision: the primary's there.
    restored_at: the secondary's own, see ConsensusStatus: a restore on this side makes the bookmark worthless.
    whole_at: the index from which on the state is of one moment again.
    lineage: of the primary, see `raft/lineage.py`.
    copying: whether a copy is under way.
    usable: whether the state was of one moment once. Until it is so again, what is replaced is kept (`undo.py`).
    back: the epoch, the revision and `restored_at` of the state that one can go back to until then.
    extent: see Pulled.
    unsettled: while the state is not whole, the only key ranges that are affected; None if all may be.
    requests_since_ms: see ReplicationState; None: this was not settled yet. back_requests_since_ms: the same of `back`.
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
    unsettled: tuple[KeyRange, ...] | None = None

    @property
    def whole(self) -> bool:
        """Whether the state is of one moment."""
        return self.usable and not self.copying and self.index >= self.whole_at

    def held(self, restored_at: int) -> ConsistentPoint:
        """What this secondary has, or can go back to. restored_at: of its state, see ConsensusStatus."""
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
    """epoch: of the primary. leader: random, for the time in which one node leads. number: from 1 on."""

    epoch: str
    leader: str
    number: int


R = TypeVar("R", ReplicationState, Bookmark)


encode = encode_after_format


def decode(stored: bytes, form: type[R]) -> R:
    """A stored record. Raises Corruption."""
    return decode_after_format(stored, form, "a record of the replication")
