"""Re-applies unreplicated objects through their owner's merge rules (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import Any

from holdfast.core.fairness.queue import Tenant
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.external_state import RotatedRecords
from holdfast.core.plugin.helpers.embedded_secrets import EmbeddedSecrets
from holdfast.core.plugin.internal.merging import (
    ChangedObject,
    Ciphertext,
    Merge,
    MergeContext,
    MergeRule,
    Origin,
    Records,
    Step,
)
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded
from holdfast.core.recovery.markers import AreaMarkers, MergeMarkers
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.merge.planning import MergePlan, Page, plan_merge
from holdfast.core.recovery.unsent.change import Plan, add_once, plan_records
from holdfast.core.recovery.unsent.objects import RecordGroup
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.recovery.unsent.root_credentials import RootCredentials
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

ProvideKeys = Callable[[Plan | None, Sequence[Ciphertext], Transaction], Awaitable[Plan | None]]

_REMEDIES = {Step.RECOVER: ": `unsent apply -recover-as=NAME PATH` stores the unsent key, disabled"}


async def _report(problem: str, merge: Merge) -> None:
    merge.propose(Step.MANUAL, problem)


def keep_later_passwords(declared: RotatedRecords[Any], mount_uuid: str, tenant: Tenant) -> MergeRule:
    """Return the rule that keeps a password which the primary may have set after the unsent one."""
    if declared.served is None and declared.rotate is None:  # a rotation may need the current password
        return RootCredentials(declared, mount_uuid, tenant).rule

    def is_later(serving: Any, other: Any) -> bool:
        differs = declared.password(serving) != declared.password(other)
        return differs and declared.rotated_at(serving) > declared.rotated_at(other)

    decode = partial(decoded, declared.record_type)
    return EmbeddedSecrets(folder=declared.path, api_folder=declared.path, decode=decode, differ=is_later).to_rule()


class MergedArea:
    """The unreplicated records of a mount or a part of the core at the storage path `area`.

    is_new: whether the mount or namespace was created too late to reach the promoted cluster.
    is_removed: whether this cluster removed the mount or namespace, so that a deletion may be only a part of that.
    """

    def __init__(
        self,
        retained: Retained,
        area: str,
        paths: Sequence[str],
        rules: Sequence[MergeRule],
        context: MergeContext,
        *,
        is_new: bool,
        is_removed: bool,
    ) -> None:
        self._is_new_area = is_new
        self._is_removed = is_removed
        self._retained = retained
        self._area = area
        self._rules = [rule for rule in rules if rule.after_failover]
        self._context = context
        self._paths = paths
        self._decrypted: Records | None = None
        self._keys: dict[str, tuple[MergeRule, ChangedObject]] | None = None

    async def _decrypt(self) -> Records:
        if self._decrypted is None:
            self._decrypted = {path: self._retained.value(f"{self._area}/{path}") async for path in paced(self._paths)}
        return self._decrypted

    def _is_new(self, storage_path: str) -> bool:
        return self._is_new_area or self._retained.is_new(storage_path)

    def _is_new_object(self, origin: Origin) -> bool:
        is_late = isinstance(origin.created, datetime) and self._retained.never_replicated(origin.created)
        return is_late or origin.is_never_removed or self._is_new(self._locate(origin.path))

    def _locate(self, path: str) -> str:
        return f"{self._area}/{path}" if path else self._area

    def _synced(self) -> datetime | None:
        fork = self._retained.fork
        if self._retained.entries[f"{self._area}/{self._paths[0]}"].key.startswith(fork.gaps):
            return None
        return datetime.fromtimestamp(fork.synced_ms / 1000, UTC) if fork.synced_ms else self._context.now

    async def split(self, txn: Transaction) -> AsyncIterator[tuple[MergeRule, ChangedObject]]:
        """Yield the objects that the rules merge."""
        if not self._rules:
            return
        histories = Draft(lambda: txn, self._area).beside(await self._decrypt())
        for rule in self._rules:
            owned = {path: record for path, record in histories.changed.items() if rule.owns(path)}
            if not owned:
                continue
            try:
                async for changed in rule.split(replace(histories, changed=owned)):
                    yield rule, changed
            except BadRecord as error:  # it must not hide the other changes
                unreadable = ChangedObject(name=rule.owned[0], path="", records={})
                yield replace(rule, merge=partial(_report, error.message)), unreadable

    @cached_property
    def copied_paths(self) -> list[str]:
        """The records that no rule merges."""
        owners = [rule for rule in self._rules if not rule.copies_unprotected]
        return [path for path in self._paths if not any(rule.owns(path) for rule in owners)]

    @cached_property
    def _markers(self) -> AreaMarkers:
        last = max(map(self._locate, self._paths), key=self._retained.position_of)
        return AreaMarkers(self._retained, self._locate(min(self._paths)), last)

    async def _plan_copies(self, paths: Sequence[str], txn: Transaction) -> Plan | None:
        for protects in (rule.protects for rule in self._rules if rule.protects is not None and paths):
            histories = Draft(lambda: txn, self._area).beside(await self._decrypt())
            paths = [path async for path in paced(paths) if not await protects(histories, path)]
        stored = [self._locate(path) for path in paths]
        return await plan_records(self._retained, f"{self._area}/", stored, txn, self._is_new)

    async def plan_other_records(self, txn: Transaction) -> Plan | None:
        """Plan to copy all of `copied_paths`."""
        plan = await self._plan_copies(self.copied_paths, txn)
        if plan is not None and plan.action == "write":
            await add_once(plan, self._retained, self._markers.first, txn)
        return plan

    async def plan_group(self, group: RecordGroup, txn: Transaction) -> Plan | None:
        """Plan to copy those of `copied_paths` that belong to one object."""
        if (plan := await self._plan_copies(group.paths, txn)) is None:
            return None
        main = self._area if group.owner is None else group.owner.record
        if plan.action == "write":
            plan.marker, conflict = await self._markers.check_object(main, plan.writes, txn)
            plan.conflict = plan.conflict or conflict
        if main in plan.writes and group.owner is not None:
            plan.records = {}
            if plan.writes[main] is None:
                plan.action = "delete"
                plan.conflict = "it still exists at the primary, which may have changed it since"
        return plan

    async def check_decrypts(self, name: str, data: bytes, txn: Transaction, pages: Sequence[Page] | None) -> None:
        """Raise unless a key of this mount decrypts, after these writes. None stands for all unsent records."""
        if pages is None:
            records = await self._decrypt()
        else:
            writes = (write for page in pages for write in page.writes.items())
            records = {path.removeprefix(f"{self._area}/"): record for path, record in writes}
        check = next((rule.check_decrypts for rule in self._rules if rule.check_decrypts), None)
        if check is None:
            raise FailedPrecondition("the mount has no transit keys")
        await check(self._context, Draft(lambda: txn, self._area, records).view, name, data)

    async def plan_key_adoption(self, name: str, txn: Transaction) -> Sequence[Page]:
        """Return the writes that `unsent apply` makes without any flag for a key of this mount."""
        if self._keys is None:
            self._keys = {one.name: (rule, one) async for rule, one in self.split(txn) if rule.check_decrypts}
        if name not in self._keys:
            return ()
        _, plan = await self._plan(*self._keys[name], txn, replace(self._context, permitted={Step.ADOPT}))
        return () if plan is None else plan.pages or ()

    async def plan_object(
        self,
        rule: MergeRule,
        changed: ChangedObject,
        txn: Transaction,
        mount_options: Mapping[str, str] | None = None,
        *,
        provide_keys: ProvideKeys | None = None,
    ) -> Plan | None:
        """Plan the permitted steps of one object. Each other step is a conflict, or blocks it."""
        merged, plan = await self._plan(rule, changed, txn, replace(self._context, mount_options=mount_options or {}))
        if not merged.ciphertexts:
            return plan
        assert provide_keys is not None, "only a mount has encrypted values"
        return await provide_keys(plan, merged.ciphertexts, txn)

    async def _plan(
        self, rule: MergeRule, changed: ChangedObject, txn: Transaction, context: MergeContext
    ) -> tuple[MergePlan, Plan | None]:
        markers = MergeMarkers(self._area, changed) if rule.marks_adoption else None
        progress_path = None if markers is None else markers.progress_path
        context = replace(
            context,
            synced=self._synced(),
            is_new=self._is_new_object,
            permitted={*context.permitted, *([Step.RETIRE] if rule.retires_unforced else [])},
            completed=() if markers is None else await markers.find_completed(txn),
        )
        merged = await plan_merge(rule, changed, txn, self._area, context, progress_path=progress_path)
        return merged, self._to_plan(rule, changed, merged, markers)

    def _to_plan(
        self, rule: MergeRule, changed: ChangedObject, merged: MergePlan, markers: MergeMarkers | None
    ) -> Plan | None:
        steps = {step for step, _ in (*merged.taken, *merged.remaining)}
        if not steps:
            return None
        is_forced = rule.retires_unforced or Step.RETIRE in self._context.permitted
        if changed.is_deletion and self._is_removed and merged.taken and not is_forced:
            return Plan("delete", conflict="its mount or namespace was removed, and it may have been deleted with that")
        plan = Plan("write", pages=merged.pages, shares_batch=rule.shares_batches and len(merged.pages) == 1)
        if changed.is_deletion or steps == {Step.RETIRE}:
            plan.action = "revoke" if rule.retires_unforced else "delete"
        if markers is not None and merged.taken:
            merged.pages[-1].writes.update(markers.encode(step for step, _ in merged.taken))
        reason = "; ".join(detail + _REMEDIES.get(step, "") for step, detail in merged.remaining)
        if any(step in (Step.RETIRE, Step.CONFIGURE) for step, _ in merged.remaining):
            plan.conflict = reason
        else:
            plan.blocked = reason
        return plan
