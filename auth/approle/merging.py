"""Destroys the secret IDs that a restore revived (`core/merge/DESIGN.md`)."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.auth.approle.records import SecretId, hashes
from holdfast.core.plugin.merging import LOCAL, ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find

_FOLDERS = ("secret/", f"{LOCAL}secret/")
_OWNERS = "owner/"


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    view = histories.serving
    destroyed = set()
    for path in filter(histories.is_deleted, histories.changed):
        if path.startswith(_OWNERS):  # a deleted role's secret IDs are stored until the next tidy
            for folder in (f"{base}{path.removeprefix(_OWNERS)}/id" for base in _FOLDERS):
                destroyed.update([f"{folder}/{name}" async for name in scan(view, folder)])
        elif "/id/" in path:
            destroyed.add(path)
    for path in sorted(destroyed):
        role = await view.get(_OWNERS + path.split("/")[-3])
        secret = await find(view, path, SecretId)
        if role is not None and secret is not None:
            api_path = f"role/{role.decode()}/secret-id-accessor/{secret.accessor}"
            yield ChangedObject(name=path, path=api_path, records={path: None})


async def _merge(merge: Merge) -> None:
    secret = await find(merge.serving, merge.name, SecretId)
    if secret is None or secret.ended(merge.context.now):
        return
    if merge.propose(Step.RETIRE, "the secret ID was destroyed or used up, or its role was deleted"):
        accessor = (await hashes(merge.serving)).accessor(secret.accessor)
        merge.serving.delete(merge.name)
        merge.serving.delete(f"{merge.name.rpartition('/id/')[0]}/by/{accessor}")


MERGE_RULES = (
    MergeRule(kind="secret_id", owned=(*_FOLDERS, _OWNERS), split=_split, merge=_merge, after_failover=False),
)
