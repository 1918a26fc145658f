"""The cluster that secrets are copied into. What is there is compared first, and with `write` brought up to date.

Nothing is kept in files: what the target has shows how far an interrupted run has come.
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
"""How much of a history is written at once, in bytes of JSON; one version may be more."""

VERSIONS_KEPT = 10
"""How many versions the target keeps of a secret that does not say."""


class Outcome(enum.StrEnum):
    """What has become of one thing, or would without `-dry-run`."""

    COPIED = "copied"
    UPDATED = "updated"
    """The target had its beginning: versions were added."""
    SAME = "same"
    OVERWRITTEN = "overwritten"
    DIFFERS = "differs"
    """The target has another one, which stays."""
    FAILED = "failed"


class Target:
    """write: whether anything is changed. overwrite: whether other contents are. trust_times: whether versions with the
    numbers and times of the source's count as copied without reading them."""

    def __init__(self, client: Client, *, write: bool, overwrite: bool = False, trust_times: bool = False) -> None:
        self._client = client
        self._write = write
        self._overwrite = overwrite
        self._trust_times = trust_times
        self._mounts: dict[str, bool] = {}
        """The mounts for secrets that were asked for, with a slash after each, and whether they keep versions."""

    def comparing(self, *, trust_times: bool = False) -> Target:
        """The same cluster, to see whether everything has arrived."""
        found = Target(self._client, write=False, trust_times=trust_times and self._trust_times)
        found._mounts = self._mounts
        return found

    def document(self, document: Document) -> tuple[Outcome, str]:
        """Copy a document. Returns also what there is to say."""
        if document.mount:
            serving = self._serving(document.mount)
            if serving and (document.kind == "mount" or serving != document.mount):
                return Outcome.SAME, ""
        try:
            found = dict(self._client.logical.read(document.path).data or {})
            if document.also_read:
                found |= self._client.logical.read(document.also_read).data or {}
        except NotFound:
            written = self._written(document)
            if document.mount:
                self._serving(document.mount)
            return Outcome.COPIED, written
        other = [name for name in document.compared if not _alike(found.get(name), document.data.get(name))]
        if not other:
            return Outcome.SAME, ""
        if not self._overwrite:
            return Outcome.DIFFERS, f"the target has another {', '.join(other)}"
        return Outcome.OVERWRITTEN, self._written(document)

    def secret(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        """Copy a secret to a path. Returns also what there is to say."""
        mount = max((mount for mount in self._mounts if path.startswith(mount)), key=len, default="")
        if not mount:
            if self._write:
                raise NotFound("no mount for secrets serves the path in the target")
            return Outcome.COPIED, ""
        place = mount.rstrip("/"), path.removeprefix(mount)
        return self._versioned(*place, secret) if self._mounts[mount] else self._plain(path, secret)

    def _serving(self, path: str) -> str:
        """The mount that serves a path, which every token may ask for; empty if there is none that it may see."""
        try:
            told = self._client.logical.read(f"sys/internal/ui/mounts/{path.rstrip('/')}").data or {}
        except (NotFound, PermissionDenied):
            return ""
        mount = f"{str(told['path']).rstrip('/')}/"
        if told["type"] != "kv":
            raise FailedPrecondition(f"the target has the engine {told['type']} there: choose another place with -to")
        self._mounts[mount] = (told.get("options") or {}).get("version") != "1"
        return mount

    def _written(self, document: Document) -> str:
        if not self._write:
            return ""
        data = document.data if document.load is None else document.load()
        return " ".join(self._client.logical.write(document.written_to or document.path, data).warnings)

    def _plain(self, path: str, secret: Secret) -> tuple[Outcome, str]:
        if len(secret.versions) > 1 or secret.settings != Settings():
            raise FailedPrecondition(
                "the target's mount keeps no versions: turn them on with `holdfast kv enable-versioning`"
            )
        data = secret.versions[-1].load()
        if data is None:
            raise NotFound("the source has no data of it any more")
        try:
            found = self._client.logical.read(path).data
            if digest(found) == digest(data):
                return Outcome.SAME, ""
            outcome = Outcome.OVERWRITTEN if self._overwrite else Outcome.DIFFERS
        except NotFound:
            outcome = Outcome.COPIED
        if self._write and outcome is not Outcome.DIFFERS:
            self._client.logical.write(path, data)
        return outcome, "" if outcome is not Outcome.DIFFERS else "the target has other data"

    def _versioned(self, mount: str, path: str, secret: Secret) -> tuple[Outcome, str]:
        try:
            here = self._client.kv.get_metadata(path, mount=mount)
        except NotFound:
            return Outcome.COPIED, self._append(mount, path, secret, secret.versions)
        current = secret.versions[-1] if secret.versions else None
        missing = [version for version in secret.versions if version.number > here.current_version]
        if self._begins(mount, path, secret, here):
            if missing:
                return Outcome.UPDATED, self._append(mount, path, secret, missing)
            other = "" if _settings_of(here) == secret.settings else "other settings or custom metadata"
        elif current is None or self._same(mount, path, [(current, 0)]):
            return Outcome.SAME, "its current data; earlier versions differ"
        else:
            other = "other data"
        if not other:
            return Outcome.SAME, ""
        if not self._overwrite:
            return Outcome.DIFFERS, f"the target has {other}"
        if self._write:
            self._replace(mount, path, secret, here, with_data=other == "other data")
        return Outcome.OVERWRITTEN, ""

    def _begins(self, mount: str, path: str, secret: Secret, here: KvMetadata) -> bool:
        """Whether the target's versions are the source's, or the beginning of them."""
        if not here.current_version:
            return True
        known = {version.number: version for version in secret.versions}
        if here.current_version not in known:
            return False
        common = [version for version in here.versions if version.version in known]
        if self._trust_times and all(_alike_by_times(version, known[version.version]) for version in common):
            return True
        return self._same(mount, path, [(known[version.version], version.version) for version in common])

    def _same(self, mount: str, path: str, pairs: Sequence[tuple[Version, int]]) -> bool:
        """Whether versions have the data that the target has under some numbers, 0 standing for the current one."""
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
        """Write versions with their numbers and times: at once, or where they are large in several requests. Returns
        what there is to say about them."""
        if not self._write:
            return ""
        most = secret.settings.max_versions
        crowded = len(versions) > (most or VERSIONS_KEPT)  # a lowered maximum counts from the next write on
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
        waiting: list[dict[str, Any]] = []
        size = 0
        for version in versions:
            described = _described(version)
            length = len(json_codec.dumps(described).encode(errors="surrogatepass"))
            if waiting and size + length > REQUEST_BYTES_MAX:
                self._client.logical.write(f"{mount}/import/{path}", {"versions": waiting, **settings})
                waiting, size = [], 0
            waiting.append(described)
            size += length
            unread += "data" not in described and not version.destroyed
        self._client.logical.write(f"{mount}/import/{path}", {"versions": waiting, **settings})
        if crowded:
            self._client.kv.put_metadata(path, max_versions=most, mount=mount)
        return f"{unread} deleted or disabled in the source came without data" if unread else ""

    def _replace(self, mount: str, path: str, secret: Secret, here: KvMetadata, *, with_data: bool) -> None:
        """Bring the settings and the current data to the source's. Versions that are there stay below it."""
        settings = secret.settings
        data = secret.versions[-1].load() if with_data else None
        if with_data and data is None:
            self._client.kv.delete(path, mount=mount)
        elif data is not None:
            self._client.kv.put(path, data, cas=here.current_version, mount=mount)
        self._client.kv.put_metadata(
            path,
            max_versions=settings.max_versions,
            cas_required=settings.cas_required,
            delete_version_after=settings.delete_version_after,
            custom_metadata=settings.custom_metadata,
            mount=mount,
        )


def _described(version: Version) -> dict[str, Any]:
    """A version as `import/` takes it. One that cannot be read any more is destroyed here."""
    found: dict[str, Any] = {"version": version.number}
    if version.created is not None:
        found["created_time"] = version.created.isoformat()
    if version.deletion is not None:
        found["deletion_time"] = version.deletion.isoformat()
    data = version.load()
    return found | ({"destroyed": True} if data is None else {"data": data})


def _alike_by_times(found: KvVersion, version: Version) -> bool:
    return (
        found.created_time is not None
        and (found.created_time, found.deletion_time) == (version.created, version.deletion)
        and (found.destroyed or not version.destroyed)
    )


def _settings_of(here: KvMetadata) -> Settings:
    after = timedelta(seconds=int(here.delete_version_after.total_seconds()))
    return Settings(here.max_versions, here.cas_required, after, dict(here.custom_metadata))


def _alike(found: Any, wanted: Any) -> bool:
    """Whether a member reads as it was written: nothing is written in many ways, lists have no order, and text may have
    got or lost an end of line."""
    if not found and not wanted:
        return True
    if isinstance(found, str) and isinstance(wanted, str):
        return found.strip() == wanted.strip()
    if isinstance(found, list) and isinstance(wanted, list):
        return sorted(map(str, found)) == sorted(map(str, wanted))
    return bool(found == wanted)
