"""The target cluster of a migration. Existing data is compared first, and updated only if `write` is set.

There is no journal file: the target's own state shows how far an interrupted run got.
"""

import enum
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cached_property
from typing import Any

from holdfast.client.cluster_status import read_cluster_status
from holdfast.client.durations import format_duration
from holdfast.client.migration.exact_copy import ExactCopy
from holdfast.client.migration.fidelity import CHANGED, CHANGED_FOR_AZURE, CURRENT, find_changes, reads_as
from holdfast.client.migration.model import Document, Listing, Secret, Settings, Version, digest
from holdfast.client.migration.references import replace_ids
from holdfast.client.migration.verification.stores import ClusterStore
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
    WITHHELD = "withheld"
    """A user or role was not written, because a restriction on it is not in the target."""
    EXTRA = "extra"
    """Only the target has the object, or versions that the source has deleted."""
    REMOVED = "removed"


class Target:
    """Compares and writes secrets and documents in the target cluster.

    write: make changes; False for a dry run.
    overwrite: replace content that differs.
    trust_times: treat versions with the source's numbers and timestamps as copied, without reading them.
    prune: remove what the source no longer has.
    """

    def __init__(
        self, client: Client, *, write: bool, overwrite: bool = False, trust_times: bool = False, prune: bool = False
    ) -> None:
        self._client = client
        self._store = ClusterStore(client)
        self._write = write
        self._overwrite = overwrite
        self._trust_times = trust_times
        self._prune = prune
        self._ids: dict[str, str] = {}
        """The target's ID or accessor for each of the source's."""
        self._mounts: dict[str, bool] = {}
        """The KV mounts looked up so far, with trailing slashes, and whether each is versioned."""

    def comparing(self, *, trust_times: bool = False) -> Target:
        """Return a read-only view of the same cluster, for verification."""
        view = Target(self._client, write=False, trust_times=trust_times and self._trust_times)
        view._mounts, view._ids = self._mounts, self._ids
        return view

    def document(self, document: Document) -> tuple[Outcome, str]:
        """Copy a configuration object, such as a policy, mount or role. Return the outcome and a note."""
        if document.mount:
            serving = self._find_mount(document.mount)
            if serving and document.guards:
                return self._compare_mount(document, serving)
            if serving and (document.kind == "mount" or serving != document.mount):
                return Outcome.SAME, ""
        if document.unsupported:
            stored = None if document.verbatim else self._read_document(document)
            if stored is None or _is_initial(document, stored):
                raise FailedPrecondition(document.unsupported)
            return Outcome.SAME, "created manually in the target, and not compared"
        if missing := [id_ for id_ in document.references if id_ not in self._ids]:
            raise FailedPrecondition(f"it refers to {', '.join(missing)}, which could not be copied")
        if document.references:
            ids = {id_: self._ids[id_] for id_ in document.references}
            document = replace(document, data=replace_ids(document.data, ids))
        stored = self._read_document(document)
        if stored is None:
            return Outcome.COPIED, self._write_document(document, None)
        other = _differences(document, stored, document.data)
        if not other:
            return Outcome.SAME, ""
        if _is_initial(document, stored):
            return Outcome.COPIED, self._write_document(document, stored)
        if not self._overwrite:
            return Outcome.DIFFERS, f"the target has a different {', '.join(other)}"
        return Outcome.OVERWRITTEN, self._write_document(document, stored)

    def has(self, document: Document) -> bool:
        """Return whether the target has an object at a document's path."""
        return self._read_document(document) is not None

    def read_vault_mode(self) -> Mapping[str, Any]:
        """Return the cluster's setting of Vault mode; empty if it is unknown."""
        try:
            return self._store.read("sys/config/vault-mode") or {}
        except HoldfastError:  # a namespace, or a token without access
            return {}

    def extra_keys(self, listing: Listing) -> list[str]:
        """Return the keys of a collection that only the target has."""
        keys = (self._store.read(listing.path) or ()) if listing.table else self._store.list_keys(listing.path)
        return sorted(set(keys) - {self._ids.get(name, name) for name in listing.names})

    def is_empty_kv_mount(self, path: str) -> bool:
        """Return whether a path, which has a trailing slash, is a KV mount without secrets."""
        try:
            return self._find_mount(path) == path and next(self.secret_paths(path), None) is None
        except FailedPrecondition, PermissionDenied:  # another engine, or one that the token cannot list
            return False

    def secret_paths(self, folder: str) -> Iterator[str]:
        """Yield the paths of all secrets below a folder, which has a trailing slash."""
        if self._require_mount(folder):
            for key in self._store.list_keys(self.metadata_path(folder).rstrip("/")):
                yield from self.secret_paths(f"{folder}{key}") if key.endswith("/") else [f"{folder}{key}"]

    def metadata_path(self, path: str) -> str:
        """Return the API path that lists a folder, or that deletes a secret with all its versions."""
        mount = self._require_mount(path)
        return f"{mount}metadata/{path.removeprefix(mount)}" if self._mounts[mount] else path

    def remove(self, path: str) -> tuple[Outcome, str]:
        """Delete an object that only the target has, if pruning is enabled. Return the outcome and a note."""
        if not self._prune:
            return Outcome.EXTRA, ""
        if self._write:
            self._client.logical.delete(path)
        return Outcome.REMOVED, ""

    def secret(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        """Copy a secret to a path. Return the outcome and a note."""
        mount = self._require_mount(path)
        if not mount:
            if self._write:
                raise NotFound("no KV mount serves the path in the target")
            return Outcome.COPIED, ""
        place = mount.rstrip("/"), path.removeprefix(mount)
        if not self._mounts[mount]:
            return self._copy_unversioned(path, secret)
        if secret.has_attributes:
            return self._copy_exactly(ExactCopy(self._client, *place), secret)
        outcome, note = self._copy_versioned(*place, secret)
        changes = list(secret.changes)
        if secret.stages and (outcome is Outcome.SAME or (self._write and outcome is not Outcome.DIFFERS)):
            changes += find_changes(self._client, *place, secret, compare_values=not self._trust_times)
        return outcome, "; ".join(filter(None, (note, f"{CHANGED} {', '.join(changes)}" if changes else "")))

    @cached_property
    def _imports_exactly(self) -> bool:
        """Whether the cluster's `import/` accepts version IDs, staging labels, strings and authors."""
        return not read_cluster_status(self._client).version.startswith(("0.1.", "0.2.", "0.3."))

    def _compare_mount(self, document: Document, serving: str) -> tuple[Outcome, str]:
        """Compare a KV mount with the target's mount at `serving`, and replace that mount if it differs and is empty.

        Another KV version has other API paths, so a policy's rule for one secret would miss while `*` still matches.
        """
        if serving != document.mount:
            return Outcome.DIFFERS, f"the target's mount {serving} contains its path"
        other = _differences(document, self._read_document(document) or {}, document.data)
        if self._mounts[serving] != (document.data["options"]["version"] == "2"):
            other.append("KV version")
        if not other:
            return Outcome.SAME, ""
        if not self.is_empty_kv_mount(serving):
            return Outcome.DIFFERS, f"the target has a different {', '.join(other)}: move or disable the target's mount"
        del self._mounts[serving]
        if self._write:
            self._client.logical.delete(document.path)
        self._write_document(document, None)
        return Outcome.COPIED, f"replaces the target's empty mount, which has a different {', '.join(other)}"

    def _find_mount(self, path: str) -> str:
        """Return the mount that serves a path, or "" if the token sees none."""
        try:
            info = self._client.logical.read(f"sys/internal/ui/mounts/{path.rstrip('/')}").data or {}
        except NotFound, PermissionDenied:
            return ""
        mount = f"{str(info['path']).rstrip('/')}/"
        if info["type"] != "kv":
            raise FailedPrecondition(
                f"the target has a {info['type']} engine at this path: choose another path with -to"
            )
        self._mounts[mount] = (info.get("options") or {}).get("version") != "1"
        return mount

    def _require_mount(self, path: str) -> str:
        return max((mount for mount in self._mounts if path.startswith(mount)), key=len, default="")

    def _read_document(self, document: Document) -> Mapping[str, Any] | None:
        """Return the target's object, or None if there is none, and record its ID."""
        if not (response := self._store.read(document.path)):
            return None
        if document.also_read:
            response = {**response, **(self._store.read(document.also_read) or {})}
        stored = document.select(response, document.data) if document.select else response
        if stored is not None and document.source_id:
            self._ids[document.source_id] = stored[document.id_field]
        return stored

    def _write_document(self, document: Document, stored: Mapping[str, Any] | None) -> str:
        """Write a document over what is `stored`, and return the target's warnings.

        A grant or a restriction is read back, because the target may have ignored a field. A new grant that lacks a
        field is deleted again.
        """
        if not self._write:
            if document.source_id:
                self._ids.setdefault(document.source_id, document.source_id)
            return ""
        data = document.data if document.load is None else document.load()
        if document.verbatim:  # an empty string is sent only to clear a field, because enumerations reject it
            data = {name: value for name, value in data.items() if value != "" or (stored or {}).get(name)}
        if document.initial is not None and stored:  # the other settings keep following the cluster's defaults
            data = {name: data[name] for name in _differences(document, stored, data)}
        path = document.written_to or document.path
        warnings = self._client.logical.write(path, data, ignore_unknown=document.verbatim).warnings
        if document.mount:
            self._find_mount(document.mount)
        read_back = document.verbatim or document.grant or document.guards or document.source_id
        if read_back and (other := _differences(document, self._read_document(document) or {}, document.data)):
            problem = f"the target does not store the source's {', '.join(other)}"
            if document.grant and stored is None:
                try:
                    self._client.logical.delete(document.path)
                except HoldfastError as error:  # some configurations cannot be deleted
                    problem += f", and the rest could not be deleted: {error.message}"
            raise FailedPrecondition(problem)
        return "; ".join(warnings)

    def _copy_unversioned(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        if len(secret.versions) > 1 or secret.settings != Settings() or secret.has_attributes:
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

    def _copy_exactly(self, copy: ExactCopy, secret: Secret) -> tuple[Outcome, str]:
        plan = copy.compare(secret, compare_values=not self._trust_times)
        if plan.obstacle:
            return Outcome.DIFFERS, f"{plan.obstacle}: purge the target's secret to copy it again, or use -exclude"
        if plan.has_other_data or plan.outdated:
            if not self._overwrite:
                other = "another current version" if plan.has_other_data else "other attributes or tags"
                return Outcome.DIFFERS, f"the target has {other}"
            outcome = Outcome.OVERWRITTEN
        elif plan.missing:
            outcome = Outcome.UPDATED if plan.newest else Outcome.COPIED
        else:
            outcome = Outcome.SAME
        if self._write:
            copy.apply(plan)
        return outcome, f"{CHANGED_FOR_AZURE} {', '.join(secret.changes)}" if secret.changes else ""

    def _copy_versioned(self, mount: str, path: str, secret: Secret) -> tuple[Outcome, str]:
        try:
            existing = self._client.kv.get_metadata(path, mount=mount)
        except NotFound:
            return Outcome.COPIED, self._append(mount, path, secret, secret.versions)
        to_destroy, to_delete = _removed_in_source(secret, existing)
        if not to_destroy and not to_delete:
            return self._update_versioned(mount, path, secret, existing)
        removed = sorted(to_destroy + to_delete)
        note = f"versions that the source has deleted or destroyed: {', '.join(map(str, removed))}"
        if self._prune and self._write:
            if to_destroy:
                self._client.kv.destroy(path, to_destroy, mount=mount)
            if to_delete:
                self._client.kv.delete(path, to_delete, mount=mount)
        outcome, other = self._update_versioned(mount, path, secret, existing, ignored=removed)
        if outcome is Outcome.DIFFERS:
            return outcome, f"{other}; {note}"
        return Outcome.REMOVED if self._prune else Outcome.EXTRA, note

    def _update_versioned(
        self, mount: str, path: str, secret: Secret, existing: KvMetadata, ignored: Sequence[int] = ()
    ) -> tuple[Outcome, str]:
        """Update a secret that the target already has. The `ignored` versions are not compared."""
        current = secret.versions[-1] if secret.versions else None
        missing = [version for version in secret.versions if version.number > existing.current_version]
        if self._is_prefix(mount, path, secret, existing, ignored):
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

    def _is_prefix(self, mount: str, path: str, secret: Secret, existing: KvMetadata, ignored: Sequence[int]) -> bool:
        """Return whether the target's versions are a prefix of the source's."""
        if not existing.current_version:
            return True
        by_number = {version.number: version for version in secret.versions}
        if existing.current_version not in by_number:
            return False
        common = [version for version in existing.versions if version.version in by_number.keys() - ignored]
        if self._trust_times and all(_alike_by_times(version, by_number[version.version]) for version in common):
            return True
        return self._same(mount, path, [(by_number[version.version], version.version) for version in common])

    def _same(self, mount: str, path: str, pairs: Sequence[tuple[Version, int]]) -> bool:
        """Return whether the source and the target have the same data in every pair of versions.

        pairs: each has a source version and the number of a target version, where 0 means the current version.
        """
        if not pairs:
            return True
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
        if secret.last_updated_by and self._imports_exactly:
            settings["last_updated_by"] = secret.last_updated_by
        is_exact = bool(secret.stages) and self._imports_exactly
        unread = 0
        batch: list[dict[str, Any]] = []
        size = 0
        for version in versions:
            described = _to_import(version, is_exact=is_exact)
            if version.authors and self._imports_exactly:
                described |= version.authors
            length = len(json_codec.dumps(described).encode(errors="surrogatepass"))
            if batch and size + length > REQUEST_BYTES_MAX:
                self._client.logical.write(f"{mount}/import/{path}", {"versions": batch, **settings})
                batch, size = [], 0
            batch.append(described)
            size += length
            unread += "destroyed" in described and not version.destroyed
        if is_exact and secret.stages.get(CURRENT) == versions[-1].number:
            settings["stages"] = dict(secret.stages)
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


def _to_import(version: Version, *, is_exact: bool) -> dict[str, Any]:
    """Convert a version to the format of `import/`. An unreadable version is imported as destroyed."""
    fields: dict[str, Any] = {"version": version.number}
    if version.created is not None:
        fields["created_time"] = version.created.isoformat()
    if version.deletion is not None:
        fields["deletion_time"] = version.deletion.isoformat()
    if is_exact:
        fields["version_id"] = version.id
    if (data := version.load()) is None:
        return fields | {"destroyed": True}
    exact = version.load_exact() if is_exact and version.load_exact else None
    return fields | (dict(exact) if exact is not None and reads_as(exact, data) else {"data": data})


def _removed_in_source(secret: Secret, existing: KvMetadata) -> tuple[list[int], list[int]]:
    """Return the copied versions that the source has since destroyed, and those that it has soft-deleted.

    A version is a copy only if its number and creation time match, so versions written in the target are never listed.
    """
    source = {version.number: version for version in secret.versions}
    copies = [
        (found, version)
        for found in existing.versions
        if (version := source.get(found.version)) and version.created and version.created == found.created_time
    ]
    now = datetime.now(UTC)
    to_destroy = [found.version for found, version in copies if version.destroyed and not found.destroyed]
    to_delete = [
        found.version
        for found, version in copies
        if not (version.destroyed or found.destroyed)
        and _is_past(version.deletion, now)
        and not _is_past(found.deletion_time, now)
    ]
    return to_destroy, to_delete


def _is_past(moment: datetime | None, now: datetime) -> bool:
    return moment is not None and moment <= now


def _differences(document: Document, stored: Mapping[str, Any], wanted: Mapping[str, Any]) -> list[str]:
    """Return the compared fields whose stored value is not the wanted value."""
    return [name for name in document.compared if _normalize(stored.get(name)) != _normalize(wanted.get(name))]


def _is_initial(document: Document, stored: Mapping[str, Any]) -> bool:
    """Return whether an object that always exists is still as it is in a new cluster."""
    return document.initial is not None and not _differences(document, stored, document.initial)


def _alike_by_times(found: KvVersion, version: Version) -> bool:
    return (
        found.created_time is not None
        and (found.created_time, found.deletion_time) == (version.created, version.deletion)
        and (found.destroyed or not version.destroyed)
    )


def _settings_of(existing: KvMetadata) -> Settings:
    after = timedelta(seconds=int(existing.delete_version_after.total_seconds()))
    return Settings(existing.max_versions, existing.cas_required, after, dict(existing.custom_metadata))


def _normalize(value: Any) -> Any:
    """Return a field in a form that ignores list order, surrounding whitespace and the kind of empty value."""
    if isinstance(value, list):
        value = sorted(json_codec.canonical(item) if isinstance(item, dict) else str(item) for item in value)
    return (value.strip() if isinstance(value, str) else value) or None
