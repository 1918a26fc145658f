"""Merges a mount's wrapping or backup key (`core/recovery/merge/DESIGN.md`).

<path>                    the serving key
<path>-adopted/<digest>   a key of another history, which only decrypts

Both kinds of ciphertext are authenticated, so a reader can try each key.
"""

import hashlib
from collections.abc import AsyncIterator

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Origin, Step
from holdfast.core.plugin.names import all_names


async def load_adopted_keys(view: StorageView, path: str) -> list[bytes]:
    """Return the records that other histories had at a path."""
    folder = _adopted_folder(path)
    return [record for name in await all_names(view, folder) if (record := await view.get(f"{folder}/{name}"))]


def mount_key_rule(path: str, api_path: str) -> MergeRule:
    """Return the rule for the key at a storage path. Its readers must also try `load_adopted_keys`."""
    folder = _adopted_folder(path)

    async def split(histories: Histories) -> AsyncIterator[ChangedObject]:
        for name, record in histories.changed.items():
            yield ChangedObject(name=name, path=api_path, records={name: record})

    async def merge_key(merge: Merge) -> None:
        other = merge.changed[merge.name]
        if other is None:
            if await merge.serving.get(merge.name) is not None:
                merge.propose(Step.MANUAL, "it was deleted with its mount: disable the mount if it must not be used")
            return
        serving = await merge.serving.get(path)
        adopted_path = f"{folder}/{hashlib.sha256(other).hexdigest()[:32]}"
        if other in (serving, await merge.serving.get(adopted_path)):
            return
        if merge.propose_addition(Origin(merge.name)):
            may_serve = serving is None and merge.name == path and not merge.context.only_decrypts
            merge.serving.put(path if may_serve else adopted_path, other)

    return MergeRule(kind="key", owned=(path, f"{folder}/"), split=split, merge=merge_key, adopts_unforced=True)


def _adopted_folder(path: str) -> str:
    return f"{path}-adopted"
