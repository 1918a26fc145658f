"""A migration's data: secrets with their history, and documents (everything else). No repr shows a secret."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Protocol

from holdfast.common import json_codec
from holdfast.proto.errors import PermissionDenied


@dataclass(frozen=True)
class Version:
    """One version of a source secret.

    load: reads the data, or returns None if it is gone.
    created, deletion: None if unset or unknown.
    destroyed: the data is known to be permanently destroyed.
    """

    number: int
    load: Callable[[], dict[str, Any] | None] = field(repr=False)
    created: datetime | None = None
    deletion: datetime | None = None
    destroyed: bool = False


@dataclass(frozen=True)
class Settings:
    """A secret's settings and custom metadata, as in `KvMetadata`."""

    max_versions: int = 0
    cas_required: bool = False
    delete_version_after: timedelta = timedelta()
    custom_metadata: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Secret:
    """A source secret. `versions` are those that the source still lists, oldest first and numbered consecutively."""

    versions: Sequence[Version]
    settings: Settings = Settings()
    created: datetime | None = None


@dataclass(frozen=True)
class Item:
    """A secret to copy. `source` is its name in the source, for reports and `-exclude`; `target` is its new path."""

    source: str
    target: str


@dataclass(frozen=True)
class Document:
    """A configuration object that is written to a path and can be read back, such as a policy, mount or role.

    name: its name in the source.
    data: the parameters to write.
    compared: the fields that must match if the object already exists; those of `data` that can be read back.
    also_read: another path that returns some of those fields.
    mount: for a KV mount and its settings, the full mount path with a trailing slash.
    written_to, load: for secret content, a different path to write to and a function that loads the data on demand.
    """

    kind: str
    name: str
    path: str
    data: Mapping[str, Any] = field(repr=False)
    compared: Sequence[str] = ()
    also_read: str = ""
    mount: str = ""
    written_to: str = ""
    load: Callable[[], Mapping[str, Any]] | None = field(default=None, repr=False)


@dataclass(frozen=True)
class LeftOut:
    """Something in the source that is not copied. `reason` says why, and what to do instead."""

    name: str
    reason: str


@dataclass
class Inventory:
    """What to copy, in write order, and what is left out. `refused` lists the paths that the token cannot read."""

    documents: list[Document] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)
    left_out: list[LeftOut] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)

    @contextmanager
    def record_refusal(self, name: str) -> Iterator[None]:
        """Record `name` as refused, and continue, if the enclosed code raises PermissionDenied."""
        try:
            yield
        except PermissionDenied:
            self.refused.append(name)


class Source(Protocol):
    """A secret store to migrate from.

    Any method can raise HoldfastError. Unavailable ends the run; any other error affects only the requested item.
    """

    def inventory(self) -> Inventory:
        """List everything that is selected, without reading any secret."""
        ...

    def read(self, item: Item) -> Secret:
        """Return a secret's metadata and versions, whose data is loaded on demand. Called from several threads."""
        ...


def digest(data: Mapping[str, Any] | None) -> bytes:
    """Return the hash by which contents are compared. It ignores key order, but not the spelling of numbers."""
    return hashlib.sha256(json_codec.dumps(_sorted(data)).encode()).digest()


def without_gaps(numbers: Sequence[int]) -> Iterator[int]:
    """Yield the last run of consecutive version numbers, in descending order."""
    expected = numbers[-1] if numbers else 0
    for number in reversed(numbers):
        if number != expected:
            return
        yield number
        expected -= 1


def _sorted(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _sorted(value[name]) for name in sorted(value)}
    return [_sorted(item) for item in value] if isinstance(value, list) else value
