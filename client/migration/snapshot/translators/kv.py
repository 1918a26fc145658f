"""Translates KV mounts: version 1, and version 2 with every version, its times and its state.

Version 2 stores protobuf messages under the mount's `backend_aware_uuid`:

    config              1 max_versions, 2 cas_required, 3 delete_version_after
    metadata/<name>     1 path, 2 versions, 4 oldest version, 5 created, 6 updated, 7 to 9 as in config,
                        10 custom metadata, 11 last actor; a version has 1 created, 2 deleted, 3 destroyed,
                        4 creating actor, 5 deleting actor
    versions/<hash>     1 the data as JSON

The other fields count metadata updates, or are OpenBao's. None of them restricts access.
"""

import hashlib
from collections.abc import Iterator
from typing import Any, NamedTuple

from holdfast.client.migration.snapshot.errors import MalformedRecord
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.records import parse_json
from holdfast.client.migration.snapshot.scope import BATCH_BYTES_MAX, Scope, Step

VERSIONS_MAX = 10_000
"""The most versions that Holdfast retains of one secret."""

_VERSIONS_PER_REQUEST = 1000
_KIND, _CONFIG = "kv secret", "kv configuration"
_IMPORT_PATH = "import-snapshot"
_ACTOR_FIELDS = ("actor", "operation", "entity_id", "client_id")


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for a mount's configuration and secrets."""
    if scope.mount.options.get("version") == "2":
        return _VersionedMount(scope).translate()
    return scope.batches(_KIND, "", "secrets", _read_unversioned(scope), operation="patch")


def _read_unversioned(scope: Scope) -> Iterator[tuple[str, dict[str, Any]]]:
    for path in scope.records.names():
        with scope.translating(_KIND, path):
            yield path, {"path": path, "data": _parse_data(scope.records.read(path))}


def _parse_data(text: bytes) -> dict[str, Any]:
    data = parse_json(text)
    if not isinstance(data, dict):
        raise MalformedRecord("the secret is not a JSON object")
    return data


class _Settings(NamedTuple):
    """The settings that a mount and a secret store in consecutive fields. Zero means unset."""

    max_versions: int
    cas_required: bool
    delete_version_after_s: int

    @classmethod
    def read(cls, message: Message, first: int) -> _Settings:
        return cls(message.integer(first), message.flag(first + 1), message.message(first + 2).integer(1))


class _Version(NamedTuple):
    """A version of a secret. `data_name` is the name of the record with its data."""

    number: int
    metadata: Message
    data_name: str


class _VersionedMount:
    """Translates one version 2 mount."""

    def __init__(self, scope: Scope) -> None:
        self._scope = scope
        self._prefix = f"{scope.mount.entry['backend_aware_uuid']}/"
        self._records = scope.records.under(self._prefix)
        self._salt = b""
        self._defaults = _Settings(0, False, 0)
        self._large: list[str] = []
        """The metadata records of the secrets whose versions do not fit into one batch."""

    def translate(self) -> Iterator[Step]:
        scope, records = self._scope, self._records
        yield from self._translate_config()
        with scope.translating(_KIND, "*"):  # without the salt, no version's data can be found
            self._salt = records.read("salt") if "salt" in records else b""
        if scope.has_failed(_KIND, "*"):
            scope.records.claim_all()
            return
        yield from scope.batches(_KIND, _IMPORT_PATH, "secrets", self._read_small_secrets())
        for name in self._large:
            yield from self._translate_large_secret(name)
        # The keys that encrypt names, the upgrade marker, and data that no metadata refers to.
        records.ignore("policy/", "archive/", "upgrading", "versions/")
        if unconverted := sum(not name.startswith(self._prefix) for name in scope.records.unclaimed()):
            reason = f"Vault was still converting {unconverted:,} secrets to KV version 2; take a new snapshot later"
            scope.leave_out(_KIND, "*", reason)
            scope.records.claim_all()

    def _translate_config(self) -> Iterator[Step]:
        scope = self._scope
        if "config" not in self._records:
            return
        try:
            self._defaults = _Settings.read(self._records.message("config"), 1)
        except MalformedRecord as error:
            reason = f"{error}, so writes need check-and-set and retain every version until you write the configuration"
            scope.withhold(_CONFIG, "config", reason)
            self._defaults = _Settings(VERSIONS_MAX, True, 0)
        yield scope.step(_CONFIG, "config", "config", self._convert_settings("config", self._defaults))

    def _read_small_secrets(self) -> Iterator[tuple[str, dict[str, Any]]]:
        for name in self._records.names("metadata/"):
            try:
                metadata = self._records.message(f"metadata/{name}")
                path = metadata.string(1)
            except MalformedRecord as error:
                self._scope.leave_out(_KIND, f"(the encrypted name {name})", str(error))
                continue
            with self._scope.translating(_KIND, path):
                versions = self._list_versions(path, metadata)
                size = sum(self._records.size(version.data_name) for version in versions)
                if size > BATCH_BYTES_MAX or len(versions) > _VERSIONS_PER_REQUEST:
                    self._large.append(name)
                else:
                    history = [self._read_version(path, version) for version in versions]
                    yield path, {**self._read_secret(metadata), "versions": history}

    def _translate_large_secret(self, name: str) -> Iterator[Step]:
        """Yield a step for each version, newest first, so that a rejection never makes an older version current."""
        metadata = self._records.message(f"metadata/{name}")
        path = metadata.string(1)
        with self._scope.translating(_KIND, path):
            secret = self._read_secret(metadata)
            for index, version in enumerate(reversed(self._list_versions(path, metadata))):
                entry = {**secret, "versions": [self._read_version(path, version)]}
                label = f"{path} (version {version.number} and older)" if index else path
                yield self._scope.step(_KIND, label, _IMPORT_PATH, {"secrets": [entry]}, counted=not index)
                if self._scope.has_failed(_KIND, label):
                    return

    def _read_secret(self, metadata: Message) -> dict[str, Any]:
        """Return a secret's parameters other than its versions."""
        path, oldest = metadata.string(1), metadata.integer(4)
        if (excess := len(metadata.blobs(2)) - VERSIONS_MAX) > 0:
            reason = f"Holdfast retains at most {VERSIONS_MAX:,} versions"
            self._scope.leave_out(_KIND, f"{path} (the {excess:,} oldest versions)", reason)
            oldest = metadata.integer(3) - VERSIONS_MAX + 1
        settings = _Settings.read(metadata, 7)
        if settings.delete_version_after_s and self._defaults.delete_version_after_s < 0:
            self._scope.note("kv setting", path, "imported without delete_version_after, which the mount disables")
            settings = settings._replace(delete_version_after_s=0)
        return _without_defaults(
            path=path,
            created_time=_format_time(metadata, 5),
            updated_time=_format_time(metadata, 6),
            oldest_version=oldest,
            custom_metadata=metadata.string_map(10),
            last_updated_by=_read_actor(metadata, 11),
            **self._convert_settings(path, settings),
        )

    def _convert_settings(self, name: str, settings: _Settings) -> dict[str, Any]:
        if settings.max_versions > VERSIONS_MAX:
            text = f"max_versions is {settings.max_versions:,}, but Holdfast retains at most {VERSIONS_MAX:,} versions"
            self._scope.note("kv setting", name, text)
        return _without_defaults(
            max_versions=settings.max_versions,
            cas_required=settings.cas_required,
            delete_version_after=max(settings.delete_version_after_s, 0),
        )

    def _read_version(self, path: str, version: _Version) -> dict[str, Any]:
        number, metadata, data_name = version
        entry = _without_defaults(
            version=number,
            created_time=_format_time(metadata, 1),
            deletion_time=_format_time(metadata, 2),
            created_by=_read_actor(metadata, 4),
            deleted_by=_read_actor(metadata, 5),
        )
        if not metadata.flag(3):
            try:
                return entry | {"data": _parse_data(self._records.message(data_name).blob(1))}
            except MalformedRecord as error:
                problem = str(error) if data_name in self._records else "the snapshot has no data for this version"
            reason = f"{problem}, so it is imported as destroyed"
            self._scope.leave_out("kv version", f"{path} (version {number})", reason)
        return entry | {"destroyed": True}

    def _list_versions(self, path: str, metadata: Message) -> list[_Version]:
        """Return the versions to import, oldest first."""
        stored = {entry.integer(1): entry.message(2) for entry in metadata.messages(2)}
        if max(stored, default=0) != metadata.integer(3):
            raise MalformedRecord("the secret's current version is not its newest version")
        versions = []
        for number in sorted(stored)[-VERSIONS_MAX:]:
            digest = hashlib.sha256(self._salt + f"{path}|{number}".encode()).hexdigest()
            versions.append(_Version(number, stored[number], f"versions/{digest[:3]}/{digest[3:]}"))
        return versions


def _read_actor(message: Message, number: int) -> dict[str, Any]:
    """Return who made a change. OpenBao has integers in some of these fields."""
    try:
        actor = message.message(number)
        return _without_defaults(**{name: actor.string(field) for field, name in enumerate(_ACTOR_FIELDS, 1)})
    except MalformedRecord:
        return {}


def _format_time(message: Message, number: int) -> str | None:
    moment = message.time(number)
    return None if moment is None else moment.isoformat()


def _without_defaults(**parameters: Any) -> dict[str, Any]:
    return {name: value for name, value in parameters.items() if value}
