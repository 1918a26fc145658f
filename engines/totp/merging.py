"""Merges the TOTP keys of two histories (`core/recovery/merge/DESIGN.md`)."""

from msgspec.structs import replace

from holdfast.core.plugin.helpers.crypto.totp import Key
from holdfast.core.plugin.internal.merging import Histories, Merge, MergeRule, Origin, Step, split_by_name
from holdfast.core.plugin.records import find, save
from holdfast.proto.errors import AlreadyExists

_KEYS = "keys/"
_USED = "used/"


async def _merge(merge: Merge) -> None:
    path = _KEYS + merge.name
    serving = await find(merge.serving, path, Key)
    other = await find(merge.other, path, Key)
    if other is None:
        if serving is not None:
            await _repeat_deletion(merge, serving)
    elif serving is None:
        origin = Origin(path, other.created)
        if merge.needs_recovery(origin):
            await _recover(merge, other, "the primary may have deleted this key")
        elif merge.propose_addition(origin, detail="the key was created"):
            await _add(merge, merge.name, replace(other, validate_only=True) if merge.context.after_restore else other)
    elif serving.secret != other.secret:
        if merge.was_replaced(serving.created, other.created):
            _disable(merge, serving, "the key was replaced")
        await _recover(merge, replace(other, skew=min(serving.skew, other.skew)), "each history has its own key")
    elif other.enabled is False:
        _disable(merge, serving, "the key was disabled")
    else:
        configured = replace(other, created=serving.created, enabled=serving.enabled)
        if configured != serving and merge.propose(Step.CONFIGURE, "the primary's settings differ, and may be newer"):
            save(merge.serving, path, configured)


async def _repeat_deletion(merge: Merge, serving: Key) -> None:
    if merge.disables_deleted(serving.created):
        _disable(merge, serving, "the key was deleted, so it is disabled")
    elif merge.propose_destruction(serving.created):
        merge.serving.delete(_KEYS + merge.name)
        merge.serving.delete(_USED + merge.name)


def _disable(merge: Merge, serving: Key, detail: str) -> None:
    if serving.enabled is not False and merge.propose(Step.RETIRE, detail):
        save(merge.serving, _KEYS + merge.name, replace(serving, enabled=False))


async def _recover(merge: Merge, other: Key, detail: str) -> None:
    if merge.propose(Step.RECOVER, detail):
        await _add(merge, merge.context.new_name, replace(other, created=merge.context.now, enabled=False))


async def _add(merge: Merge, name: str, key: Key) -> None:
    if await merge.serving.get(_KEYS + name) is not None:
        raise AlreadyExists("a key already has the new name: choose another one")
    save(merge.serving, _KEYS + name, key)


async def _lacks_key(histories: Histories, path: str) -> bool:
    """Used codes without their key would prevent writing one with that name."""
    return path.startswith(_USED) and await histories.other.get(_KEYS + path.removeprefix(_USED)) is None


MERGE_RULES = (
    MergeRule(kind="key", owned=(_KEYS,), split=split_by_name(_KEYS, _KEYS), merge=_merge, protects=_lacks_key),
)
