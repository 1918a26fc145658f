"""Describes one difference, and takes the steps of its merge that the operator has asked for."""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import partial
from typing import Any, NoReturn

import msgspec

from holdfast.core.follow_up import Commit
from holdfast.core.plugin import HandlerContext, records
from holdfast.core.plugin.internal.merging import MergeContext, Step
from holdfast.core.recovery.markers import RepeatedDeletion, note_disabled, note_merged, was_deleted
from holdfast.core.recovery.merge.planning import MergePlan, Page, plan_merge
from holdfast.core.recovery.restore.differences import REPLACED, Difference, delete_difference
from holdfast.core.recovery.restore.records import DIFFERENCES, PREFIX, Declarations
from holdfast.core.recovery.restore.repeated_deletions import find_repeated_deletion
from holdfast.core.recovery.restore.rotation_holds import hold_path
from holdfast.storage.transaction import Transaction

_ATTEMPTS = 5


@dataclass(frozen=True, kw_only=True, repr=False)
class Evaluation:
    """A difference in the current state."""

    difference: Difference
    path: str
    """The object's API path, from the root namespace."""
    kind: str
    plan: MergePlan
    obstacle: str = ""
    """Why no step can be taken at present."""
    deletion: RepeatedDeletion | None = None

    def to_response(self, digest: str) -> list[dict[str, Any]]:
        """Return one entry for each step that remains."""
        fields = {"id": f"{DIFFERENCES}/{digest}", "path": self.path, "kind": self.kind, "age": self.difference.age}
        suffix = f"; {self.obstacle}" if self.obstacle else ""
        return [
            fields | {"action": step.value, "detail": detail + suffix, "consequence": self._describe_consequence(step)}
            for step, detail in self.plan.remaining
        ]

    def _describe_consequence(self, step: Step) -> str:
        """Return what does not work after a step, and what to run then, or ""."""
        if consequence := self.plan.consequences.get(step):
            return consequence.replace("{mount}", self.path.removesuffix(self.difference.path))
        if step is Step.RETIRE and self.kind == "key":
            return "the clients that use what is retired fail. Move them to its successor, or create one"
        return ""


def listing_context(now: datetime) -> MergeContext:
    """Return a context that permits no step, and so generates nothing."""
    return MergeContext(now=now, random_bytes=_unavailable, generate=_unavailable, forked=now, after_restore=True)


def _unavailable(*_arguments: object) -> NoReturn:
    raise AssertionError("a merge rule generates a secret without a permitted step")


async def evaluate(plugins: Declarations, context: MergeContext, digest: str, txn: Transaction) -> Evaluation | None:
    """Plan the merge of a difference. Return None if it does not exist. Raises BadRecord."""
    difference = await records.find(txn, f"{PREFIX}/{DIFFERENCES}/{digest}", Difference)
    if difference is None:
        return None
    mount = await difference.find_mount(txn)
    path = (mount or difference.mount).path + difference.path
    rule = difference.find_rule(plugins)
    if rule is None:
        plan = MergePlan(remaining=[(Step.MANUAL, "this node lacks its plugin")])
        return Evaluation(difference=difference, path=path, kind="key", plan=plan)
    obstacle = ""
    if mount is None:
        obstacle = f"first create {difference.mount.path} again (type {difference.mount.type})"
    permitted = () if obstacle else context.permitted
    own_name = difference.path.rpartition("/")[2]
    if difference.is_unordered:
        permitted = _permit_unordered(permitted, is_own_name=context.new_name == own_name)
    context = replace(
        context,
        forked=difference.restored,
        completed=difference.completed,
        permitted=permitted,
        is_unordered=difference.is_unordered,
        was_deleted=await was_deleted(txn, difference),
    )
    changed = await txn.unchecked(difference.load_object(txn, digest))
    prefix = None if mount is None else mount.prefix
    plan = await plan_merge(rule, changed, txn, prefix, context, progress_path=f"{PREFIX}/{REPLACED}/{digest}/progress")
    if difference.is_unordered:
        plan = replace(plan, remaining=[_describe_unordered(step, detail, own_name) for step, detail in plan.remaining])
    deletion = find_repeated_deletion(rule, difference, changed, plan)
    return Evaluation(difference=difference, path=path, kind=rule.kind, plan=plan, obstacle=obstacle, deletion=deletion)


def _permit_unordered(requested: Collection[Step], *, is_own_name: bool) -> Collection[Step]:
    """Nothing is retired, and only a request that names the object adds to it."""
    if Step.RECOVER not in requested:
        return ()
    return (Step.ADOPT,) if is_own_name else (Step.RECOVER,)


def _describe_unordered(step: Step, detail: str, name: str) -> tuple[Step, str]:
    if step is Step.ADOPT:
        return Step.RECOVER, f"{detail}, but may have been deleted later: if you need it, use -recover-as={name}"
    if step is Step.RETIRE:
        return Step.MANUAL, f"{detail}, unless the snapshot is the later state: if it is not, repeat that change"
    return step, detail


def requested_steps(ctx: HandlerContext) -> Collection[Step]:
    """Return the steps that a request to `apply` permits."""
    requested = {
        Step.ADOPT: ctx.data["adopt_keys"] or ctx.data["recover_as"],
        Step.RECOVER: ctx.data["recover_as"],
        Step.RETIRE: ctx.data["retire_revived"],
    }
    return [step for step, is_requested in requested.items() if is_requested]


async def repair_difference(plugins: Declarations, ctx: HandlerContext, digest: str, commit: Commit) -> Sequence[str]:
    """Take the requested steps, and return their warnings, and one for each that is not possible."""
    context = replace(
        listing_context(ctx.now),
        random_bytes=ctx.random_bytes,
        generate=ctx.generate,
        permitted=requested_steps(ctx),
        new_name=ctx.data["recover_as"],
        caller=ctx.caller.token_hash,
    )
    for _ in range(_ATTEMPTS):
        evaluation = await commit(partial(evaluate, plugins, context, digest))
        if evaluation is None:
            return ()
        if await _commit_plan(evaluation, digest, commit):
            warnings = [f"{evaluation.path}: {warning}" for warning in evaluation.plan.warnings]
            return warnings + [
                f"{evaluation.path} remains: {evaluation.obstacle or detail}"
                for step, detail in evaluation.plan.remaining
                if step is Step.MANUAL or step in context.permitted
            ]
    return (f"{DIFFERENCES}/{digest} remains: its records keep changing; retry",)


async def _commit_plan(evaluation: Evaluation, digest: str, commit: Commit) -> bool:
    """Return False if the plan has become outdated. The last page commits together with the difference."""
    plan = evaluation.plan
    difference = evaluation.difference
    path = f"{PREFIX}/{DIFFERENCES}/{digest}"

    is_adoption = any(step is Step.ADOPT for step, _ in plan.taken)

    async def write(page: Page, txn: Transaction) -> bool:
        if not await page.write(txn):
            return False
        if is_adoption:
            note_merged(txn, page.writes)
        return True

    async def conclude(txn: Transaction) -> bool:
        if await records.find(txn, path, Difference) != difference:
            return False
        if plan.pages and not await write(plan.pages[-1], txn):
            return False
        if is_adoption:
            txn.delete(hold_path(difference.mount.prefix, difference.path, digest))
        if evaluation.deletion is not None:
            note_disabled(txn, digest, evaluation.deletion)
        if not plan.remaining:
            await delete_difference(txn, digest)
        elif plan.taken:
            completed = (*difference.completed, *(step for step, _ in plan.taken))
            records.save(txn, path, msgspec.structs.replace(difference, completed=completed))
        return True

    for page in plan.pages[:-1]:
        if not await commit(partial(write, page)):
            return False
    return await commit(conclude)
