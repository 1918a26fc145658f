"""The stored records. They belong to one cluster and its DR secondaries.

Requests write:
local/notifications/destinations                      `Destinations`
local/notifications/subscriptions/<namespace>.<name>  `Subscription`

Only the leader's job writes:
local/outbox/position                                 `Position`
local/outbox/messages/<number>                        `Message`
local/outbox/progress/<subscription ID>               `Progress`
local/outbox/attention/<digest>                       `AnnouncedItem`
"""

import enum
from datetime import datetime

import msgspec

from holdfast.core.mounts.scope import ROOT_ID
from holdfast.core.notifications.messages import Format, Message
from holdfast.core.notifications.owner_records import OwnerLogin
from holdfast.core.plugin.requester import Requester
from holdfast.storage.decoding import FORMAT
from holdfast.storage.redacted import Redacted

MOUNT = "sys/notifications/"

PREFIX = "local/notifications"
DESTINATIONS = f"{PREFIX}/destinations"
SUBSCRIPTIONS = f"{PREFIX}/subscriptions"

OUTBOX_NAME = "outbox"
OUTBOX = f"local/{OUTBOX_NAME}"
POSITION = f"{OUTBOX}/position"
MESSAGES = f"{OUTBOX}/messages"
PROGRESS = f"{OUTBOX}/progress"
ANNOUNCED = f"{OUTBOX}/attention"


class State(enum.StrEnum):
    """Whether a subscription's messages arrive."""

    ACTIVE = enum.auto()
    FAILING = enum.auto()
    PAUSED = enum.auto()


class Destinations(msgspec.Struct, frozen=True, kw_only=True):
    """Where messages may be sent."""

    hosts: tuple[str, ...] = ()
    networks: tuple[str, ...] = ()
    """The addresses that are allowed although they are not public."""
    proxied_hosts: tuple[str, ...] = ()
    """The exact hosts that are reached through the node's outbound proxy."""
    format: int = FORMAT


class Position(msgspec.Struct, frozen=True, kw_only=True):
    """A place in one cluster's Raft log. As a record: the events up to this place have been queued."""

    history_id: str
    restore_id: bytes
    index: int
    format: int = FORMAT


class Subscription(Redacted, frozen=True, kw_only=True):
    """A subscription's settings."""

    id: str
    """Differs from that of an earlier subscription with the same name."""
    name: str
    namespace: str
    namespace_uuid: str
    created: datetime
    start: Position
    """The initial position, used until the leader has written a position record."""
    owner: Requester
    """The caller who last set the URL."""
    url: str
    key: bytes
    login: OwnerLogin | None = None
    ca_cert: str = ""
    previous_key: bytes = b""
    previous_key_expires: datetime | None = None
    message_format: Format = Format.STANDARD
    types: tuple[str, ...] = ()
    paths: tuple[str, ...] = ()
    is_paused: bool = False
    is_restored: bool = False
    """Whether it was paused by a restore into a new cluster."""
    is_gone: bool = False
    """Whether it was paused because the receiver responded with 410."""
    authorization: str = ""
    """The value of the `Authorization` header."""
    skip_after: int | None = None
    """The first waiting message is to be skipped if `Progress.done` has this value."""
    updated: datetime | None = None
    """When a request last changed it."""
    format: int = FORMAT

    @property
    def needs_token(self) -> bool:
        """Whether its messages stop when the owner's token ends."""
        return self.login is None or not self.login.is_direct

    @property
    def storage_path(self) -> str:
        """Where it is stored."""
        return subscription_path(self.namespace_uuid, self.name)

    @property
    def api_path(self) -> str:
        """Its path from the root namespace."""
        return f"{self.namespace}{MOUNT}subscriptions/{self.name}"


class Progress(Redacted, frozen=True, kw_only=True):
    """How far a subscription's delivery has come."""

    done: int = 0
    """The number of the last message that was delivered, denied or dropped."""
    gap: Message | None = None
    """Is sent before the waiting messages."""
    waiting: int = 0
    delivered: datetime | None = None
    failing_since: datetime | None = None
    error: str = ""
    warnings: tuple[str, ...] = ()
    """Why the owner would get nothing that a filter selects, or may outlast its user, as of the last survey."""
    has_failed_message: bool = False
    """Whether a message that is not a gap has failed, and none has arrived since."""
    format: int = FORMAT


def subscription_path(namespace_uuid: str, name: str) -> str:
    """Return a subscription's storage path. All are in one folder, so that the leader need not visit each namespace."""
    return f"{SUBSCRIPTIONS}/{namespace_uuid or ROOT_ID}.{name}"


def state_of(subscription: Subscription, progress: Progress) -> State:
    """Return whether a subscription's messages arrive."""
    if subscription.is_paused:
        return State.PAUSED
    return State.FAILING if progress.error else State.ACTIVE
