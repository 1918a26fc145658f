"""Keeps a change that a failover left unreplicated from destroying or exposing the keys of an Azure vault."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.names import paced
from holdfast.engines.pki.managed import store as certificates
from holdfast.engines.pki.managed.model import EarlierVersion, ManagedCertificate
from holdfast.engines.transit import store as keys
from holdfast.engines.transit.keyring import Key
from holdfast.engines.transit.soft_delete import PURGE, decode_deleted
from holdfast.server.replication.unsent.change import Plan
from holdfast.storage.transaction import Transaction

_NAMED_FOLDERS = {
    "transit": (keys.KEYS, keys.DELETED, keys.DUE, PURGE),
    "pki": (certificates.FOLDER, certificates.DUE, certificates.MOVING),
}
"""The folders whose paths end in an object's name. The paths of its other records contain its id."""

_BLOCKED = (
    "it would destroy a version under an Azure vault's purge protection, or make a key of the vault exportable: repeat"
    " the change at the primary"
)


async def keep_vault_objects(plan: Plan, txn: Transaction, scope: Scope, mount: Mount, now: datetime) -> Plan:
    """Omit the records of each key or certificate that a plan would harm. Block the plan if only those are left."""
    if mount.type not in _NAMED_FOLDERS:
        return plan
    view = txn.view(mount.records(scope))
    settings = await rules(view)
    if not settings.azure_vault:
        return plan
    prefix = f"{mount.records(scope)}/"
    writes = {path.removeprefix(prefix): value for path, value in plan.writes.items()}
    names = {path: path.rpartition("/")[2] for path in writes if path.partition("/")[0] in _NAMED_FOLDERS[mount.type]}
    comparison = _Comparison(view=view, writes=writes, now=now, is_protected=settings.purge_protection)
    find_harmed = comparison.find_harmed_keys if mount.type == "transit" else comparison.find_harmed_certificates
    omitted: set[str] = set()
    async for name in paced(sorted(set(names.values()))):
        if ids := await find_harmed(name):
            omitted.update(path for path in writes if names.get(path) == name or any(id_ in path for id_ in ids))
    if omitted == writes.keys():
        plan.blocked = _BLOCKED
        return plan
    plan.writes = {prefix + path: value for path, value in writes.items() if path not in omitted}
    plan.records = {path: action for path, action in plan.records.items() if path not in omitted}
    return plan


@dataclass(frozen=True, kw_only=True, repr=False)
class _Comparison:
    """A mount before and after a plan. Versions are only appended, so a shared one implies a shared history."""

    view: StorageView
    writes: Mapping[str, bytes | None]
    now: datetime
    is_protected: bool

    async def find_harmed_keys(self, name: str) -> set[str]:
        """Return the ids of all keys with this name if the plan harms one of them."""
        paths = f"{keys.KEYS}/{name}", f"{keys.DELETED}/{name}"
        before = self._decode_keys(*[await self.view.get(path) for path in paths])
        after = self._decode_keys(*[await self._get_planned(path) for path in paths])
        for key in before:
            successors = [other for other in after if other.id == key.id]
            is_exposed = any(keys.ways_out(other) - keys.ways_out(key) for other in successors)
            is_kept = any(_has_versions_of(other, key) for other in successors)
            is_overwritten = any(f"material/{key.id}/{number}" in self.writes for number in key.versions)
            if is_exposed or (self.is_protected and (is_overwritten or not is_kept)):
                return {other.id for other in (*before, *after)}
        return set()

    async def find_harmed_certificates(self, name: str) -> set[str]:
        """Return the ids of both certificates with this name if the plan harms the present one."""
        before = await certificates.find(self.view, name)
        if before is None or not self.is_protected:
            return set()
        after = records.decoded(ManagedCertificate, await self._get_planned(f"{certificates.FOLDER}/{name}"))
        if after is None:
            return {before.id}
        return set() if await self._keeps_certificate(before, after) else {before.id, after.id}

    async def _keeps_certificate(self, before: ManagedCertificate, after: ManagedCertificate) -> bool:
        if after.id != before.id or after.latest < before.latest:
            return False
        if after.purged is not None and after.purged <= self.now:
            return False
        if not before.latest:
            return True
        version = after.versions.get(before.latest)
        if version is None:
            record = await self._get_planned(f"{certificates.VERSIONS}/{after.id}/{before.latest}")
            earlier = records.decoded(EarlierVersion, record)
            version = None if earlier is None else earlier.version
        return version is not None and version.certificate == before.current.certificate

    def _decode_keys(self, live: bytes | None, deleted: bytes | None) -> list[Key]:
        """Return the live key and the deleted key, unless its recovery window has passed."""
        key = keys.decode_key(live)
        found = [] if key is None else [key]
        retained = decode_deleted(deleted)
        if retained is not None and retained.purged > self.now:
            found.append(retained.key)
        return found

    async def _get_planned(self, path: str) -> bytes | None:
        return self.writes[path] if path in self.writes else await self.view.get(path)


def _has_versions_of(after: Key, before: Key) -> bool:
    return all(
        number in after.versions and after.versions[number].hsm == version.hsm
        for number, version in before.versions.items()
    )
