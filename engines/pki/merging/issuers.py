"""Merges issuers and their keys one by one, because a copied index would lose those of the serving history.

The periodic task derives their chains again, and publishes the revocation of an issuer.
"""

from collections.abc import AsyncIterator, Mapping

import msgspec
from msgspec.structs import replace

from holdfast.core.plugin.internal.merging import ChangedObject, Histories, Merge, MergeRule, Origin, Step
from holdfast.core.plugin.names import paced
from holdfast.engines.pki import records
from holdfast.engines.pki.issuers.issuer_endpoints import check_name
from holdfast.engines.pki.records import Index, IndexEntry, Issuer, Key

_INDEX = "index"
_ISSUERS = "issuers/"
_KEYS = "keys/"
_ISSUING = "issuing-certificates"
_SETTINGS_DIFFER = "the primary's settings differ, and may be newer"
_STOPS_ISSUING = (
    "the roles that use this issuer can issue nothing. Choose its successor from `holdfast list {mount}issuers`, and"
    " run `holdfast write {mount}config/issuers default=ID`, or change their issuer_ref"
)


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    serving = await records.load_index(histories.serving)
    other = await records.load_index(histories.other)

    def select(name: str, path: str, issuer_id: str = "", key_id: str = "") -> ChangedObject:
        paths = histories.changed.keys() & {_ISSUERS + issuer_id, _KEYS + key_id}
        index = replace(other, issuers=_only(other.issuers, issuer_id), keys=_only(other.keys, key_id))
        selected = {path: histories.changed[path] for path in paths} | {_INDEX: msgspec.msgpack.encode(index)}
        return ChangedObject(name=name, path=path, records=selected)

    async for issuer_id, entry in paced((serving.issuers | other.issuers).items()):
        if _ISSUERS + issuer_id in histories.changed or entry != serving.issuers.get(issuer_id):
            yield select(_ISSUERS + issuer_id, f"issuer/{issuer_id}", issuer_id, entry.key_id)
    async for key_id, entry in paced((serving.keys | other.keys).items()):
        if _KEYS + key_id in histories.changed or entry != serving.keys.get(key_id):
            yield select(_KEYS + key_id, f"key/{key_id}", key_id=key_id)
    if _INDEX in histories.changed:
        yield select(_INDEX, "config/issuers")


def _only(entries: Mapping[str, IndexEntry], wanted: str) -> dict[str, IndexEntry]:
    return {wanted: entries[wanted]} if wanted in entries else {}


def _without(entries: Mapping[str, IndexEntry], unwanted: str) -> dict[str, IndexEntry]:
    return {entry_id: entry for entry_id, entry in entries.items() if entry_id != unwanted}


def _find_equal(entries: Mapping[str, IndexEntry], wanted: IndexEntry) -> str:
    """Return the ID of the same certificate or key, which each history may have imported under its own ID."""
    return next((entry_id for entry_id, entry in entries.items() if entry.fingerprint == wanted.fingerprint), "")


def _is_taken(entries: Mapping[str, IndexEntry], name: str) -> bool:
    return bool(name) and any(entry.name == name for entry in entries.values())


def _not_issuing(issuer: Issuer) -> Issuer:
    return replace(issuer, usage=tuple(usage for usage in issuer.usage if usage != _ISSUING))


async def _merge(merge: Merge) -> None:
    before = await records.load_index(merge.serving)
    other = await records.load_index(merge.other)
    object_id = merge.name.partition("/")[2]
    if merge.name.startswith(_ISSUERS):
        merge.consequences[Step.RETIRE] = _STOPS_ISSUING
    if merge.name == _INDEX:
        index = await _merge_defaults(merge, before, other)
    elif merge.name.startswith(_KEYS):
        index = await _merge_key(merge, before, other, object_id)
    elif merge.is_deleted(merge.name):
        index = await _repeat_deletion(merge, before, object_id)
    else:
        index = await _merge_issuer(merge, before, other, object_id)
    if index != before:
        records.save(merge.serving, _INDEX, replace(index, follows=other.follows) if before == Index() else index)


async def _merge_defaults(merge: Merge, index: Index, other: Index) -> Index:
    issuer = await records.find(merge.serving, _ISSUERS + other.issuer, Issuer) if other.issuer else None
    can_issue = issuer is not None and _ISSUING in issuer.usage and not issuer.revoked
    configured = replace(
        index,
        issuer=other.issuer if can_issue else index.issuer,
        key=other.key if other.key in index.keys else index.key,
        follows=other.follows,
    )
    differs = index not in (configured, Index())
    return configured if differs and merge.propose(Step.CONFIGURE, _SETTINGS_DIFFER) else index


async def _merge_key(merge: Merge, index: Index, other: Index, key_id: str) -> Index:
    if key_id not in index.keys:
        is_missing = merge.changed.get(merge.name) and not _find_equal(index.keys, other.keys[key_id])
        is_added = is_missing and merge.propose_addition(Origin(merge.name))
        return _add_key(merge, index, other, key_id) if is_added else index
    if (other_key := records.decoded(Key, merge.changed.get(merge.name))) and other_key.enabled is False:
        await _disable_key(merge, "the key was disabled")
    if not merge.is_deleted(merge.name):
        return replace(index, keys=_renamed(merge, index.keys, key_id, other.keys.get(key_id, index.keys[key_id])))
    if merge.context.after_restore:
        await _disable_key(merge, "the key was deleted")
    elif any(entry.key_id == key_id for entry in index.issuers.values()):
        merge.propose(Step.MANUAL, "it was deleted, but an issuer of the primary uses it")
    elif merge.propose(Step.RETIRE, "the key was deleted"):
        merge.serving.delete(merge.name)
        return replace(index, keys=_without(index.keys, key_id), key="" if index.key == key_id else index.key)
    return index


async def _disable_key(merge: Merge, detail: str) -> None:
    key = await records.find(merge.serving, merge.name, Key)
    if key is not None and key.enabled is not False and merge.propose(Step.RETIRE, detail):
        records.save(merge.serving, merge.name, replace(key, enabled=False))


def _add_key(merge: Merge, index: Index, other: Index, key_id: str) -> Index:
    key = records.decoded(Key, merge.changed.get(_KEYS + key_id))
    if key is None or _find_equal(index.keys, other.keys[key_id]):
        return index
    entry = other.keys[key_id]
    records.save(merge.serving, _KEYS + key_id, replace(key, enabled=False) if merge.context.after_restore else key)
    keys = index.keys | {key_id: replace(entry, name="") if _is_taken(index.keys, entry.name) else entry}
    return replace(index, keys=keys, key=index.key or (key_id if other.key == key_id else ""))


def _renamed(merge: Merge, entries: dict[str, IndexEntry], entry_id: str, other: IndexEntry) -> dict[str, IndexEntry]:
    if entries[entry_id].name == other.name or _is_taken(entries, other.name):
        return entries
    if not merge.propose(Step.CONFIGURE, "the primary's name differs, and may be newer"):
        return entries
    return entries | {entry_id: replace(entries[entry_id], name=other.name)}


async def _repeat_deletion(merge: Merge, index: Index, issuer_id: str) -> Index:
    issuer = await records.find(merge.serving, merge.name, Issuer)
    if issuer is None or (merge.context.after_restore and _ISSUING not in issuer.usage):
        return index
    if not merge.propose(Step.RETIRE, "the issuer was deleted"):
        return index
    if merge.context.after_restore:
        records.save(merge.serving, merge.name, _not_issuing(issuer))
        return index
    merge.serving.delete(merge.name)
    default = "" if index.issuer == issuer_id else index.issuer
    return replace(index, issuers=_without(index.issuers, issuer_id), issuer=default)


async def _merge_issuer(merge: Merge, index: Index, other_index: Index, issuer_id: str) -> Index:
    other = await records.find(merge.other, merge.name, Issuer)
    entry = other_index.issuers.get(issuer_id)
    if other is None or entry is None:
        return index
    if other_index.issuer == issuer_id and entry.key_id:
        merge.consequences[Step.ADOPT] = _describe_switch(issuer_id, other, _find_key_id(index, other_index, entry))
    if Step.RECOVER in merge.context.completed:  # its name and settings are now the operator's
        return index
    if serving_id := _find_equal(index.issuers, entry):
        await _merge_settings(merge, serving_id, other)
        return replace(index, issuers=_renamed(merge, index.issuers, serving_id, entry))
    origins = _list_origins(merge, index, other_index, entry)
    if _is_taken(index.issuers, entry.name):
        if not merge.propose(Step.RECOVER, f"each history has its own issuer named {entry.name}"):
            return index
        check_name(merge.context.new_name, index.issuers, "recover_as")
        _, namesake = await records.resolve_issuer(merge.serving, entry.name)
        entry = replace(entry, name=merge.context.new_name)
        other = _not_issuing(replace(other, usage=_common_usage(namesake, other)))
    elif not merge.changed.get(_KEYS + entry.key_id) and merge.needs_recovery(*origins):
        if not merge.propose(Step.RECOVER, "the primary may have deleted this issuer"):
            return index
        check_name(merge.context.new_name, index.issuers, "recover_as")
        entry = replace(entry, name=merge.context.new_name)
        other = _not_issuing(other)
    elif not merge.propose_addition(*origins, detail="the issuer was created"):
        return index
    elif merge.context.after_restore:
        other = _not_issuing(other)
    index = _add_key(merge, index, other_index, entry.key_id)
    key_id = _find_equal(index.keys, other_index.keys[entry.key_id]) if entry.key_id else ""
    records.save(merge.serving, merge.name, replace(other, key_id=key_id))
    default = index.issuer or (issuer_id if other_index.issuer == issuer_id else "")
    return replace(index, issuers=index.issuers | {issuer_id: replace(entry, key_id=key_id)}, issuer=default)


def _list_origins(merge: Merge, index: Index, other_index: Index, entry: IndexEntry) -> list[Origin]:
    """An issuer needs its key, so a key that the serving history lacks must be new too."""
    lacks_key = entry.key_id and not _find_equal(index.keys, other_index.keys[entry.key_id])
    return [Origin(merge.name), *([Origin(_KEYS + entry.key_id)] if lacks_key else [])]


def _find_key_id(index: Index, other_index: Index, entry: IndexEntry) -> str:
    """Return the ID that an issuer's key has once it is adopted."""
    return _find_equal(index.keys, other_index.keys[entry.key_id]) or entry.key_id


def _describe_switch(issuer_id: str, issuer: Issuer, key_id: str) -> str:
    return (
        "the later default issuer is adopted only to sign CRLs. To issue with it, run"
        f" `holdfast write {{mount}}key/{key_id} enabled=true`,"
        f" `holdfast patch {{mount}}issuer/{issuer_id} usage={','.join(issuer.usage)}` and"
        f" `holdfast write {{mount}}config/issuers default={issuer_id}`"
    )


def _common_usage(issuer: Issuer, other: Issuer) -> tuple[str, ...]:
    return tuple(usage for usage in issuer.usage if usage in other.usage)


async def _merge_settings(merge: Merge, issuer_id: str, other: Issuer) -> None:
    _, issuer = await records.resolve_issuer(merge.serving, issuer_id)
    if other.revoked and not issuer.revoked and merge.propose(Step.RETIRE, "the issuer was revoked"):
        issuer = replace(issuer, revoked=other.revoked, revocation_reason=other.revocation_reason)
    usage = _common_usage(issuer, other)
    if usage != issuer.usage and merge.propose(Step.RETIRE, "its usage was restricted"):
        issuer = replace(issuer, usage=usage)
    kept = ("key_id", "chain", "usage", "revoked", "revocation_reason")
    configured = replace(other, **{name: getattr(issuer, name) for name in kept})
    if configured != issuer and merge.propose(Step.CONFIGURE, _SETTINGS_DIFFER):
        issuer = configured
    records.save(merge.serving, _ISSUERS + issuer_id, issuer)


ISSUERS = MergeRule(kind="issuer", owned=(_ISSUERS, _KEYS, _INDEX), split=_split, merge=_merge)
