"""Re-applies unreplicated objects through their owner's merge rules (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from functools import cached_property, partial
from typing import Any

from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.external_state import RotatedRecords
from holdfast.core.plugin.helpers.embedded_secrets import EmbeddedSecrets
from holdfast.core.plugin.internal.endings import Ending, find_ending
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
from holdfast.core.recovery.markers import MergeMarkers
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.merge.planning import MergePlan, plan_merge
from holdfast.core.recovery.unsent.change import NO_KIND, UNDECIDED, Plan, plan_records
from holdfast.core.recovery.unsent.objects import RecordGroup
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.core.recovery.unsent.root_credentials import RootCredentials
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError
from holdfast.storage.transaction import Transaction

type FindObstacle = Callable[[Sequence[Ciphertext], Transaction], Awaitable[str]]

_NEED_FORCE = (Step.ADOPT, Step.RETIRE, Step.CONFIGURE)
_REMEDIES = {Step.RECOVER: ": `unsent apply -recover-as=NAME PATH` stores the unsent key, disabled"}


async def _report(problem: str, merge: Merge) -> None:
    merge.propose(Step.MANUAL, problem)


def keep_later_passwords(declared: RotatedRecords[Any]) -> MergeRule:
    """Return the rule that keeps a password which the primary may have set after the unsent one."""
    if declared.served is None and declared.rotate is None:  # a rotation may need the current password
        return RootCredentials(declared).rule

    def is_later(serving: Any, other: Any) -> bool:
        differs = declared.password(serving) != declared.password(other)
        return differs and declared.rotated_at(serving) > declared.rotated_at(other)

    decode = partial(decoded, declared.record_type)
    return EmbeddedSecrets(folder=declared.path, api_folder=declared.path, decode=decode, differ=is_later).to_rule()


class MergedArea:
    """The unreplicated records of a mount or a part of the core at the storage path `area`.

    is_new: whether the mount or namespace was created too late to reach the promoted cluster.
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
    ) -> None:
        self._is_new_area = is_new
        self._retained = retained
        self._area = area
        self._rules = [rule for rule in rules if rule.after_failover]
        self._context = context
        self._paths = paths
        self._decrypted: Records | None = None

    async def _decrypt(self) -> Records:
        if self._decrypted is None:
            self._decrypted = {path: self._retained.value(f"{self._area}/{path}") async for path in paced(self._paths)}
        return self._decrypted

    def _is_new_object(self, origin: Origin) -> bool:
        is_late = isinstance(origin.created, datetime) and self._retained.never_replicated(origin.created)
        return is_late or self._is_new_area or self._retained.is_new(self._locate(origin.path))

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

    async def plan_group(self, group: RecordGroup, txn: Transaction) -> Plan | None:
        """Plan to copy those of `copied_paths` that belong to one object."""
        paths = group.paths
        for protects in (rule.protects for rule in self._rules if rule.protects is not None):
            histories = Draft(lambda: txn, self._area).beside(await self._decrypt())
            paths = [path async for path in paced(paths) if not await protects(histories, path)]
        plan = await plan_records(self._retained, f"{self._area}/", list(map(self._locate, paths)), txn)
        if plan is None or group.owner is None or (main := group.owner.record) not in plan.writes:
            return plan
        if plan.writes[main] is not None:
            return replace(plan, records={})
        if group.owner.kind != "secret_id":
            return Plan("delete", "deletes it", writes=plan.writes)
        ending = find_ending(self._retained.entries, self._area, main.removeprefix(f"{self._area}/"))
        if ending is Ending.EXPIRY:
            return None
        return Plan("delete", "destroys it", "" if ending else NO_KIND, writes=plan.writes)

    async def try_decrypting(
        self, name: str, data: bytes, txn: Transaction, *, as_unsent: bool
    ) -> HoldfastError | None:
        """Return why a key of this mount does not decrypt, at the primary or with the unsent records."""
        check = next((rule.check_decrypts for rule in self._rules if rule.check_decrypts), None)
        if check is None:
            return FailedPrecondition("the mount has no transit keys")
        draft = Draft(lambda: txn, self._area, await self._decrypt() if as_unsent else None)
        try:
            await check(self._context, draft.view, name, data)
        except Fatal:
            raise
        except HoldfastError as error:
            return error
        return None

    async def plan_object(
        self,
        rule: MergeRule,
        changed: ChangedObject,
        txn: Transaction,
        mount_options: Mapping[str, str] | None = None,
        *,
        find_obstacle: FindObstacle | None = None,
    ) -> Plan | None:
        """Plan the permitted steps of one object. Each other step is a conflict, or blocks it."""
        markers = MergeMarkers(self._area, changed) if rule.marks_adoption else None
        has_expired = find_ending(self._retained.entries, self._area, changed.path) is Ending.EXPIRY
        unforced = {Step.ADOPT: rule.adopts_unforced, Step.RETIRE: rule.retires_unforced and not has_expired}
        context = replace(
            self._context,
            mount_options=mount_options or {},
            synced=self._synced(),
            is_new=self._is_new_object,
            permitted={*self._context.permitted, *(step for step, is_plain in unforced.items() if is_plain)},
            completed=() if markers is None else await markers.find_completed(txn),
        )
        progress_path = None if markers is None else markers.progress_path
        merged = await plan_merge(rule, changed, txn, self._area, context, progress_path=progress_path)
        if markers is not None and merged.taken:
            merged.pages[-1].writes.update(markers.encode(step for step, _ in merged.taken))
        plan = _to_plan(rule, changed, merged, context)
        if plan is not None and plan.conflict and has_expired:  # someone may have revoked it again afterwards
            plan.conflict = "its lease or its token expired at the former primary, and may be valid at the primary"
        if find_obstacle is not None and (obstacle := await find_obstacle(merged.ciphertexts, txn)):
            return replace(plan or Plan("write", "nothing"), blocked=obstacle, pages=())
        return plan


def _to_plan(rule: MergeRule, changed: ChangedObject, merged: MergePlan, context: MergeContext) -> Plan | None:
    proposed = [*merged.taken, *merged.remaining]
    if not proposed:
        return None
    effects = [
        merged.effects.get(step) or _describe_step(rule, step, detail, context)
        for step, detail in proposed
        if step is not Step.MANUAL
    ]
    effect = "; ".join(dict.fromkeys(effects)) or "nothing"
    plan = Plan("write", effect, "", pages=merged.pages, shares_batch=rule.shares_batches)
    if changed.is_deletion or any(step is Step.RETIRE for step, _ in proposed):
        plan.action = "revoke" if rule.retires_unforced else "delete"
    reasons = [detail + _REMEDIES.get(step, "") for step, detail in merged.remaining if detail not in effect]
    if any(step in _NEED_FORCE for step, _ in merged.remaining):
        plan.conflict = "; ".join(reasons) or UNDECIDED
    else:
        plan.blocked = "; ".join(reasons)
    return plan


def _describe_step(rule: MergeRule, step: Step, detail: str, context: MergeContext) -> str:
    match step:
        case Step.ADOPT if rule.adopts_unforced and context.only_decrypts:
            return f"{detail}: adds that only for decryption"
        case Step.ADOPT | Step.RETIRE:
            return f"{detail}: repeats that"
        case Step.RECOVER:
            return "stores it disabled, under the name of -recover-as"
        case _:
            return "writes the unsent version"
