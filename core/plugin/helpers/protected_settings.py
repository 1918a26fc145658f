"""Merges the settings of a mount, some of which cannot be undone (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator, Callable
from typing import Any

import msgspec

from holdfast.core.plugin.helpers.azure_vault import PROTECTED, mark_protected
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step


def settings_rule(path: str, decode: Callable[[bytes | None], Any], *, window_field: str) -> MergeRule:
    """Return the rule for a struct with `purge_protection`, `azure_vault` and a recovery window."""

    async def split(histories: Histories) -> AsyncIterator[ChangedObject]:
        if record := histories.changed.get(path):  # it is deleted only with its mount
            yield ChangedObject(name=path, path=path, records={path: record})

    async def merge_settings(merge: Merge) -> None:
        serving = decode(await merge.serving.get(path))
        other = decode(merge.changed[path])
        kept: dict[str, object] = {}
        if serving.azure_vault:
            kept["azure_vault"] = True
        if serving.purge_protection:
            kept["purge_protection"] = True
        if serving.purge_protection or (serving.azure_vault and not other.azure_vault):
            kept[window_field] = max(getattr(serving, window_field), getattr(other, window_field))
        merged = msgspec.structs.replace(other, **kept)
        if merged != serving and merge.propose(Step.CONFIGURE, "the primary has other settings, which may be newer"):
            merge.serving.put(path, msgspec.msgpack.encode(merged))
            await mark_protected(merge.serving, merged)
        if merged != other:
            merge.propose(Step.MANUAL, "the primary's purge protection or azure_vault cannot be weakened, so it stays")

    return MergeRule(
        kind="engine",
        owned=(path, PROTECTED),
        split=split,
        merge=merge_settings,
        after_restore=False,
    )
