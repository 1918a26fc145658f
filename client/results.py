"""The immutable results of KV and logical calls. No repr shows a secret."""

import enum
from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any

from holdfast.client.logical_response import LogicalResponse as LogicalResponse


@dataclass(frozen=True)
class KvAuthor:
    """Who changed a secret."""

    actor: str
    """The token's display name."""
    operation: str
    entity_id: str
    """Empty for a token without an entity."""
    client_id: str


@dataclass(frozen=True)
class KvVersion:
    """One version of a secret. Times are in UTC.

    version: starts at 1.
    deletion_time: None unless the version is deleted; in the future if the secret has `delete_version_after`.
    """

    version: int
    created_time: datetime | None
    deletion_time: datetime | None = None
    destroyed: bool = False
    created_by: KvAuthor | None = field(default=None, compare=False)
    """Like `deleted_by`, it is set only by `get_metadata`, and only if it was recorded."""
    deleted_by: KvAuthor | None = field(default=None, compare=False)


@dataclass(frozen=True)
class KvSecret:
    """A version of a secret, with its data.

    data: the JSON object exactly as written, or None if the version is deleted or destroyed. Omitted from repr.
    """

    version: int
    created_time: datetime | None
    deletion_time: datetime | None = None
    destroyed: bool = False
    custom_metadata: Mapping[str, str] = field(default_factory=dict, repr=False)
    data: dict[str, Any] | None = field(default=None, repr=False)


@dataclass(frozen=True)
class KvMetadata:
    """A secret's metadata.

    max_versions: 0 means the default of 10.
    versions: the retained versions, in ascending order.
    """

    current_version: int
    oldest_version: int
    created_time: datetime | None
    updated_time: datetime | None
    max_versions: int
    cas_required: bool
    delete_version_after: timedelta
    custom_metadata: Mapping[str, str] = field(repr=False)
    versions: tuple[KvVersion, ...]
    last_updated_by: KvAuthor | None = field(default=None, compare=False)
    readable_names: Mapping[str, str] = field(default_factory=dict, compare=False, repr=False)
    """The authors' names by entity ID, for display only: a name may come from a claim, and need not be unique."""


class KvEventKind(enum.Enum):
    """The kind of a watch event."""

    WRITTEN = "written"
    """A new version was written."""
    DELETED = "deleted"
    """The current version was soft-deleted."""
    DESTROYED = "destroyed"
    """A version was permanently destroyed; version 0 means the whole secret."""
    METADATA = "metadata"
    """Any other change: to the settings, to an older version, or an undelete."""
    RESYNCHRONIZE = "resynchronize"
    """Changes were dropped, so any watched secret may have changed."""
    STANDING = "standing"
    """The watch is established, and every later change will be reported."""
    HEARTBEAT = "heartbeat"
    """All changes up to some point in time have been reported; see `KvWatch.age_s`."""


@dataclass(frozen=True)
class KvEvent:
    """A watch event.

    revision: all changes up to this revision have been reported. It is the same on all nodes, and 0 if unknown.
    path, version: the secret and version that changed.
    """

    kind: KvEventKind
    revision: int
    path: str = field(default="", repr=False)
    version: int = 0


@dataclass(frozen=True)
class KeyPage:
    """One page of a listing. `next_page_token` is empty on the last page."""

    keys: tuple[str, ...] = field(repr=False)
    next_page_token: str = field(default="", repr=False)
