"""Merges two histories' MFA keys and settings. Paths are relative to the identity store.

See `core/recovery/merge/DESIGN.md`.
"""

from collections.abc import AsyncIterator

from msgspec.structs import replace

from holdfast.core.identity.mfa.factors import Factor
from holdfast.core.identity.mfa.settings import SETTINGS_NAME, Method, Settings
from holdfast.core.plugin.helpers.named_entries import entries_rule
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Origin, Step
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded, find, save
from holdfast.proto.errors import AlreadyExists

_METHODS = "mfa/method/totp/"
_ENFORCEMENTS = "mfa/login-enforcement/"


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
                _report_collision(merge, path, serving, other)
            elif other.key.enabled is False:
                _disable(merge, path, serving)
        elif merge.disables_deleted(serving.key.created):
            _disable(merge, path, serving)
        elif merge.propose_destruction(serving.key.created):
            merge.serving.delete(path)


def _report_collision(merge: Merge, path: str, serving: Factor, other: Factor) -> None:
    created = serving.key.created
    if merge.may_be_revived(created) or merge.was_replaced(created, other.key.created):
        _disable(merge, path, serving)
    merge.propose(
        Step.MANUAL, "the entity was enrolled again: to use that key, run admin-destroy, and repeat this command"
    )


def _disable(merge: Merge, path: str, serving: Factor) -> None:
    if serving.key.enabled is not False and merge.propose(Step.RETIRE, "the MFA key was destroyed, so it is disabled"):
        save(merge.serving, path, replace(serving, key=replace(serving.key, enabled=False)))


async def _adopt(merge: Merge, path: str, other: Factor) -> None:
    if merge.context.after_restore and await merge.serving.get(f"entity/{path.split('/')[1]}") is None:
        return
    was_moved = None in merge.changed.values()
    origins = [Origin(place, other.key.created) for place in merge.changed]
    if not was_moved and merge.needs_recovery(*origins):
        merge.propose(Step.MANUAL, "the primary may have destroyed this MFA key: enroll the entity again")
    elif merge.propose_addition(*origins, detail="the entity was enrolled"):
        save(merge.serving, path, other)


def _list_settings(settings: Settings) -> dict[str, object]:
    return {
        **{_METHODS + id_: method for id_, method in settings.methods.items()},
        **{_ENFORCEMENTS + name: enforcement for name, enforcement in settings.enforcements.items()},
    }


def _add_setting(serving: Settings, other: Settings, path: str) -> bytes:
    if path.startswith(_METHODS):
        return _with_method(serving, other.methods[path.removeprefix(_METHODS)]).encode()
    name = path.removeprefix(_ENFORCEMENTS)
    for id_ in other.enforcements[name].methods:
        if id_ in other.methods and id_ not in serving.methods:  # nobody could log in without it
            serving = _with_method(serving, other.methods[id_])
    return replace(serving, enforcements={**serving.enforcements, name: other.enforcements[name]}).encode()


def _with_method(settings: Settings, method: Method) -> Settings:
    if method.name and any(one.name == method.name and one.id != method.id for one in settings.methods.values()):
        raise AlreadyExists("another MFA method of the primary has the same name: rename that method")
    return replace(settings, methods={**settings.methods, method.id: method})


MFA_SETTINGS = entries_rule(
    SETTINGS_NAME, kind="identity", decode=Settings.decode, list_entries=_list_settings, add=_add_setting
)

MFA_KEYS = MergeRule(kind="key", owned=("factor/",), split=_split, merge=_merge)
