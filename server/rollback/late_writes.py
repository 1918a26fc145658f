"""Finds the secrets and keys that were written in Vault after the import's snapshot, before their mount is cleared."""

from collections.abc import AsyncIterator, Iterable, Mapping
from datetime import UTC, datetime
from typing import Any

from holdfast.server.rollback.area import Area, for_each
from holdfast.server.rollback.copiers.objects import Data
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.snapshot import parse_time

SECRET = "kv secret"  # noqa: S105
KEY = "transit key"


def has_late_version(area: Area, path: str, versions: Mapping[str, Data]) -> bool:
    """Return whether the import lacked one of these versions of a secret. Vault ran until after the import began."""
    newest = (area.imported_detail(path) or "").partition(" ")[0]
    if not area.was_imported(path) or (newest.isdecimal() and any(int(number) > int(newest) for number in versions)):
        return bool(versions)
    return any(parse_time(version["created_time"]) > area.run.imported_at for version in versions.values())


def key_creation_time(current: Data, number: int) -> datetime:
    """Return when Vault created a version of a transit key. It does not say that for an HMAC key."""
    entry = (current.get("keys") or {}).get(str(number)) or {}
    return datetime.fromtimestamp(entry, UTC) if isinstance(entry, int) else parse_time(entry.get("creation_time"))


async def may_delete_unversioned(area: Area, paths: Iterable[str]) -> bool:
    """Return whether all these unversioned secrets may be deleted from Vault."""
    results = set[bool]()

    async def check(path: str) -> None:
        current = await area.read_vault(path)
        results.add(current is None or area.may_overwrite(SECRET, path, path, current))

    await for_each(paths, check)
    return all(results)


async def may_disable_engine(area: Area, entry: Mapping[str, Any]) -> bool:
    """Return whether an engine may be disabled with its secrets or keys. entry: Vault's, from its mount table."""
    late = []
    if entry["type"] in ("kv", "generic"):
        if (entry.get("options") or {}).get("version") != "2":
            return await may_delete_unversioned(area, [path async for path in _walk(area, "")])
        async for path in _walk(area, "metadata/"):
            metadata = await area.read_vault(f"metadata/{path}") or {}
            if has_late_version(area, path, metadata.get("versions") or {}):
                late.append((SECRET, path))
    elif entry["type"] == "transit":
        for name in await area.list_vault("keys"):
            key = await area.read_vault(f"keys/{name}") or {}
            created = key_creation_time(key, key.get("latest_version", 0))
            if not area.was_imported(f"keys/{name}") or created > area.run.imported_at:
                late.append((KEY, name))
    reason = "Vault has a version that Holdfast never had: save it, because the rollback disables its mount"
    results = [area.confirm(Severity.OVERWRITTEN, kind, name, reason) for kind, name in late]
    return all(results)


async def _walk(area: Area, folder: str) -> AsyncIterator[str]:
    for name in await area.list_vault(folder):
        if name.endswith("/"):
            async for below in _walk(area, folder + name):
                yield name + below
        else:
            yield name
