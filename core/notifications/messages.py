"""The stored records of messages. `records.py` has their paths."""

import enum
import hashlib
from datetime import datetime

import msgspec

from holdfast.core.plugin.attention import Kind, Reason, Subject
from holdfast.core.request import Operation
from holdfast.core.watch.events import Event
from holdfast.storage.decoding import FORMAT
from holdfast.storage.redacted import Redacted

ADDED = "attention/added"
REMOVED = "attention/removed"
REMINDER = "expiry/reminder"
GAP = "gap"
TEST = "test"
"""The types of the messages that are not events."""

ITEM_TYPES = ADDED, REMOVED, REMINDER
"""The types of the messages about an item of `sys/attention`."""


class Format(enum.StrEnum):
    """The form of a message's body."""

    STANDARD = enum.auto()
    SLACK = enum.auto()


class GapReason(enum.StrEnum):
    """Why messages may be missing."""

    OVERFLOW = enum.auto()
    INTERRUPTED = enum.auto()
    MOUNT_CHANGED = enum.auto()
    ACCESS = enum.auto()
    REJECTED = enum.auto()


class AttentionItem(Redacted, frozen=True, kw_only=True):
    """An item of `sys/attention`, without its texts."""

    base: str
    """The path that `path` and `revealed_by` are relative to, from the root namespace."""
    path: str
    kind: Kind
    revealed_by: tuple[Operation, str]
    reason: Reason
    due: datetime | None
    name: str = ""
    """See `Item.name`."""
    reminder_days: int | None = None
    """The last reminder that has become due, as its number of days before `due`."""
    remaining_reason: Reason | None = None
    """In a message about its removal: why the object still needs attention."""

    @property
    def subject(self) -> Subject:
        """The object that needs attention."""
        return Subject(self.kind, self.path, self.revealed_by)

    @property
    def object_key(self) -> tuple[str, str, Kind]:
        """Is equal for the items of one object."""
        return self.base, self.path, self.kind

    @property
    def digest(self) -> str:
        """Identifies the item from one survey to the next."""
        return hashlib.sha256(msgspec.json.encode((*self.object_key, self.reason))).hexdigest()[:32]

    def path_from(self, namespace: str) -> str:
        """Return its path relative to a namespace."""
        return (self.base + self.path).removeprefix(namespace) or "sys/leases/"


class AnnouncedItem(Redacted, frozen=True, kw_only=True):
    """An item that needs attention, and the IDs of the subscriptions that were told of it."""

    item: AttentionItem
    recipients: tuple[str, ...]
    format: int = FORMAT


class Message(Redacted, frozen=True, kw_only=True):
    """Something to send. At most one of `event`, `item` and `gap` is set."""

    id: str
    type: str
    time: datetime
    event: Event | None = None
    item: AttentionItem | None = None
    gap: GapReason | None = None
    recipients: tuple[str, ...] = ()
    """The IDs of subscriptions."""
    format: int = FORMAT
