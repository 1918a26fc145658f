"""Merges objects that share one record and have no creation time, one by one (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator, Callable
from typing import Any

from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Step

_DIFFERS = "the primary has another version, which may be newer"


def entries_rule(
    path: str,
    *,
    kind: str,
    decode: Callable[[bytes | None], Any],
    list_entries: Callable[[Any], dict[str, Any]],
    add: Callable[[Any, Any, str], bytes],
) -> MergeRule:
    """Return the rule for the record at `path`.

    list_entries: returns the objects of a decoded record by their API paths.
    add: given the serving record, the other and an API path, returns the serving record with the other's object.
    """

    async def split(histories: Histories) -> AsyncIterator[ChangedObject]:
        if record := histories.changed[path]:  # it is deleted only with its namespace
            serving = list_entries(decode(await histories.serving.get(path)))
            other = list_entries(decode(record))
            for name in serving | other:
                yield ChangedObject(name=name, path=name, records={path: record}, is_deletion=name not in other)

    async def merge_entry(merge: Merge) -> None:
        stored = decode(await merge.serving.get(path))
        unsent = decode(merge.changed[path])
        serving = list_entries(stored).get(merge.name)
        other = list_entries(unsent).get(merge.name)
        if serving == other or (other is None and merge.is_new(path)):
            return
        if other is None:
            merge.propose(Step.MANUAL, "it was deleted, or the primary has added it: if the former, delete it there")
            return
        record = add(stored, unsent, merge.name)
        if serving is None:
            is_permitted = merge.propose(Step.ADOPT, "it was created")
        else:
            is_permitted = merge.propose(Step.CONFIGURE, _DIFFERS)
        if is_permitted:
            merge.serving.put(path, record)

    return MergeRule(kind=kind, owned=(path,), split=split, merge=merge_entry, after_restore=False)
