"""Re-applies the changes to KV secrets that a failover left unreplicated.

A secret is re-applied as a whole, so that its metadata never names a missing version.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import Any, cast

from msgspec.structs import replace

from holdfast.core.mounts.scope import RETAINED
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.azure_vault import is_protected_vault
from holdfast.engines.kv import records
from holdfast.engines.kv.attribution import with_actors_from
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.deadlines import DEADLINES, index_deadline
from holdfast.engines.kv.restore.erasures import copy_erasure
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.unversioned import decode_unversioned, is_unversioned
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.server.replication.unsent.change import (
    CHANGED_AT_PRIMARY,
    MAYBE_CHANGED_AT_PRIMARY,
    MAYBE_REMOVED_AT_PRIMARY,
    Plan,
)
from holdfast.server.replication.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

META = "meta/"


class _PlannedView:
    """The part of a storage view that removing data needs. It writes to a plan, and reads the state after the plan."""

    def __init__(self, view: StorageView, plan: Plan) -> None:
        self._view, self._plan = view, plan
        self.put, self.delete = plan.put, plan.delete

    async def get(self, path: str) -> bytes | None:
        return self._plan.writes[path] if path in self._plan.writes else await self._view.get(path)


@dataclass(frozen=True)
class RetainedSecret:
    """A KV secret whose change did not reach the promoted cluster.

    mount: the storage path of the mount, ending in "/".
    name: the secret's path within the mount.
    """

    retained: Retained
    mount: str
    name: str

    @property
    def record(self) -> bytes | None:
        """The metadata record; None if the secret was deleted."""
        return self.retained.value(self.mount + META + self.name)

    @property
    def metadata(self) -> Secret | None:
        """The unreplicated secret's decoded metadata; None if the secret was deleted."""
        return records.decode_secret(self.record)

    @property
    def revision(self) -> int:
        """The revision of the secret's unreplicated change."""
        return self.retained.entries[self.mount + META + self.name].revision

    def body(self, secret: Secret, number: int) -> bytes | None:
        """Return the data of a version of the secret; None if that version is not among the unreplicated records."""
        if secret.id:
            return self.retained.value(self.mount + records.version_data_key(secret, number))
        return decode_unversioned(self.record or b"").data

    def read(self) -> dict[str, Any]:
        """Return the newest version of the unreplicated secret. Raises NotFound and FailedPrecondition."""
        secret = self.metadata
        if secret is None:
            raise NotFound("the unsent change deleted this secret, so it has no data")
        body = self.body(secret, secret.newest)
        if body is None:
            raise NotFound("the unsent change affects only the metadata of this secret")
        version = secret.versions[secret.newest]
        if version.key:
            raise FailedPrecondition("this version is encrypted with a transit key: re-apply it, then read it")
        data = Content(Form(version.form), body).as_object()
        return {"data": data, "version": secret.newest, "epoch": self.retained.epoch}

    async def plan(self, txn: Transaction, now: datetime, *, versioned: bool) -> Plan | None:
        """Plan how to re-apply the secret at the primary. versioned: whether its mount is KV version 2 at present."""
        try:
            return await self._plan(txn, now, versioned=versioned)
        except FailedPrecondition as error:  # an Azure vault's purge protection or version limit
            return Plan("delete" if self.record is None else "write", blocked=error.message)

    async def _plan(self, txn: Transaction, now: datetime, *, versioned: bool) -> Plan | None:
        view, record, ours = txn.view(self.mount), self.record, self.metadata
        present_record = await view.get(META + self.name)
        if record == present_record:
            return None
        present = records.decode_secret(present_record)
        changed = present is not None and self._changed_at_primary(present, ours)
        reason = CHANGED_AT_PRIMARY if self.retained.fork.at_ms else MAYBE_CHANGED_AT_PRIMARY
        plan = Plan("delete" if ours is None else "write", conflict=reason if changed else "")
        planned = cast("StorageView", _PlannedView(view, plan))
        if ours is None or record is None:
            assert present is not None
            await records.remove(planned, self.name, present, now)
        elif ours.id and not versioned:
            plan.blocked = "the mount has no versions at the primary: run `holdfast kv enable-versioning` there first"
        elif not ours.id and (present is None or not present.id):
            plan.put(META + self.name, record)
        elif ours.id and not changed and await self._is_complete(view, ours, present):
            self._replace(plan, ours, present)
        else:
            plan.conflict = MAYBE_REMOVED_AT_PRIMARY if present is None else reason
            if not await self._merge(planned, ours, present_record, await records.read_settings(view), now):
                return None
        if ours is not None:
            await copy_erasure(lambda path: self.retained.value(self.mount + path), planned, self.name)
            after = records.decode_secret(await planned.get(META + self.name))
            await index_deadline(planned, self.name, present, after)
            if present is not None and _destroys_versions(plan, present, after, now) and await is_protected_vault(view):
                raise records.purge_protected()
        plan.writes = {self.mount + path: value for path, value in plan.writes.items()}
        return plan

    def _changed_at_primary(self, present: Secret, ours: Secret | None) -> bool:
        modified = _modified(present)
        if self.retained.since_promotion(modified) or (ours is not None and modified > _modified(ours)):
            return True
        # After several promotions, the primary may have versions from a third cluster that are older than this fork.
        return bool(present.id) and not all(self._had(present, number, ours) for number in present.stored_versions())

    def _had(self, present: Secret, number: int, ours: Secret | None) -> bool:
        """Return whether this cluster had a version of the primary's secret, or has deleted it."""
        if ours is not None and ours.id == present.id and number in ours.versions:
            version, other = ours.versions[number], present.versions[number]
            is_reencrypted = version.key != other.key and not version.destroyed and self.body(ours, number) is None
            return version.created == other.created and not is_reencrypted
        entry = self.retained.entries.get(self.mount + records.version_data_key(present, number))
        return entry is not None and entry.ciphertext is None

    async def _is_complete(self, view: StorageView, ours: Secret, present: Secret | None) -> bool:
        """Return whether every record that the unreplicated metadata refers to is available.

        Each must be among the unreplicated records, or still exist in the current state.
        """
        for path in _dependencies(ours):
            retained = self.retained.value(self.mount + path) is not None
            if not retained and (present is None or await view.get(path) is None):
                return False
        return True

    def _replace(self, plan: Plan, ours: Secret, present: Secret | None) -> None:
        needed = [*_dependencies(ours), f"rotation/{ours.id}"]
        for path in needed:
            if (value := self.retained.value(self.mount + path)) is not None:
                plan.put(path, value)
        plan.put(META + self.name, self.record or b"")
        for path in (*_dependencies(present), f"rotation/{present.id}") if present is not None and present.id else ():
            if path not in needed:
                plan.delete(path)

    async def _merge(
        self, planned: StorageView, ours: Secret, record: bytes | None, settings: MountSettings, now: datetime
    ) -> bool:
        """Append the secret's unreplicated versions to the new primary's, and apply its deletions and settings.

        Return whether that changes anything.
        """
        secret_id = ours.id or hashlib.blake2b(self.record or b"", digest_size=records.SECRET_ID_BYTES).hexdigest()
        before = records.decode_secret(record) or Secret(id=secret_id, created=ours.created, updated=ours.created)
        if record is not None and is_unversioned(record):
            before = replace(before, id=secret_id)
            planned.put(records.version_data_key(before, 1), decode_unversioned(record).data)
        merged, applied = before, dict[int, int]()
        numbers = {version.created: number for number, version in before.versions.items()}
        newest_common = max((n for n, version in ours.versions.items() if version.created in numbers), default=0)
        for number, version in sorted(ours.versions.items()):
            if (same := numbers.get(version.created)) is not None:
                if version.destroyed:
                    merged, destroyed = merged.with_destroyed([same])
                    records.drop(planned, merged, destroyed)
                elif version.deleted(now) and same in merged.versions and merged.versions[same].readable(now):
                    merged = merged.with_deleted([same], now)
                    applied[number] = same
                if version.attributes.disabled:
                    merged = merged.with_attributes(same, replace(merged.versions[same].attributes, disabled=True))
            elif number > newest_common and not version.destroyed and (body := self.body(ours, number)) is not None:
                earlier, (merged, pruned) = merged, merged.with_version(merged.newest + 1, version, settings)
                planned.put(records.version_data_key(merged, merged.newest), body)
                applied[number] = merged.newest
                await records.prune(planned, self.name, earlier, pruned, settings, now)
        if applied or (ours.id and ours.deleted != before.deleted):
            merged = with_actors_from(merged, ours, applied)
        if ours.id:
            merged = merged.with_deletion(ours.deleted, ours.purged).with_settings(
                max_versions=ours.max_versions,
                cas_required=ours.cas_required,
                delete_version_after_s=ours.delete_version_after_s,
                custom_metadata=ours.custom_metadata,
                description=ours.description,
            )
        if merged == before or not (merged.versions or record):
            return False
        if merged.purged is not None:
            planned.put(records.purge_index_key(merged, merged.purged), self.name.encode())
        planned.put(META + self.name, replace(merged, changed=now).encode())
        for path in set(_dependencies(before)) - set(_dependencies(merged)):
            planned.delete(path)
        return True


def belongs_to_a_secret(path: str, owners: set[str], *, deleted: bool) -> bool:
    """Return whether an unreplicated record of a KV mount is re-applied together with a secret, not on its own.

    owners: the ids of the secrets that have unreplicated changes.
    """
    folder, _, rest = path.partition("/")
    if folder in ("policy", "rotation"):  # these can also change without the metadata
        return deleted or rest in owners
    return folder in ("meta", "versions", "accessed", records.PURGE, RETAINED) or DEADLINES.owns(path)


def _destroys_versions(plan: Plan, secret: Secret, after: Secret | None, now: datetime) -> bool:
    paths = (records.version_data_key(secret, number) for number in secret.stored_versions())
    is_purged = after is not None and after.gone(now)
    return not secret.gone(now) and (is_purged or any(plan.writes.get(path, b"") is None for path in paths))


def _modified(secret: Secret) -> datetime:
    return max(secret.updated, secret.changed or secret.updated)


def _dependencies(secret: Secret) -> Sequence[str]:
    """The records that a versioned secret's metadata refers to."""
    paths = [records.version_data_key(secret, number) for number in secret.stored_versions()]
    if secret.guarded:
        paths.append(f"policy/{secret.id}")
    if secret.purged is not None:
        paths.append(records.purge_index_key(secret, secret.purged))
    return paths
