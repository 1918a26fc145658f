"""Merges the MFA keys of two histories (`core/merge/DESIGN.md`). Paths are relative to the identity store."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.core.identity.mfa.factors import Factor
from holdfast.core.plugin.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded, find, save


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    """Group the records by key, because a merge of entities moves one to another path."""
    groups: dict[bytes, dict[str, bytes | None]] = {}
    async for path, record in paced(histories.changed.items()):
        if factor := decoded(Factor, record or await histories.serving.get(path)):
            groups.setdefault(factor.key.secret, {})[path] = record
    for records in groups.values():
        name = min(records)
        _, entity_id, method_id = name.split("/")
        yield ChangedObject(name=name, path=f"mfa/method/totp/{method_id}/{entity_id}", records=records)


async def _merge(merge: Merge) -> None:
    for path, record in merge.changed.items():
        serving = await find(merge.serving, path, Factor)
        other = decoded(Factor, record)
        if serving is None:
            if other is not None:
                await _adopt(merge, path, other)
        elif other is not None:
            if serving.key.secret != other.key.secret:
                merge.propose(Step.MANUAL, "the entity was enrolled again: if it lacks the serving key, repeat that")
        elif merge.context.after_restore:
            merge.propose(Step.MANUAL, "the MFA key was destroyed: destroy it again if it must not be used")
        elif merge.propose_destruction(serving.key.created):
            merge.serving.delete(path)


async def _adopt(merge: Merge, path: str, other: Factor) -> None:
    if merge.context.after_restore and await merge.serving.get(f"entity/{path.split('/')[1]}") is None:
        return
    was_moved = None in merge.changed.values()
    was_rewritten = bool(other.used or other.wrong)
    if was_rewritten and not was_moved and merge.may_have_been_deleted(other.key.created):
        merge.propose(Step.MANUAL, "the primary may have destroyed this MFA key: enroll the entity again")
    elif merge.propose(Step.ADOPT, "the entity was enrolled"):
        save(merge.serving, path, other)


MFA_KEYS = MergeRule(kind="key", owned=("factor/",), split=_split, merge=_merge)
