"""Re-applies unreplicated keys and revocations through their engine's merge rules (`core/merge/DESIGN.md`)."""

from __future__ import annotations

import hashlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from functools import partial

import msgspec

from holdfast.core.merge.draft import Draft
from holdfast.core.merge.planning import plan_merge
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.merging import ChangedObject, Merge, MergeContext, MergeRule, Records, Step
from holdfast.core.plugin.names import paced
from holdfast.server.replication.unsent.change import Plan, plan_records
from holdfast.server.replication.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

_COMPLETED = "merged"
"""The folder of a mount that marks what was added, so that repeating the command revives nothing."""

_ONCE = (Step.ADOPT, Step.RECOVER)
_REMEDIES = {Step.RECOVER: ": `unsent apply -recover-as=NAME PATH` stores the unsent key, disabled"}


async def _report(problem: str, merge: Merge) -> None:
    merge.propose(Step.MANUAL, problem)


class MergedArea:
    """The unreplicated records of a mount or an identity store at the storage path `area`."""

    def __init__(
        self, retained: Retained, area: str, paths: Sequence[str], rules: Sequence[MergeRule], context: MergeContext
    ) -> None:
        self._retained = retained
        self._area = area
        self._rules = [rule for rule in rules if rule.after_failover]
        self._context = context
        self._paths = paths

    async def _decrypt(self) -> Records:
        return {path: self._retained.value(f"{self._area}/{path}") async for path in paced(self._paths)}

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

    async def plan_other_records(self, txn: Transaction) -> Plan | None:
        """Plan to copy the records that no rule merges."""
        paths = [path for path in self._paths if not any(rule.owns(path) for rule in self._rules)]
        for protects in (rule.protects for rule in self._rules if rule.protects is not None):
            histories = Draft(lambda: txn, self._area).beside(await self._decrypt())
            paths = [path async for path in paced(paths) if not await protects(histories, path)]
        return await plan_records(self._retained, f"{self._area}/", [f"{self._area}/{path}" for path in paths], txn)

    async def plan_object(self, rule: MergeRule, changed: ChangedObject, txn: Transaction) -> Plan | None:
        """Plan the permitted steps of one object. Each other step is a conflict, or blocks it."""
        digest = hashlib.sha256(msgspec.msgpack.encode((changed.name, sorted(changed.records.items())))).hexdigest()
        markers = {step: f"{self._area}/{_COMPLETED}/{digest[:32]}-{step}" for step in _ONCE}
        context = replace(
            self._context,
            permitted={*self._context.permitted, *([Step.RETIRE] if rule.retires_unforced else [])},
            completed=[step for step, path in markers.items() if await txn.get(path) is not None],
        )
        merged = await plan_merge(rule, changed, txn, self._area, context)
        steps = {step for step, _ in (*merged.taken, *merged.remaining)}
        if not steps:
            return None
        plan = Plan("write", pages=merged.pages)
        if steps == {Step.RETIRE}:
            plan.action = "revoke" if rule.retires_unforced else "delete"
        for step, _ in merged.taken:
            if step in markers:
                merged.pages[-1].writes[markers[step]] = b""
        reason = "; ".join(detail + _REMEDIES.get(step, "") for step, detail in merged.remaining)
        if any(step in (Step.RETIRE, Step.CONFIGURE) for step, _ in merged.remaining):
            plan.conflict = reason
        else:
            plan.blocked = reason
        return plan
