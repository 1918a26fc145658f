"""What is copied: secrets with their history, and documents, which is everything else. No repr shows a secret."""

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
    """A version as its source has it. load: reads its data, None where that is gone. created, deletion: None if never,
    or not known. destroyed: whether its data is known to be gone for good."""

    number: int
    load: Callable[[], dict[str, Any] | None] = field(repr=False)
    created: datetime | None = None
    deletion: datetime | None = None
    destroyed: bool = False


@dataclass(frozen=True)
class Settings:
    """How a secret is kept, as `KvMetadata` has it."""

    max_versions: int = 0
    cas_required: bool = False
    delete_version_after: timedelta = timedelta()
    custom_metadata: Mapping[str, str] = field(default_factory=dict, repr=False)


@dataclass(frozen=True)
class Secret:
    """versions: those that the source still lists, oldest first, numbered without gaps. created: when it was made."""

    versions: Sequence[Version]
    settings: Settings = Settings()
    created: datetime | None = None


@dataclass(frozen=True)
class Item:
    """A secret by name. source: as the source calls it, for people and `-exclude`. target: the path of its copy."""

    source: str
    target: str


@dataclass(frozen=True)
class Document:
    """What is written to a path and can be read there again: a policy, a mount, a role.

    data: what is written.
    compared: the members that must read the same when it is there already; all of `data` but for what is never shown.
    also_read: another path that shows members of it.
    name: as the source calls it.
    mount: for a mount for secrets and for its settings, its whole path with a slash after it.
    written_to, load: another path to write to, and what, where that is a secret: it is read when it is needed.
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
    """Something that the source has and that is not copied: why, and what to do instead."""

    name: str
    reason: str


@dataclass
class Inventory:
    """What there is to copy, in the order in which it is written, and what is not. refused: what the token may not look
    into."""

    documents: list[Document] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)
    left_out: list[LeftOut] = field(default_factory=list)
    refused: list[str] = field(default_factory=list)

    @contextmanager
    def looking_into(self, name: str) -> Iterator[None]:
        """Note it, and go on, where the token may not."""
        try:
            yield
        except PermissionDenied:
            self.refused.append(name)


class Source(Protocol):
    """A store that secrets come from. Any method may raise a HoldfastError: Unavailable when the source does not
    answer, which ends the run; anything else is about what was asked for."""

    def inventory(self) -> Inventory:
        """Everything that was selected, by name. Reads no secret."""
        ...

    def read(self, item: Item) -> Secret:
        """A secret with all that is known of it; data is read when needed. Called by several threads."""
        ...


def digest(data: Mapping[str, Any] | None) -> bytes:
    """By what contents are compared: exactly, down to the spelling of numbers, whatever the order of members."""
    return hashlib.sha256(json_codec.dumps(_sorted(data)).encode()).digest()


def without_gaps(numbers: Sequence[int]) -> Iterator[int]:
    """Those of the newest numbers, in descending order, that follow one another."""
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
