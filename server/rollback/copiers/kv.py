"""Carries KV secrets. Versions keep their numbers, so applications can go on with check-and-set."""

import json
import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Any

from msgspec.structs import replace

from holdfast.common import json_codec
from holdfast.common.content_digest import changed_fields, content_digest
from holdfast.common.kv_paths import VAULT_ROUTES
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.engines.kv import records
from holdfast.engines.kv.rotation.state import load_rotation
from holdfast.engines.kv.secret import DEFAULT_ATTRIBUTES, MAX_VERSIONS_DEFAULT, Secret
from holdfast.engines.kv.unversioned import decode_unversioned
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound
from holdfast.server.rollback.area import Area, find_differences, for_each
from holdfast.server.rollback.copiers.mounts import is_versioned
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.late_writes import SECRET, has_late_version
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.snapshot import parse_time

_KIND, _METADATA = SECRET, "kv metadata"
_WRITTEN_LATE = "Vault has versions that were written after the cutover: save them, then delete the secret"
_DURATION, _UNITS = re.compile(r"([\d.]+)(h|m(?!s)|s)"), {"h": 3600, "m": 60, "s": 1}


@dataclass(frozen=True)
class _Version:
    """A version that still has its data."""

    data: Data = field(repr=False)
    created: datetime
    deletion: datetime | None


async def carry_kv(area: Area) -> None:
    """Bring a KV mount up to date."""
    assert area.mount is not None
    paths = sorted({*await area.records("meta"), *area.imported("")})
    if not is_versioned(area.mount):
        await for_each(paths, partial(_carry_unversioned, area))
        return
    stored = await records.read_settings(area.view())
    wanted = _settings(stored.max_versions, stored.delete_version_after_s, cas_required=stored.cas_required)
    current = await area.read_vault("config") or _settings(0, 0, cas_required=False)
    digests = area.run.baseline.objects.get(f"sys/kv/{area.imported_path}config")
    is_changed = changed_fields(digests or "{}", _comparable(wanted))
    temporary = ["delete_version_after"] if area.run.is_resumed and is_changed else []
    wanted = _merge(area, "configuration", "config", digests, wanted, current, temporary)
    differs = bool(find_differences(wanted, current))
    if differs and not _may_configure(area, digests, _comparable(wanted), _comparable(current)):
        differs = False
    if differs:
        area.changed("update", "configuration", "config")
        await area.write("config", wanted | {"delete_version_after": "0s"})  # it must not apply to older versions
    await for_each(paths, partial(_carry_versioned, area))
    if differs:
        await area.write("config", wanted)
    if stored.purge_protection:
        reason = "Vault cannot delay the destruction of versions at destroy/ and metadata/"
        area.deny("purge protection", "", reason, ["destroy/*", "metadata/*"])
    if stored.recovery_window_s:
        area.add(Severity.NOT_CARRIED, "recovery window", "", "in Vault, deleting a secret's metadata is permanent")


def _merge(
    area: Area, kind: str, name: str, digests: str | None, ours: Data, current: Data, temporary: Sequence[str]
) -> Data:
    """Return settings with Vault's own changes. temporary: those that an interrupted run may have changed there."""
    compared = {field: value for field, value in _comparable(ours).items() if field not in temporary}
    merged = area.merge(kind, name, digests, compared, _comparable(current))
    return ours | {field: current.get(field) for field in compared if merged[field] != compared[field]}


def _may_configure(area: Area, digests: str | None, wanted: Data, current: Data) -> bool:
    if area.run.has_begun and not current["delete_version_after"]:
        del wanted["delete_version_after"]  # `carry_kv` sets it last
    return area.may_update("configuration", "config", digests, wanted, current)


def _settings(max_versions: int, lifetime_s: int, *, cas_required: bool) -> Data:
    return {"max_versions": max_versions, "cas_required": cas_required, "delete_version_after": go_duration(lifetime_s)}


def _comparable(settings: Data) -> Data:
    """Return the settings of a secret or a mount as the import sends them."""
    lifetime = settings["delete_version_after"]
    seconds = 0 if lifetime.startswith("-") else sum(float(n) * _UNITS[unit] for n, unit in _DURATION.findall(lifetime))
    return {**settings, "delete_version_after": int(seconds)}


def _is_same_data(ours: Data, theirs: Any) -> bool:
    """Compare the data of two secrets. Vault rounds numbers to doubles."""
    return content_digest(ours) == content_digest(theirs)


def _is_rounded(data: Data) -> bool:
    """Return whether the data has an integer that is not a double."""
    text = json_codec.dumps(data)
    return bool(json.loads(text) != json.loads(text, parse_int=float))


async def _carry_unversioned(area: Area, path: str) -> None:
    with area.carrying(_KIND, path):
        record, current = await area.view().get(f"meta/{path}"), await area.read_vault(path)
        data = None if record is None else json_codec.loads(decode_unversioned(record).data)
        if data is None:
            if current is not None and area.may_overwrite(_KIND, path, path, current):
                area.changed("delete", _KIND, path)
                await area.delete(path)
        elif current is None or not _is_same_data(data, current):
            if current is not None and area.was_left_out(path):
                area.report_left_out(_KIND, path)
                return
            if area.imported_detail(path) == content_digest(data) and area.keeps_vault_value(_KIND, path):
                return
            if not area.may_overwrite(_KIND, path, path, current):
                return
            area.changed("create" if current is None else "update", _KIND, path)
            await area.write(path, data, secret=True)


async def _carry_versioned(area: Area, path: str) -> None:
    secret = records.decode_secret(await area.view().get(f"meta/{path}"))
    if secret is not None and secret.gone(area.run.snapshot.runtime.now()):
        secret = None
    if secret is not None:
        await _report_features(area, path, secret)
    with area.carrying(_KIND, path):
        current = await area.read_vault(f"metadata/{path}")
        if current is not None and area.was_left_out(path):
            area.report_left_out(_KIND, path)
        elif secret is not None:
            await _History(area, path, secret, current).carry()
        elif current is not None and has_late_version(area, path, current.get("versions") or {}):
            area.add(Severity.FAILED, _KIND, path, _WRITTEN_LATE)
        elif current is not None:
            digests = (area.imported_detail(path) or "").partition(" ")[2]
            if area.may_update(_METADATA, path, digests, {"custom_metadata": None}, current):
                area.changed("delete", _KIND, path)
                await area.delete(f"metadata/{path}")


async def _report_features(area: Area, path: str, secret: Secret) -> None:
    if secret.guarded or secret.key or any(version.key for version in secret.versions.values()):
        what = "a resource policy" if secret.guarded else "the right to use a transit key"
        area.deny(_KIND, path, f"Vault cannot require {what}", [f"{route}/{path}" for route in VAULT_ROUTES])
    if await load_rotation(area.view(), secret) is not None:
        area.add(Severity.NOT_CARRIED, "rotation", path, "Vault does not rotate KV secrets: its value stays the same")
    if secret.stages:
        reason = "Vault has no stage labels. If AWSCURRENT is not the newest version, a copy of it is added"
        area.add(Severity.NOT_CARRIED, "stage labels", path, reason)


class _History:
    """Brings one versioned secret up to date. current: Vault's metadata."""

    def __init__(self, area: Area, path: str, secret: Secret, current: Data | None) -> None:
        self._area, self._path, self._secret, self._current = area, path, secret, current
        self._now = area.run.snapshot.runtime.now()
        self._newest = secret.newest + (secret.current not in (0, secret.newest))
        self._settings: Data = {
            **_settings(secret.max_versions, secret.delete_version_after_s, cas_required=secret.cas_required),
            "custom_metadata": secret.custom_metadata,
        }
        imported_newest, _, self._digests = (area.imported_detail(path) or "").partition(" ")
        self._has_imported_versions = secret.created <= area.run.imported_at and str(self._newest) == imported_newest
        self._is_same_secret = current is not None and _is_same_time(secret.created, current["created_time"])
        self._kept_versions = set[str]()
        """The numbers of the versions that only Vault has changed."""

    async def carry(self) -> None:
        area, path, current = self._area, self._path, self._current
        action = "create" if current is None else "update"
        versions = await self._load()
        if not self._merge_metadata(versions) or not self._may_change_metadata(versions):
            return
        diverged = {} if current is None else await self._find_diverged(versions)
        kept = [f"version {key}" for key in diverged] if self._has_imported_versions and self._is_same_secret else []
        if kept and area.keeps_vault_value(_KIND, path, kept):
            self._kept_versions.update(diverged)
        elif diverged:
            if self._is_same_secret or has_late_version(area, path, diverged):
                area.add(Severity.FAILED, _KIND, path, _WRITTEN_LATE)
                return
            area.changed("delete", _KIND, path)  # Holdfast has deleted the secret, and created another one
            await area.delete(f"metadata/{path}")
            action, current = "create", None
        first = current["current_version"] + 1 if current else 1
        if any(_is_rounded(version.data) for number, version in versions.items() if number >= first):
            reason = "Vault rounds one of its integers: write that as a string, and have applications parse it"
            area.add(Severity.NOT_CARRIED, "exact numbers", path, reason)
        is_tuned = current and not find_differences(self._settings, current)
        if first <= self._newest or not is_tuned:
            area.changed(action, _KIND, path)
            if area.run.report.dry_run:
                area.run.report.writes += len(range(first, self._newest + 1)) + 1  # the versions and the metadata
                return
            await self._append(versions, first)
            current = await area.read_vault(f"metadata/{path}")
        if await self._set_states(versions, (current or {}).get("versions") or {}):
            area.changed(action, _KIND, path)

    def _merge_metadata(self, versions: dict[int, _Version]) -> bool:
        """Adopt the settings and deletions that only Vault has changed. Return False if its whole secret stays."""
        area = self._area
        path = self._path
        if self._current is None or not self._is_same_secret:
            settings = _comparable(self._settings)
            return not (self._has_imported_versions and area.keeps_unchanged(_KIND, path, self._digests, settings))
        may_have_appended = area.run.is_resumed and not self._has_imported_versions
        temporary = ["max_versions", "delete_version_after"] if may_have_appended else []
        self._settings = _merge(area, _METADATA, path, self._digests, self._settings, self._current, temporary)
        for key, theirs in (self._current.get("versions") or {}).items():
            ours = versions.get(int(key))
            if ours is None or not _is_same_time(ours.created, theirs["created_time"]):
                continue
            if ours.deletion is not None and ours.deletion > area.run.imported_at:
                continue
            name = f"deletion of version {key}"
            is_deleted = ours.deletion is not None
            merged = area.merge(_METADATA, path, self._digests, {name: is_deleted}, {name: self._is_deleted(theirs)})
            if merged[name] != is_deleted:
                self._kept_versions.add(key)
        return True

    def _may_change_metadata(self, versions: dict[int, _Version]) -> bool:
        """Return whether Vault's settings and deletions are as imported or as wanted, or their loss is accepted."""
        area, path, current = self._area, self._path, self._current
        digests = self._digests
        if current is None:
            is_imported = digests and self._secret.created <= area.run.imported_at
            return not is_imported or area.may_recreate(_KIND, path)
        if not self._is_same_secret and parse_time(current["created_time"]) > area.run.imported_at:
            digests = ""
        wanted, theirs = _comparable(self._settings), _comparable(current)
        if area.run.has_begun and not (self._is_same_secret and self._has_imported_versions):
            del wanted["max_versions"], wanted["delete_version_after"]  # `_append` sets them last
        for key, version in (current.get("versions") or {}).items():
            ours = versions.get(int(key))
            if ours and key not in self._kept_versions and _is_same_time(ours.created, version["created_time"]):
                name = f"deletion of version {key}"
                if self._is_deleted(version) != (ours.deletion is not None and ours.deletion <= self._now):
                    wanted[name], theirs[name] = ours.deletion is not None, bool(version["deletion_time"])
        return area.may_update(_METADATA, path, digests, wanted, theirs)

    async def _load(self) -> dict[int, _Version]:
        secret, versions = self._secret, {}
        ctx, view = await self._area.run.snapshot.context(self._area.scope, f"{self._area.mount_path}data/{self._path}")
        for number, version in secret.versions.items():
            if version.destroyed:
                continue
            enabled = replace(secret, versions={number: replace(version, attributes=DEFAULT_ATTRIBUTES)})
            try:
                data = await records.read_version(ctx, view, enabled, number)
            except FailedPrecondition, InvalidArgument, NotFound:
                reason = "its transit key does not decrypt a version, which is destroyed in Vault"
                self._area.add(Severity.NOT_CARRIED, _KIND, self._path, reason)
                continue
            is_hidden = version.attributes.disabled or secret.deleted is not None
            versions[number] = _Version(data, version.created, self._now if is_hidden else version.deletion)
        if self._newest > secret.newest and secret.current in versions:
            versions[self._newest] = versions[secret.current]
        return versions

    async def _find_diverged(self, versions: dict[int, _Version]) -> dict[str, Data]:
        """Return the metadata of Vault's versions that are not Holdfast's versions of the same number."""
        assert self._current is not None
        diverged = {}
        for key, theirs in (self._current.get("versions") or {}).items():
            ours = versions.get(int(key))
            if ours is None:
                matches = int(key) <= self._newest
            elif _is_same_time(ours.created, theirs["created_time"]):
                matches = not theirs["destroyed"]
            elif theirs["destroyed"] or self._is_deleted(theirs):  # an earlier run wrote it, unless it is older
                is_deleted = ours.deletion is not None and ours.deletion <= self._now
                matches = is_deleted and not theirs["destroyed"] and parse_time(theirs["created_time"]) > ours.created
            else:
                read = await self._area.read_vault(f"data/{self._path}", version=key) or {}
                matches = _is_same_data(ours.data, read.get("data"))
            if not matches:
                diverged[key] = theirs
        return diverged

    def _is_deleted(self, version: Data) -> bool:
        now = self._area.run.snapshot.runtime.now()
        return bool(version["deletion_time"]) and parse_time(version["deletion_time"]) <= now

    async def _append(self, versions: dict[int, _Version], first: int) -> None:
        """Write the missing versions. One without data is written empty, so that the next has the right number."""
        area, path, applied = self._area, self._path, None
        span = self._newest - min(versions, default=self._newest) + 1
        room = {"max_versions": span} if span > (self._settings["max_versions"] or MAX_VERSIONS_DEFAULT) else {}
        for number in range(first, self._newest + 1):
            version = versions.get(number)
            remaining_s = (version.deletion - self._now).total_seconds() if version and version.deletion else 0
            lifetime = go_duration(max(1, int(remaining_s)) if remaining_s > 0 else 0)
            if (settings := {**self._settings, **room, "delete_version_after": lifetime}) != applied:
                await area.write(f"metadata/{path}", applied := settings)
            data = {"data": version.data if version else {}, "options": {"cas": number - 1}}
            await area.write(f"data/{path}", data, secret=True)
        if applied != self._settings:
            await area.write(f"metadata/{path}", self._settings)

    async def _set_states(self, versions: dict[int, _Version], theirs: dict[str, Data]) -> bool:
        """Delete, undelete and destroy versions. Return whether there were any."""
        numbers: dict[str, list[int]] = {"destroy": [], "delete": [], "undelete": []}
        for key, version in theirs.items():
            if key in self._kept_versions:
                continue
            ours = versions.get(int(key))
            if ours is None:
                numbers["destroy"] += [] if version["destroyed"] else [int(key)]
            elif (is_deleted := ours.deletion is not None and ours.deletion <= self._now) != self._is_deleted(version):
                numbers["delete" if is_deleted else "undelete"].append(int(key))
        for route, selected in numbers.items():
            if selected:
                await self._area.write(f"{route}/{self._path}", {"versions": selected})
        return any(numbers.values())


def _is_same_time(ours: datetime, theirs: str) -> bool:
    return abs((ours - parse_time(theirs)).total_seconds()) < 2e-6
