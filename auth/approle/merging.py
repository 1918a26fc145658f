"""Destroys the secret IDs that a restore revived, and keeps the primary's after a failover.

See `core/recovery/merge/DESIGN.md`.
"""

from collections.abc import AsyncIterator

from holdfast.auth.approle.records import Role, SecretId, hashes
from holdfast.core.plugin.helpers.embedded_secrets import EmbeddedSecrets
from holdfast.core.plugin.internal.merging import LOCAL, ChangedObject, Histories, Merge, MergeRule, Step
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.records import decoded, find

_FOLDERS = ("secret/", f"{LOCAL}secret/")
_OWNERS = "owner/"


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    view = histories.serving
    destroyed: list[str] = []
    for path in filter(histories.is_deleted, histories.changed):
        if path.startswith(_OWNERS):  # a deleted role's secret IDs are stored until the next tidy
            for folder in (f"{base}{path.removeprefix(_OWNERS)}/id" for base in _FOLDERS):
                destroyed.extend([f"{folder}/{name}" async for name in scan(view, folder)])
        elif "/id/" in path:
            destroyed.append(path)
    async for path in paced(dict.fromkeys(destroyed)):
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


async def _has_other_salt(histories: Histories, _path: str = "") -> bool:
    """Every other record is then useless, because the salt keys the hashes in their paths."""
    other = histories.changed.get("salt")
    return other is not None and await histories.serving.get("salt") not in (None, other)


async def _split_salt(histories: Histories) -> AsyncIterator[ChangedObject]:
    if await _has_other_salt(histories):
        yield ChangedObject(name="salt", path="role", records={})


async def _report_salt(merge: Merge) -> None:
    merge.propose(
        Step.MANUAL, "each cluster generated its own salt: create the roles and secret IDs again at the primary"
    )


MERGE_RULES = (
    MergeRule(
        kind="key",
        owned=("salt",),
        split=_split_salt,
        merge=_report_salt,
        protects=_has_other_salt,
        copies_unprotected=True,
        after_restore=False,
    ),
    EmbeddedSecrets[Role](
        folder="role/",
        api_folder="role/",
        decode=lambda record: decoded(Role, record),
        differ=lambda serving, other: serving.uuid != other.uuid,
        id_path=lambda role: _OWNERS + role.uuid,
        indexes=(_OWNERS, "role-id/"),
    ).to_rule(),
    MergeRule(kind="secret_id", owned=(*_FOLDERS, _OWNERS), split=_split, merge=_merge, after_failover=False),
)
