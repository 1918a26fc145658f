"""Lets a plugin report overdue rotations and revocations, and objects near their expiry.

A plugin declares `attention`, a sequence of `RecordCheck`. The core walks the records, to page and pace the work.
The same checks feed `sys/attention` and the gauges.
"""

import enum
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import dataclass
from datetime import datetime, timedelta

from holdfast.core.plugin.helpers.candidate_index import CandidateIndex
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.records import find
from holdfast.core.request import Operation
from holdfast.storage.view import View, transaction_of

EXPIRY_WARNING = timedelta(days=30)

GRACE = timedelta(minutes=10)
"""How late scheduled work may be before it is reported, if no attempt has failed."""


class Kind(enum.StrEnum):
    """What needs attention."""

    SECRET = enum.auto()
    KEY = enum.auto()
    STATIC_ROLE = enum.auto()
    ROOT_CREDENTIAL = enum.auto()
    ISSUER = enum.auto()
    CERTIFICATE = enum.auto()
    PKI_ROLE = enum.auto()
    TRUSTED_CERTIFICATE = enum.auto()
    CRL = enum.auto()
    LEASE = enum.auto()
    EXTERNAL_ACCOUNT = enum.auto()
    MOUNT = enum.auto()
    DEPENDENCY = enum.auto()
    TASK = enum.auto()
    SUBSCRIPTION = enum.auto()
    ENTITY = enum.auto()


class Reason(enum.StrEnum):
    """Why it needs attention."""

    NOT_REVOKED = enum.auto()
    NOT_ROTATED = enum.auto()
    EXPIRED = enum.auto()
    EXPIRING = enum.auto()
    UNCHECKED = enum.auto()
    RESTORED = enum.auto()
    FALLBACK = enum.auto()
    SKIPPED = enum.auto()
    NEAR_LIMIT = enum.auto()
    NAME_CONFLICT = enum.auto()
    DUPLICATE = enum.auto()
    IRREVERSIBLE = enum.auto()
    HELD = enum.auto()
    NOT_DELIVERED = enum.auto()
    REMOVED = enum.auto()


@dataclass(frozen=True)
class Subject:
    """An object that may need attention."""

    kind: Kind
    path: str
    """Its API path, relative to the mount."""
    revealed_by: tuple[Operation, str]
    """The request that a caller must be allowed to send to learn of the object."""

    @classmethod
    def listed(cls, kind: Kind, path: str) -> Subject:
        """Return an object that appears in the list of its parent path."""
        return cls(kind, path, (Operation.LIST, path[: path.rfind("/") + 1]))

    @classmethod
    def singleton(cls, kind: Kind, path: str) -> Subject:
        """Return an object that no list shows, such as a mount's configuration."""
        return cls(kind, path, (Operation.READ, path))


@dataclass(frozen=True)
class Item:
    """One entry of the report. Its text must not contain secrets."""

    subject: Subject
    reason: Reason
    due: datetime | None = None
    """When the work was due or the object expires, if that is known."""
    last_error: str = ""
    detail: str = ""
    name: str = ""
    """What people call an object whose path has only its ID. It is visible to all who may see the object."""


@dataclass(frozen=True)
class AttentionContext:
    """The context of a check."""

    now: datetime
    default_ttl_s: int = 0
    max_ttl_s: int = 0
    """The TTLs that apply to the mount, whether they are its own or the system's."""

    def check_expiry(self, subject: Subject, expires: datetime | None, detail: str = "") -> list[Item]:
        """Return an item if the object has expired or expires soon."""
        if expires is None or expires > self.now + EXPIRY_WARNING:
            return []
        return [Item(subject, Reason.EXPIRED if expires <= self.now else Reason.EXPIRING, expires, detail=detail)]

    def check_rotation(self, subject: Subject, due: datetime | None, last_error: str = "") -> list[Item]:
        """Return an item if a rotation has failed, or is late for any other reason."""
        if last_error or (due is not None and due <= self.now - GRACE):
            return [Item(subject, Reason.NOT_ROTATED, due, last_error)]
        return []


@dataclass(frozen=True)
class RecordCheck:
    """Checks stored records, without writing or contacting another server."""

    path: str
    """The storage path of one record or, if it ends in "/", of a folder with records at any depth."""
    inspect: Callable[[AttentionContext, StorageView, str], AsyncIterator[Item]]
    """Takes a record's name within the folder, or "" for a single record. The record may not exist."""
    applies: Callable[[Mapping[str, str]], bool] = lambda _options: True
    """Takes a mount's options."""
    is_candidate: Callable[[bytes], bool] | None = None
    """For a large folder: whether a record could ever have an item, at any time and whatever other records hold.

    The gauges then skip the other records until the folder changes.
    """
    index: CandidateIndex | None = None
    """An index of the candidates, which a secrets engine updates. Once it is complete, no other record is read."""

    def may_report(self, record: bytes | None) -> bool:
        """Return whether a record exists, and `is_candidate` accepts it or fails on it."""
        try:
            return record is not None and (self.is_candidate is None or self.is_candidate(record))
        except Exception:  # noqa: BLE001  (a plugin may raise anything; inspecting the record reports the failure)
            return True


async def read_briefly(view: StorageView, path: str) -> bytes | None:
    """Read a record without retaining it in the transaction, for a check that compares many records."""
    if not isinstance(view, View):
        return await view.get(path)
    txn = transaction_of(view)
    mark = txn.read_mark()
    record = await view.get(path)
    txn.discard_reads(mark)
    return record


def check_records[R](
    path: str, record_type: type[R], inspect: Callable[[AttentionContext, str, R], Iterable[Item]]
) -> RecordCheck:
    """Return a check that needs only each record's name and content."""

    async def load_and_inspect(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
        if (record := await find(view, path + name, record_type)) is not None:
            for item in inspect(context, name, record):
                yield item

    return RecordCheck(path, load_and_inspect)
