"""Lets a plugin list what outlives the person who created it, as its attribute `creations` (see `core/removal`)."""

import enum
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime

import msgspec

from holdfast.core.plugin.internal.context import Caller, StorageView

Creators = tuple[str, ...] | msgspec.UnsetType
"""The IDs of the entities from whose tokens an object descends, the nearest last. Unset if that is unknown."""

CREATORS_MAX = 16


class CreationKind(enum.StrEnum):
    """The kinds of object that may serve an application after their creator has left."""

    ORPHAN_TOKEN = enum.auto()
    ACCESS_KEY = enum.auto()
    SECRET_ID = enum.auto()
    ROTATION = enum.auto()


@dataclass(frozen=True, kw_only=True, repr=False)
class Creation:
    """An object that is in effect."""

    kind: CreationKind
    path: str
    """The API path that created it, relative to its mount."""
    key: str
    """Identifies its record to the plugin."""
    creators: Creators
    created: datetime
    expires: datetime | None = None
    accessor: str = ""


@dataclass(frozen=True)
class Creations:
    """How to find and revoke a mount's objects. `revoke` must only use the view, and must accept a missing object."""

    find: Callable[[StorageView], AsyncIterator[Creation]]
    revoke: Callable[[StorageView, Creation], Awaitable[None]]


def creators_of(caller: Caller) -> Creators:
    """Return the creators to store with an object that a caller creates."""
    token = caller.token
    inherited = () if token is None else token.creators or ()
    if caller.entity_id:
        return (*(one for one in inherited if one != caller.entity_id), caller.entity_id)[-CREATORS_MAX:]
    return msgspec.UNSET if token is not None and token.has_unknown_creator else inherited
