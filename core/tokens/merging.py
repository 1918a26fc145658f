"""Revokes the tokens that a snapshot revives, and keeps their renewals (`core/recovery/restore/DESIGN.md`)."""

from collections.abc import AsyncIterator, Collection
from datetime import datetime

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced, scan
from holdfast.core.tokens import global_store, revoked_prefixes, store

_SPARED = "~spared/"
"""Precedes, in a changed object, the hash of a descendant that outlived the token. It is not a path of the store.

By itself, it says that all of them are listed. A difference from an earlier release lacks it.
"""


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path in filter(histories.is_deleted, histories.changed):
        token_hash = path.removeprefix("id/")
        if entry := await store.entry_at(histories.serving, token_hash):
            spared = await _encode_spared(histories, token_hash)
            yield ChangedObject(name=token_hash, path=f"accessors/{entry.accessor}", records={path: None, **spared})


async def _encode_spared(histories: Histories, token_hash: str) -> dict[str, bytes]:
    return {_SPARED: b""} | {_SPARED + child: b"" async for child in _find_spared(histories, token_hash)}


async def _find_spared(histories: Histories, token_hash: str) -> AsyncIterator[str]:
    """Yield the descendants that were made orphans. Those that ended with the token are deleted too."""
    async for child in scan(histories.serving, f"child/{token_hash}"):
        if histories.is_deleted(f"id/{child}"):
            async for descendant in _find_spared(histories, child):
                yield descendant
        else:
            yield child


async def _merge(merge: Merge) -> None:
    entry = await store.entry_at(merge.serving, merge.name)
    if entry is None or (entry.expires or store.NEVER) <= merge.context.now:
        return
    if (await revoked_prefixes.load(merge.serving)).covers(entry):  # its record only awaits the cleanup
        return
    if _SPARED in merge.changed:
        spared = {path.removeprefix(_SPARED) for path in merge.changed if path.startswith(_SPARED)} - {""}
        effect = "its orphaned descendants stay valid" if spared else "any child tokens end with it"
    else:  # each child that ended with it has a difference of its own
        spared = {child async for child in _find_restored_children(merge)}
        effect = "its child tokens from the snapshot stay valid, unless they are listed too"
    if await _authorizes_caller(merge, spared):
        merge.propose(Step.MANUAL, "it was revoked, but this request depends on it: use another token")
    elif merge.propose(Step.RETIRE, f"the token from {entry.path} was revoked; {effect}"):
        async for descendant in paced(sorted(spared)):
            await _detach(merge.serving, descendant)
        revoke = global_store.revoke if global_store.is_global(entry.accessor) else store.revoke
        await revoke(merge.serving, store.AuthenticatedToken(merge.name, entry))


async def _find_restored_children(merge: Merge) -> AsyncIterator[str]:
    async for child in scan(merge.serving, f"child/{merge.name}"):
        entry = await store.entry_at(merge.serving, child)
        if entry is not None and merge.is_from_before_fork(entry.created):
            yield child


async def _detach(view: StorageView, token_hash: str) -> None:
    if (entry := await store.entry_at(view, token_hash)) is not None and not entry.orphan:
        view.delete(f"child/{entry.parent}/{token_hash}")
        orphan = msgspec.structs.replace(entry, parent="", orphan=True)
        store.store(view, store.AuthenticatedToken(token_hash, entry), orphan)


async def _authorizes_caller(merge: Merge, spared: Collection[str]) -> bool:
    token_hash = merge.context.caller
    while token_hash and token_hash != merge.name:
        entry = await store.entry_at(merge.serving, token_hash)
        token_hash = "" if entry is None or entry.orphan or token_hash in spared else entry.parent
    return bool(token_hash)


async def keep_renewal(replaced: StorageView, snapshot: StorageView, token_hash: str, now: datetime) -> None:
    """Give a token of the snapshot its later term, and detach it from an expired ancestor that it has outlived."""
    later = await store.entry_at(replaced, token_hash)
    entry = None if later is None else await store.entry_at(snapshot, token_hash)
    if later is None or entry is None or later.accessor != entry.accessor:  # a custom ID can be used again
        return
    if later.renewed is not None and later.renewed > (entry.renewed or entry.created):
        renewed = msgspec.structs.replace(entry, renewed=later.renewed, ttl_s=later.ttl_s)
        store.store(snapshot, store.AuthenticatedToken(token_hash, entry), renewed)
    if later.orphan and any(ancestor.ended(now) for ancestor in await store.load_ancestors(snapshot, entry)):
        await _detach(snapshot, token_hash)


async def list_auth_methods(view: StorageView, token_hash: str) -> set[str]:
    """Return the UUIDs of the auth methods that a token and its ancestors come from."""
    entry = await store.entry_at(view, token_hash)
    chain = () if entry is None else (entry, *await store.load_ancestors(view, entry))
    return {one.mount for one in chain if one.mount}


TOKENS = MergeRule(kind="token", owned=("id/",), split=_split, merge=_merge, after_failover=False)
