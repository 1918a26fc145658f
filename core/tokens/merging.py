"""Revokes the tokens that a restore revived (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator

from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.tokens import revoked_prefixes, store


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path in filter(histories.is_deleted, histories.changed):
        token_hash = path.removeprefix("id/")
        if entry := await store.entry_at(histories.serving, token_hash):
            yield ChangedObject(name=token_hash, path=f"accessors/{entry.accessor}", records={path: None})


async def _merge(merge: Merge) -> None:
    entry = await store.entry_at(merge.serving, merge.name)
    if entry is None or (entry.expires or store.NEVER) <= merge.context.now:
        return
    if (await revoked_prefixes.load(merge.serving)).covers(entry):  # its record only awaits the cleanup
        return
    if await _authorizes_caller(merge):
        merge.propose(Step.MANUAL, "it was revoked, but this request depends on it: use another token")
    elif merge.propose(Step.RETIRE, f"the token from {entry.path} was revoked"):
        await store.revoke(merge.serving, store.AuthenticatedToken(merge.name, entry))


async def _authorizes_caller(merge: Merge) -> bool:
    token_hash = merge.context.caller
    while token_hash and token_hash != merge.name:
        entry = await store.entry_at(merge.serving, token_hash)
        token_hash = "" if entry is None or entry.orphan else entry.parent
    return bool(token_hash)


TOKENS = MergeRule(kind="token", owned=("id/",), split=_split, merge=_merge, after_failover=False)
