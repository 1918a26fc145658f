"""Merges the named keys of two histories (`core/recovery/merge/DESIGN.md`). Paths are relative to the identity store.

Key pairs have random IDs, so they never collide. Those of the other history are only published.
"""

from collections.abc import AsyncIterator, Collection
from datetime import timedelta

import msgspec
from msgspec.structs import replace

from holdfast.core.identity.oidc import signing
from holdfast.core.identity.oidc.records import DEFAULT, Client, Key, SigningKey, decode
from holdfast.core.plugin.helpers.embedded_secrets import EmbeddedSecrets
from holdfast.core.plugin.internal.merging import COMPARED, ChangedObject, Histories, Merge, MergeRule, Origin, Step
from holdfast.proto.errors import AlreadyExists

_FOLDER = "oidc/key/"
_SETTINGS = ("rotation_s", "verification_s", "allowed")


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    for path, record in histories.changed.items():
        records = {path: record, COMPARED: await histories.serving.get(path)}
        yield ChangedObject(name=path, path=path, records=records)


async def _merge(merge: Merge) -> None:
    stored = await merge.serving.get(merge.name)
    record = merge.changed[merge.name]
    key = None if stored is None else decode(stored, Key)
    if record is None:
        key = key and await _repeat_deletion(merge, key)
    elif key is not None:
        key = await _merge_pairs(merge, key, decode(record, Key))
    elif merge.name != _FOLDER + DEFAULT and merge.needs_recovery(Origin(merge.name)):
        await _recover(merge, decode(record, Key))
        return
    elif merge.propose_addition(Origin(merge.name), detail="the key was created"):
        key = decode(record, Key)
        if merge.context.after_restore:
            key = await _with_fresh_pairs(merge, replace(key, past=_published(merge, key)))
    if key is None:
        merge.serving.delete(merge.name)
    else:
        merge.serving.put(merge.name, msgspec.msgpack.encode(key))


async def _recover(merge: Merge, other: Key) -> None:
    if not merge.propose(Step.RECOVER, "the primary may have deleted this key"):
        return
    path = _FOLDER + merge.context.new_name
    if await merge.serving.get(path) is not None:
        raise AlreadyExists("a key already has the new name: choose another one")
    merge.serving.put(path, msgspec.msgpack.encode(replace(other, allowed=())))


async def _repeat_deletion(merge: Merge, key: Key) -> Key | None:
    if not merge.context.after_restore:
        if merge.is_from_before_fork(key.rotated):
            return None if merge.propose_destruction(key.rotated) else key
        detail = "it was deleted, but the primary has rotated or replaced it, so it only stops signing"
        return replace(key, allowed=()) if key.allowed and merge.propose(Step.RETIRE, detail) else key
    if not merge.propose(Step.RETIRE, "the key was deleted"):
        return key
    return replace(await _withdraw(merge, key, _ids(key)), allowed=())


async def _merge_pairs(merge: Merge, key: Key, other: Key) -> Key:
    """Pairs are in the order of their use, so one that a history lacks before a common pair was retired there."""
    restored = merge.changed[COMPARED]
    base = decode(restored, Key) if restored and merge.context.after_restore else key
    ours = _ids(base)
    theirs = _ids(other)
    common = [pair_id for pair_id in ours if pair_id in theirs]
    published = _published(merge, other)
    if common:
        known = ours[: ours.index(common[-1]) + 1]
        later_ids = set(theirs[theirs.index(common[-1]) :]) - set(_ids(key))
    else:  # only a restored key is known to be the older one
        known = ours if merge.context.after_restore and base.rotated < other.rotated else []
        later_ids = set(theirs) - set(_ids(key))
    retired = {pair.id for pair in _published(merge, key) if pair.id in known}
    retired |= {key.next.id}.intersection(known)
    retired -= {other.next.id, *(pair.id for pair in published)}
    if retired and merge.propose(Step.RETIRE, f"key pairs were withdrawn ({', '.join(sorted(retired))})"):
        key = await _withdraw(merge, key, retired)
    later = [pair for pair in published if pair.id in later_ids]
    # Without a common pair, the primary may have withdrawn them.
    step = Step.ADOPT if common or merge.context.after_restore else Step.CONFIGURE
    if later and merge.propose(step, f"other key pairs have signed ({', '.join(pair.id for pair in later)})"):
        key = replace(key, past=(*later, *key.past))
    is_stopped = merge.context.after_restore and key.allowed and not other.allowed
    if is_stopped and merge.propose(Step.RETIRE, "it was disabled, or deleted before an earlier restore"):
        key = replace(key, allowed=())
    configured = replace(key, **{name: getattr(other, name) for name in _SETTINGS})
    if configured != key and merge.propose(Step.CONFIGURE, "the primary's settings differ, and may be newer"):
        return configured
    return key


def _ids(key: Key) -> list[str]:
    return [pair.id for pair in (*key.past, key.present, key.next)]


def _published(merge: Merge, key: Key) -> tuple[SigningKey, ...]:
    """Return the pairs whose tokens may be valid, as retired pairs."""
    now = merge.context.now
    until = max(key.present.until or now, now + timedelta(seconds=key.verification_s))
    pairs = (*signing.valid(key, now), replace(key.present, until=until))
    return tuple(replace(pair, algorithm=pair.algorithm or key.algorithm) for pair in pairs)


async def _withdraw(merge: Merge, key: Key, ids: Collection[str]) -> Key:
    if key.present.id in ids or key.next.id in ids:
        *past, present = _published(merge, key)
        following = replace(key.next, until=present.until)  # the other history may have signed with it
        key = await _with_fresh_pairs(merge, replace(key, past=(*past, present, following)))
    now = merge.context.now
    return replace(key, past=tuple(replace(pair, until=now) if pair.id in ids else pair for pair in key.past))


async def _with_fresh_pairs(merge: Merge, key: Key) -> Key:
    context = merge.context
    settings = {name: getattr(key, name) for name in (*_SETTINGS, "algorithm", "past")}
    return await signing.create_key(context.generate, context.random_bytes, context.now, **settings)


NAMED_KEYS = MergeRule(kind="key", owned=(_FOLDER,), split=_split, merge=_merge)
CLIENTS = EmbeddedSecrets[Client](
    folder="oidc/client/",
    api_folder="oidc/client/",
    decode=lambda record: decode(record, Client),
    differ=lambda serving, other: serving.id != other.id,
    id_path=lambda client: f"oidc/client-id/{client.id}",
    indexes=("oidc/client-id/",),
).to_rule()
