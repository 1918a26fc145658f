"""What clusters ask each other, as msgpack. Each question has the asking cluster's epochs: who was superseded learns it
with the first answer."""

from __future__ import annotations

from typing import TypeVar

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


class LogPosition(msgspec.Struct, frozen=True, array_like=True):
    """A place in the primary's log, and how far its revisions had come.

    restored_at: see ConsensusStatus. lineage: which recoveries from a lost quorum the primary descends from.
    feature_level: the primary's, which its secondaries follow."""

    index: Count
    digest: bytes
    revision: Count
    restored_at: Count = 0
    lineage: bytes = b""
    feature_level: int = FeatureLevel.V0_2.value


class SecondaryRequest(msgspec.Struct, frozen=True, kw_only=True):
    """supported_level: the highest feature level of the node that sends the request. Release 0.2.0 omits it."""

    supported_level: int = FeatureLevel.V0_2.value


class Pull(SecondaryRequest, frozen=True):
    """What follows this place? wait_ms: how long to wait for it. extent: the one that the secondary has; see Pulled."""

    secondary: str
    epoch: str
    index: Count
    digest: bytes
    bytes_max: Count
    wait_ms: Count
    extent: bytes | None = None


class FilterChange(msgspec.Struct, frozen=True):
    """How a secondary applies a new filter. added: the key prefixes to copy. excluded: the ranges to delete."""

    added: tuple[bytes, ...]
    excluded: tuple[KeyRange, ...]


class Pulled(msgspec.Struct, frozen=True):
    """changes: in their order; those of many entries. at: the last of these. head: the newest entry there is.
    unknown: the place is not on this log, or too far behind: copy. leads: whether this node leads its cluster.
    total: what all replicated records amount to at `at`; empty where that is not known.
    extent: stands for what the secondary gets; another one than before: compare.
    sent_ms: by the wall clock of the primary.
    filter_change: leads from the secondary's extent to `extent`; None if it has to compare everything."""

    at: LogPosition
    head: Count
    changes: tuple[Change, ...] = ()
    unknown: bool = False
    leads: bool = False
    total: bytes = b""
    extent: bytes = b""
    sent_ms: int = 0
    filter_change: FilterChange | None = None


class Compare(SecondaryRequest, frozen=True):
    """The digests of the ranges after a key, of a state that has at least applied `index`.
    shared_epoch: the id of the epoch that the secondary expects the shared data to be from; empty from 0.2.0.

    retained_after: also send a page of retained keyrings, after this cursor; empty for the first page."""

    secondary: str
    epoch: str
    after: bytes
    index: Count
    retained_after: bytes | None = None
    shared_epoch: str = ""


class Compared(msgspec.Struct, frozen=True):
    """at: the place of the state that was read. end: whether there is nothing after the last range. keyring: as all
    clusters have it, and its revision. retained: retained keyrings, in the same form. retained_next: the cursor of
    their next page, if there is one."""

    at: LogPosition
    ranges: tuple[Range, ...]
    end: bool
    keyring: tuple[int, bytes]
    leads: bool = False
    extent: bytes = b""
    retained: tuple[bytes, ...] = ()
    retained_next: bytes | None = None


class Read(SecondaryRequest, frozen=True):
    """The records after a key and up to another; empty: to the last. index: see Compare.
    shared_epoch: see Compare."""

    secondary: str
    epoch: str
    after: bytes
    until: bytes
    index: Count
    shared_epoch: str = ""


class Records(msgspec.Struct, frozen=True):
    """complete: whether these are all; otherwise ask on from the last one."""

    at: LogPosition
    records: tuple[Stored, ...]
    complete: bool


class Propose(SecondaryRequest, frozen=True):
    """A write of a performance secondary. Its batch is of data that clusters share."""

    secondary: str
    epoch: str
    batch: Batch
    timeout_ms: Count


class Proposed(msgspec.Struct, frozen=True):
    """The outcome: at which revision it was applied, or the key that conflicted, or what was recorded of the request.
    revision: how far the secondary must come to know why."""

    revision: Count
    applied: Count = 0
    conflict: bytes | None = None
    duplicate: bytes | None = None


class Released(msgspec.Struct, frozen=True):
    """A performance secondary has no leases of the mounts that were removed up to `revision` of the primary's `epoch`,
    except for the mounts whose UUIDs are in `leased`."""

    epoch: str
    revision: Count
    leased: tuple[str, ...] = ()


class Report(msgspec.Struct, frozen=True):
    """How a secondary is, once a second to every node of its primary. echo: the stamp of the last answer that it got
    from this node; the primary's contact is as old as that. heirs: see Secondary.
    canary: the latest of the primary's that it has. supported_level: the highest feature level that all its nodes and
    its own secondaries support; 0 if that is unknown. Release 0.2.0 omits it."""

    secondary: str
    epochs: tuple[Epoch, ...]
    site: Site
    state: str
    index: Count
    revision: Count
    lag_ms: int
    echo: float = 0.0
    heirs: tuple[Site, ...] = ()
    canary: Canary | None = None
    released: Released | None = None
    supported_level: int = FeatureLevel.V0_2.value


class Reported(msgspec.Struct, frozen=True):
    """stamp: to be sent back with the next report. epochs, site, upstream: of the primary. head: the newest entry there
    is. siblings: the other secondaries.
    replicated: the revision that all secondaries have reached; 0 from 0.2.0.
    reserved_filters: the filters for ids that have no secondary at present."""

    stamp: float
    epochs: tuple[Epoch, ...]
    site: Site
    head: Count
    stop_writes_after_s: int = 0
    upstream: ReplicationState | None = None
    siblings: tuple[Secondary, ...] = ()
    replicated: Count = 0
    reserved_filters: tuple[Invitation, ...] = ()


class Supersede(msgspec.Struct, frozen=True):
    """A cluster that was promoted informs its old primary: from now on it is a secondary of `site`, by this name."""

    epochs: tuple[Epoch, ...]
    site: Site
    secondary: str
    mode: Mode = Mode.DR


class Accepted(msgspec.Struct, frozen=True):
    """The old primary has understood, and writes no more."""


M = TypeVar("M", bound=msgspec.Struct)

_encoder = msgspec.msgpack.Encoder()


def encode(message: msgspec.Struct) -> bytes:
    """A question or an answer as it travels."""
    if isinstance(message, SecondaryRequest):
        message = msgspec.structs.replace(message, supported_level=NEWEST_LEVEL.value)
    return _encoder.encode(message)


def decode(payload: bytes, form: type[M]) -> M:
    """One that came. Raises InvalidArgument."""
    return decode_message(payload, form, "a message of another cluster")
