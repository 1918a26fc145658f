"""The target cluster of a migration. Existing data is compared first, and updated only if `write` is set.

There is no journal file: the target's own state shows how far an interrupted run got.
"""

from __future__ import annotations

import enum
from collections.abc import Sequence
from datetime import timedelta
from typing import Any

from holdfast.client.durations import format_duration
from holdfast.client.migration.model import Document, Secret, Settings, Version, digest
from holdfast.client.results import KvMetadata, KvSecret, KvVersion
from holdfast.client.sync import Client
from holdfast.common import json_codec
from holdfast.proto.errors import FailedPrecondition, HoldfastError, NotFound, PermissionDenied

REQUEST_BYTES_MAX = 768 * 1024
"""The maximum JSON size of one import request. A single version may exceed it."""

VERSIONS_KEPT = 10
"""The target's default for `max_versions`."""


class Outcome(enum.StrEnum):
    """The outcome for one secret or configuration object. With `-dry-run`, the outcome that a real run would have."""

    COPIED = "copied"
    UPDATED = "updated"
    """The target had the earlier versions, and newer ones were appended."""
    SAME = "same"
    OVERWRITTEN = "overwritten"
    DIFFERS = "differs"
    """The target has different content, which was left unchanged."""
    FAILED = "failed"


class Target:
    """Compares and writes secrets and documents in the target cluster.

    write: make changes; False for a dry run.
    overwrite: replace content that differs.
    trust_times: treat versions with the source's numbers and timestamps as copied, without reading them.
    """

    def __init__(self, client: Client, *, write: bool, overwrite: bool = False, trust_times: bool = False) -> None:
        self._client = client
        self._write = write
        self._overwrite = overwrite
        self._trust_times = trust_times
        self._mounts: dict[str, bool] = {}
        """The KV mounts looked up so far, with trailing slashes, and whether each is versioned."""

    def comparing(self, *, trust_times: bool = False) -> Target:
        """Return a read-only view of the same cluster, for verification."""
        view = Target(self._client, write=False, trust_times=trust_times and self._trust_times)
        view._mounts = self._mounts
        return view

    def document(self, document: Document) -> tuple[Outcome, str]:
        """Copy a configuration object, such as a policy, mount or role. Return the outcome and a note."""
        if document.mount:
            serving = self._find_mount(document.mount)
            if serving and (document.kind == "mount" or serving != document.mount):
                return Outcome.SAME, ""
        try:
            stored = dict(self._client.logical.read(document.path).data or {})
            if document.also_read:
                stored |= self._client.logical.read(document.also_read).data or {}
        except NotFound:
            written = self._write_document(document)
            if document.mount:
                self._find_mount(document.mount)
            return Outcome.COPIED, written
        other = [name for name in document.compared if not _is_equivalent(stored.get(name), document.data.get(name))]
        if not other:
            return Outcome.SAME, ""
        if not self._overwrite:
            return Outcome.DIFFERS, f"the target has a different {', '.join(other)}"
        return Outcome.OVERWRITTEN, self._write_document(document)

    def secret(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        """Copy a secret to a path. Return the outcome and a note."""
        mount = max((mount for mount in self._mounts if path.startswith(mount)), key=len, default="")
        if not mount:
            if self._write:
                raise NotFound("no KV mount serves the path in the target")
            return Outcome.COPIED, ""
        place = mount.rstrip("/"), path.removeprefix(mount)
        return self._copy_versioned(*place, secret) if self._mounts[mount] else self._copy_unversioned(path, secret)

    def _find_mount(self, path: str) -> str:
        """Return the mount that serves a path, or "" if the token sees none."""
        try:
            info = self._client.logical.read(f"sys/internal/ui/mounts/{path.rstrip('/')}").data or {}
        except (NotFound, PermissionDenied):
            return ""
        mount = f"{str(info['path']).rstrip('/')}/"
        if info["type"] != "kv":
            raise FailedPrecondition(
                f"the target has a {info['type']} engine at this path: choose another path with -to"
            )
        self._mounts[mount] = (info.get("options") or {}).get("version") != "1"
        return mount

    def _write_document(self, document: Document) -> str:
        if not self._write:
            return ""
        data = document.data if document.load is None else document.load()
        return " ".join(self._client.logical.write(document.written_to or document.path, data).warnings)

    def _copy_unversioned(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        if len(secret.versions) > 1 or secret.settings != Settings():
            raise FailedPrecondition(
                "the target mount is not versioned: enable versioning with `holdfast kv enable-versioning`"
            )
        data = secret.versions[-1].load()
        if data is None:
            raise NotFound("the source no longer has the secret's data")
        try:
            stored = self._client.logical.read(path).data
            if digest(stored) == digest(data):
                return Outcome.SAME, ""
            outcome = Outcome.OVERWRITTEN if self._overwrite else Outcome.DIFFERS
        except NotFound:
            outcome = Outcome.COPIED
        if self._write and outcome is not Outcome.DIFFERS:
            self._client.logical.write(path, data)
        return outcome, "" if outcome is not Outcome.DIFFERS else "the target has other data"

    def _copy_versioned(self, mount: str, path: str, secret: Secret) -> tuple[Outcome, str]:
        try:
            existing = self._client.kv.get_metadata(path, mount=mount)
        except NotFound:
            return Outcome.COPIED, self._append(mount, path, secret, secret.versions)
        current = secret.versions[-1] if secret.versions else None
        missing = [version for version in secret.versions if version.number > existing.current_version]
        if self._is_prefix(mount, path, secret, existing):
            if missing:
                return Outcome.UPDATED, self._append(mount, path, secret, missing)
            other = "" if _settings_of(existing) == secret.settings else "other settings or custom metadata"
        elif current is None or self._same(mount, path, [(current, 0)]):
            return Outcome.SAME, "the current data matches; earlier versions differ"
        else:
            other = "other data"
        if not other:
            return Outcome.SAME, ""
        if not self._overwrite:
            return Outcome.DIFFERS, f"the target has {other}"
        if self._write:
            self._replace(mount, path, secret, existing, with_data=other == "other data")
        return Outcome.OVERWRITTEN, ""

    def _is_prefix(self, mount: str, path: str, secret: Secret, existing: KvMetadata) -> bool:
        """Return whether the target's versions are a prefix of the source's."""
        if not existing.current_version:
            return True
        by_number = {version.number: version for version in secret.versions}
        if existing.current_version not in by_number:
            return False
        common = [version for version in existing.versions if version.version in by_number]
        if self._trust_times and all(_alike_by_times(version, by_number[version.version]) for version in common):
            return True
        return self._same(mount, path, [(by_number[version.version], version.version) for version in common])

    def _same(self, mount: str, path: str, pairs: Sequence[tuple[Version, int]]) -> bool:
        """Return whether the source and the target have the same data in every pair of versions.

        pairs: each has a source version and the number of a target version, where 0 means the current version.
        """
        wanted = [(path, number) for _, number in pairs]
        for (version, _), found in zip(pairs, self._client.kv.get_many(wanted, mount=mount), strict=True):
            if isinstance(found, HoldfastError):
                if isinstance(found, NotFound):
                    return False
                raise found
            assert isinstance(found, KvSecret)
            if digest(found.data) != digest(version.load()):
                return False
        return True

    def _append(self, mount: str, path: str, secret: Secret, versions: Sequence[Version]) -> str:
        """Import versions with their numbers and timestamps, in several requests if they are large. Return a note."""
        if not self._write:
            return ""
        most = secret.settings.max_versions
        crowded = len(versions) > (most or VERSIONS_KEPT)  # a lower maximum applies from the next write
        settings: dict[str, Any] = {
            "max_versions": len(versions) if crowded else most,
            "cas_required": secret.settings.cas_required,
            "delete_version_after": format_duration(secret.settings.delete_version_after),
            "custom_metadata": dict(secret.settings.custom_metadata),
        }
        if not versions:
            self._client.logical.write(f"{mount}/metadata/{path}", settings)
            return ""
        if secret.created is not None:
            settings["created_time"] = secret.created.isoformat()
        unread = 0
        batch: list[dict[str, Any]] = []
        size = 0
        for version in versions:
            described = _to_import(version)
            length = len(json_codec.dumps(described).encode(errors="surrogatepass"))
            if batch and size + length > REQUEST_BYTES_MAX:
                self._client.logical.write(f"{mount}/import/{path}", {"versions": batch, **settings})
                batch, size = [], 0
            batch.append(described)
            size += length
            unread += "data" not in described and not version.destroyed
        self._client.logical.write(f"{mount}/import/{path}", {"versions": batch, **settings})
        if crowded:
            self._client.kv.put_metadata(path, max_versions=most, mount=mount)
        return f"versions without data, because they are deleted or disabled in the source: {unread}" if unread else ""

    def _replace(self, mount: str, path: str, secret: Secret, existing: KvMetadata, *, with_data: bool) -> None:
        """Overwrite the settings and write the source's current data as a new version, keeping existing versions."""
        settings = secret.settings
        data = secret.versions[-1].load() if with_data else None
        if with_data and data is None:
            self._client.kv.delete(path, mount=mount)
        elif data is not None:
            self._client.kv.put(path, data, cas=existing.current_version, mount=mount)
        self._client.kv.put_metadata(
            path,
            max_versions=settings.max_versions,
            cas_required=settings.cas_required,
            delete_version_after=settings.delete_version_after,
            custom_metadata=settings.custom_metadata,
            mount=mount,
        )


def _to_import(version: Version) -> dict[str, Any]:
    """Convert a version to the format of `import/`. An unreadable version is imported as destroyed."""
    fields: dict[str, Any] = {"version": version.number}
    if version.created is not None:
        fields["created_time"] = version.created.isoformat()
    if version.deletion is not None:
        fields["deletion_time"] = version.deletion.isoformat()
    data = version.load()
    return fields | ({"destroyed": True} if data is None else {"data": data})


def _alike_by_times(found: KvVersion, version: Version) -> bool:
    return (
        found.created_time is not None
        and (found.created_time, found.deletion_time) == (version.created, version.deletion)
        and (found.destroyed or not version.destroyed)
    )


def _settings_of(existing: KvMetadata) -> Settings:
    after = timedelta(seconds=int(existing.delete_version_after.total_seconds()))
    return Settings(existing.max_versions, existing.cas_required, after, dict(existing.custom_metadata))


def _is_equivalent(found: Any, wanted: Any) -> bool:
    """Compare a stored field with the written one, ignoring list order, surrounding whitespace and the kind of empty
    value.
    """
    if not found and not wanted:
        return True
    if isinstance(found, str) and isinstance(wanted, str):
        return found.strip() == wanted.strip()
    if isinstance(found, list) and isinstance(wanted, list):
        return sorted(map(str, found)) == sorted(map(str, wanted))
    return bool(found == wanted)
