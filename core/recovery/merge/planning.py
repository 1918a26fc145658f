"""Runs a merge rule on a draft, and divides its writes into batches."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from holdfast.core.plugin import Text
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal.merging import (
    ChangedObject,
    Ciphertext,
    Merge,
    MergeContext,
    MergeRule,
    Records,
    Step,
)
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.markers import load_progress
from holdfast.core.recovery.merge.draft import Draft
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument
from holdfast.storage.transaction import Transaction

NEW_NAME = Text(
    "Recover the colliding key of the other history under this name, disabled. Select exactly one key.",
    pattern="([A-Za-z0-9][A-Za-z0-9_.-]{0,126})?",
    rule="up to 127 letters, digits, '_', '.' and '-'",
    default="",
)

_PAGE_BYTES = 256 * 1024
_RECORD_OVERHEAD_BYTES = 1024


@dataclass(repr=False)
class Page:
    """The writes of one batch, and the records that they depend on. Both are by storage path."""

    expected: dict[str, bytes | None]
    writes: dict[str, bytes | None] = field(default_factory=dict)
    size: int = 0

    async def write(self, txn: Transaction) -> bool:
        """Add the writes to a transaction. Return False instead if the plan is outdated."""
        for path, record in self.expected.items():
            if await txn.get(path) != record:
                return False
        for path, record in self.writes.items():
            if record is None:
                txn.delete(path)
            else:
                txn.put(path, record)
        return True


@dataclass(frozen=True, kw_only=True)
class MergePlan:
    """The steps of a merge with their details. `pages` has the writes of those that are taken."""

    taken: Sequence[tuple[Step, str]] = ()
    remaining: Sequence[tuple[Step, str]] = ()
    pages: Sequence[Page] = ()
    disabled: Sequence[str] = ()
    """`Merge.disabled`, as storage paths."""
    ciphertexts: Sequence[Ciphertext] = ()
    warnings: Sequence[str] = ()
    consequences: Mapping[Step, str] = field(default_factory=dict)
    effects: Mapping[Step, str] = field(default_factory=dict)


async def plan_merge(
    rule: MergeRule,
    changed: ChangedObject,
    txn: Transaction,
    prefix: str | None,
    context: MergeContext,
    *,
    progress_path: str | None,
) -> MergePlan:
    """Plan the merge of an object into the mount at `prefix`. The transaction gets no write and no precondition.

    progress_path: where an adoption of several batches stores `added_until`; None if the plan is not for writing.
    """
    draft = Draft(lambda: txn, prefix)
    if progress_path is None or not rule.added_in_order:
        return await txn.unchecked(_plan(rule, changed, draft, context))
    added_until = await txn.unchecked(load_progress(txn, progress_path))
    plan = await txn.unchecked(_plan(rule, changed, draft, replace(context, added_until=added_until)))
    if any(step is Step.ADOPT for step, _ in plan.taken) and (added_until or len(plan.pages) > 1):
        folders = tuple(map(draft.locate, rule.added_in_order))
        for page in plan.pages[:-1]:
            if added := [path for path, record in page.writes.items() if record and path.startswith(folders)]:
                page.writes[progress_path] = added[-1].removeprefix(f"{prefix}/").encode()
        plan.pages[-1].writes[progress_path] = None
    return plan


async def _plan(rule: MergeRule, changed: ChangedObject, draft: Draft, context: MergeContext) -> MergePlan:
    other = draft.with_records(changed.records)
    merge = Merge(serving=draft.view, other=other.view, changed=changed.records, name=changed.name, context=context)
    try:
        await rule.merge(merge)
    except (AlreadyExists, BadRecord, FailedPrecondition, InvalidArgument) as error:
        return MergePlan(remaining=[(Step.MANUAL, error.message)])
    taken = [(step, detail) for step, detail in merge.proposed if step in context.permitted]
    remaining = [(step, detail) for step, detail in merge.proposed if step not in context.permitted]
    pages = await _paginate(rule, draft) if taken else ()
    disabled = list(map(draft.locate, merge.disabled))
    return MergePlan(
        taken=taken,
        remaining=remaining,
        pages=pages,
        disabled=disabled,
        ciphertexts=merge.ciphertexts,
        warnings=merge.warnings,
        consequences=merge.consequences,
        effects=merge.effects,
    )


async def _paginate(rule: MergeRule, draft: Draft) -> list[Page]:
    """Put all records outside `bulk` on one page, so that an interruption leaves only unreferenced records."""
    guards = {
        draft.locate(path): await draft.get_stored(path) for path in draft.read_paths if not path.startswith(rule.bulk)
    }
    bulk = {path: record for path, record in draft.records.items() if path.startswith(rule.bulk)}
    groups: list[Records] = [{path: record} for path, record in bulk.items() if record is not None]
    groups.append({path: record for path, record in draft.records.items() if path not in bulk})
    groups += [{path: None} for path, record in bulk.items() if record is None]
    pages = [Page(dict(guards))]
    async for group in paced(groups):
        if pages[-1].size > _PAGE_BYTES:
            guards = {path: pages[-1].writes.get(path, record) for path, record in guards.items()}
            pages.append(Page(dict(guards)))
        for path, record in group.items():
            stored = await draft.get_stored(path)
            if record != stored:
                pages[-1].expected[draft.locate(path)] = stored
                pages[-1].writes[draft.locate(path)] = record
                pages[-1].size += _RECORD_OVERHEAD_BYTES + len(record or b"")
    return pages
