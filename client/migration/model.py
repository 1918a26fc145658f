"""A migration's data: secrets with their history, and documents (everything else). No repr shows a secret."""

import hashlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from typing import Any, Protocol

from holdfast.client.migration.snapshot.report import Finding, Severity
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
    id: str = ""
    """The source's ID of the version, which the target's AWS API serves too."""
    load_exact: Callable[[], Mapping[str, str] | None] | None = field(default=None, repr=False)
    """Reads the source's string as `text`, or its bytes in base64 as `binary`. Returns None if the data is gone."""
    authors: Mapping[str, Any] = field(default_factory=dict)
    """Vault's `created_by` and `deleted_by`, if the source recorded them."""
    attributes: Mapping[str, Any] = field(default_factory=dict, repr=False)
    """For an exact copy from Azure: the parameters of the KV engine's `attributes/`, with times as datetime or None."""
    updated: datetime | None = None
    """When the attributes last changed."""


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
    stages: Mapping[str, int] = field(default_factory=dict)
    """The version number of each staging label, for a source that has them."""
    changes: Sequence[str] = ()
    """What the source's clients will find changed in the target, such as the name."""
    last_updated_by: Mapping[str, str] | None = None

    @property
    def has_attributes(self) -> bool:
        """Whether the versions are to be copied with their attributes (`exact_copy.py`)."""
        return any(version.attributes for version in self.versions)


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
    written_to, load: a different path to write to; for secret content, a function that loads the data on demand.
    select: converts what `path` returns to the form of `data`, or to None if the object does not exist. Its second
        argument is `data` with the target's IDs.
    initial: for an object that always exists, its fields in a new cluster. These are replaced without `-overwrite`.
    source_id, id_field: the ID by which other documents refer to this object, and the field with its ID in the target.
    references: the source IDs in `data`, which are replaced with the target's.
    guards: for a restriction, the name prefixes of the grants to withhold if the restriction is not in the target.
    grant: the object gives access, as a user or a role does. It is written after all restrictions.
    verbatim: `data` is a Vault response, so it includes empty and read-only fields.
    unsupported: why a restriction cannot be copied. It fails until it is excluded or, unless it is `verbatim`, until
        the operator creates an object at `path`.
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
    select: Callable[[Mapping[str, Any], Mapping[str, Any]], Mapping[str, Any] | None] | None = None
    initial: Mapping[str, Any] | None = field(default=None, repr=False)
    source_id: str = ""
    id_field: str = "id"
    references: Sequence[str] = ()
    guards: Sequence[str] = ()
    grant: bool = False
    verbatim: bool = False
    unsupported: str = ""


@dataclass(frozen=True)
class Listing:
    """A complete collection in the source, used to find the objects that only the target has.

    path: the path in the target that lists the collection.
    names: the source's keys, or its IDs if the collection is listed by ID.
    prefix: precedes a key in reports and for `-exclude`.
    removable: `-prune` may delete the objects. False if that would also delete their contents or key material.
    table: `path` is read instead of listed, and its fields are the keys.
    guards: returns the name prefixes of the source's grants that would get the object with a key from the target.
    """

    kind: str
    path: str
    names: frozenset[str]
    prefix: str
    removable: bool = True
    table: bool = False
    guards: Callable[[str], Sequence[str]] | None = None


@dataclass(frozen=True)
class Folder:
    """A selected KV folder in the source and its path in the target, both with a trailing slash."""

    source: str
    target: str


@dataclass
class Inventory:
    """What to copy, in write order, and what is left out.

    denied: the paths that the token cannot read.
    unknown_restrictions: for each refused path that can hold restrictions, the name prefixes of the grants it guards.
    listings, folders: where to look for objects and secrets that only the target has.
    excludes: returns whether the operator excluded a name.
    whole: the whole store is selected, so the target must have nothing else.
    """

    documents: list[Document] = field(default_factory=list)
    items: list[Item] = field(default_factory=list)
    left_out: list[Finding] = field(default_factory=list)
    denied: list[str] = field(default_factory=list)
    unknown_restrictions: dict[str, Sequence[str]] = field(default_factory=dict)
    listings: list[Listing] = field(default_factory=list)
    folders: list[Folder] = field(default_factory=list)
    excludes: Callable[[str], bool] = lambda _: False
    whole: bool = False
    has_strict_rules: bool = False
    """The source's policies have the rules of `strict_rules` for lists, as OpenBao's do."""

    @contextmanager
    def record_denial(self, name: str, guards: Sequence[str] = ()) -> Iterator[None]:
        """Record `name` as refused, and continue, if the enclosed code raises PermissionDenied.

        guards: the name prefixes of the grants that restrictions under `name` can apply to.
        """
        try:
            yield
        except PermissionDenied:
            if self.excludes(name.rstrip("/")):
                return
            if name not in self.denied:
                self.denied.append(name)
            if guards:
                self.unknown_restrictions[name] = guards

    def report(self, severity: Severity, kind: str, name: str, reason: str) -> None:
        """Record a finding, unless the operator excluded its object."""
        if not self.excludes(name.rstrip("/")):
            self.left_out.append(Finding(severity, kind, name, reason))

    def leave_out(self, name: str, reason: str) -> None:
        """Name something that cannot be copied through an API. reason: why, and what to do instead."""
        self.report(Severity.LEFT_OUT, "manual step", name, reason)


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
