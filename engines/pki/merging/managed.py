"""Merges managed certificates, each with its versions and their private keys."""

from collections.abc import AsyncIterator, Collection

from msgspec.structs import replace

from holdfast.common.number_ranges import format_ranges
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.helpers.crypto.hsm import LEFTOVER
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.core.plugin.internal.merging import (
    ChangedObject,
    Histories,
    Merge,
    MergeRule,
    Origin,
    Step,
    group_with_ids,
)
from holdfast.engines.pki.managed import store, withheld_keys
from holdfast.engines.pki.managed.model import IN_PROGRESS, ManagedCertificate, Version
from holdfast.proto.errors import AlreadyExists

_FOLDER = f"{store.FOLDER}/"
_BULK = (f"{store.KEYS}/", f"{store.VERSIONS}/")
_WITHHELD = f"{withheld_keys.FOLDER}/"
_PURGED = f"{store.PURGED}/"
_PROTECTED = "the mount's purge protection forbids destroying versions: repeat the change at the primary"


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    async def load_ids(view: StorageView, name: str) -> Collection[str]:
        managed = await store.find(view, name)
        return () if managed is None else (managed.id,)

    groups = await group_with_ids(histories, by_name=(_FOLDER,), by_id=(*_BULK, _WITHHELD, _PURGED), load_ids=load_ids)
    for name, changed in groups.items():
        yield ChangedObject(name=name, path=f"managed/certificates/{name}", records=changed)


async def _merge(merge: Merge) -> None:
    await _merge_withheld_keys(merge)
    serving = await store.find(merge.serving, merge.name)
    other = await store.find(merge.other, merge.name)
    if serving is not None and other is not None and serving.id == other.id:
        await _merge_versions(merge, serving, other)
        return
    if serving is not None and await _was_purged(merge, serving, other):
        await _repeat_deletion(merge, serving, None)
        serving = await store.find(merge.serving, merge.name)
    if other is None:
        return
    if not await _is_complete(merge, other):
        merge.report_deleted_by_serving()
    elif serving is not None:
        await _recover(merge, serving, other, "each history has its own certificate with this name")
    else:
        await _adopt(merge, other)


async def _adopt(merge: Merge, other: ManagedCertificate) -> None:
    versions = await _versions(merge.other, other)
    first = versions.get(1) or other.pending
    origin = Origin(_FOLDER + merge.name, None if first is None else first.created)
    if versions and merge.needs_recovery(origin):
        await _recover(merge, other, other, "the primary may have deleted this certificate")
    elif merge.propose_addition(origin, detail="the certificate was created"):
        await _copy_keys(merge, other, other, (0, *other.numbers))
        await _add_withheld_keys(merge, other.id, other.id)
        await store.save(merge.serving, merge.name, None, _with_adopted(merge, other, versions))


def _with_adopted(merge: Merge, managed: ManagedCertificate, versions: dict[int, Version]) -> ManagedCertificate:
    """Add versions. After a restore they only decrypt and verify, and a renewal is due at once."""
    if merge.context.after_restore and versions:
        versions = {number: replace(version, is_adopted=True) for number, version in versions.items()}
        managed = replace(managed, again_at=merge.context.now)
    return replace(managed, versions=managed.versions | versions)


async def _merge_withheld_keys(merge: Merge) -> None:
    serving = await store.find(merge.serving, merge.name)
    if serving is None:
        return
    digests = (await withheld_keys.load(merge.serving, serving)).digests
    merged = withheld_keys.merge(digests, merge.changed.get(_WITHHELD + serving.id) or b"")
    if merged != digests and merge.propose(Step.RETIRE, "a key was made non-exportable"):
        merge.serving.put(_WITHHELD + serving.id, merged)
        await store.save(merge.serving, merge.name, serving, serving)


async def _add_withheld_keys(merge: Merge, source_id: str, target_id: str) -> None:
    serving = await merge.serving.get(_WITHHELD + source_id) or b""
    if digests := withheld_keys.merge(serving, merge.changed.get(_WITHHELD + source_id) or b""):
        merge.serving.put(_WITHHELD + target_id, digests)


async def _versions(view: StorageView, managed: ManagedCertificate) -> dict[int, Version]:
    return {number: version async for number, version in store.scan_versions(view, managed)}


def _key_path(managed: ManagedCertificate, number: int) -> str:
    return f"{store.KEYS}/{managed.id}/{number}"


async def _was_purged(merge: Merge, serving: ManagedCertificate, other: ManagedCertificate | None) -> bool:
    """Return whether the other history purged this certificate, and not merely one with its name."""
    if merge.changed.get(_PURGED + serving.id) is not None:
        return True
    if serving.hsm_keys and other is None and merge.is_deleted(_FOLDER + merge.name):
        return (await store.load_version(merge.serving, serving, "1"))[1].created < merge.context.forked
    return any(merge.is_deleted(_key_path(serving, number)) for number in (0, *serving.numbers))


async def _is_complete(merge: Merge, other: ManagedCertificate) -> bool:
    """Return False if the serving history has purged the versions that both had."""
    try:
        first = (await _versions(merge.other, other)).get(1)
    except MissingRecord:
        return False
    return first is None or bool(first.hsm or await merge.other.get(_key_path(other, 1)))


async def _copy_keys(
    merge: Merge, source: ManagedCertificate, target: ManagedCertificate, numbers: Collection[int]
) -> None:
    for number in numbers:
        if record := await merge.other.get(_key_path(source, number)):
            merge.serving.put(_key_path(target, number), record)


def _open_request(managed: ManagedCertificate) -> bytes:
    return managed.pending.request if managed.pending and managed.pending.status == IN_PROGRESS else b""


def _propose_request(merge: Merge, other: ManagedCertificate) -> bool:
    assert other.pending is not None
    origin = Origin(_key_path(other, 0), other.pending.created)
    doubt = "the primary may have deleted its pending version on purpose"
    return merge.propose_addition(origin, detail="a version was requested", doubt=doubt)


def _has_serving_disabled(merge: Merge, serving: ManagedCertificate, theirs: dict[int, Version]) -> bool:
    """Return whether an enabled later version would undo that the primary, or a repair, disabled the certificate."""
    if not serving.latest:
        return False
    if merge.context.after_restore:
        return merge.context.was_deleted and not serving.current.enabled
    return theirs[serving.latest].enabled and not serving.current.enabled


async def _merge_versions(merge: Merge, serving: ManagedCertificate, other: ManagedCertificate) -> None:
    ours = await _versions(merge.serving, serving)
    theirs = await _versions(merge.other, other)
    in_both = ours.keys() & theirs.keys()
    colliding = {number for number in in_both if ours[number].certificate != theirs[number].certificate}
    shared = sorted(in_both - colliding)
    merged = serving
    changes: dict[int, Version] = {}
    later = sorted(theirs.keys() - ours.keys())
    if later and merge.propose(Step.ADOPT, f"version {format_ranges(later)} was created"):
        await _copy_keys(merge, other, serving, later)
        added = {number: theirs[number] for number in later}
        if _has_serving_disabled(merge, serving, theirs):
            added = {number: replace(version, enabled=False) for number, version in added.items()}
        merged = _with_adopted(merge, merged, added)
        merged = replace(merged, latest=other.latest)
        if other.pending and other.pending.request == _open_request(serving) != _open_request(other):
            merged = replace(merged, pending=other.pending)
    is_known = serving.pending is not None and serving.pending.request == _open_request(other)
    has_request = bool(_open_request(other)) and not is_known and await merge.other.get(_key_path(other, 0)) is not None
    if has_request and not _open_request(serving) and _propose_request(merge, other):
        await _copy_keys(merge, other, serving, (0,))
        merged = replace(merged, pending=other.pending)
    retired = [number for number in shared if ours[number].enabled and not theirs[number].enabled]
    if retired and merge.propose(Step.RETIRE, f"version {format_ranges(retired)} was disabled"):
        changes |= {number: replace(ours[number], enabled=False) for number in retired}
    tagged = [number for number in shared if ours[number].tags != theirs[number].tags]
    was_recovered = serving.deleted is not None and other.deleted is None and serving.deleted < merge.context.forked
    if was_recovered and merge.propose(
        Step.ADOPT if merge.context.after_restore else Step.CONFIGURE, "it was recovered"
    ):
        merged = replace(merged, deleted=None, purged=None, protected=False)
    if (tagged or serving.policy != other.policy) and merge.propose(Step.CONFIGURE, "the primary's settings differ"):
        changes |= {number: replace(changes.get(number, ours[number]), tags=theirs[number].tags) for number in tagged}
        merged = replace(merged.with_policy(other.policy), role=other.role, longest_s=other.longest_s)
    merged = replace(merged, versions=merged.versions | changes)
    if merged != serving:
        merged = await store.save(merge.serving, merge.name, serving, merged)
    if other.deleted is not None and merged.deleted is None:
        await _repeat_deletion(merge, merged, other)
    if colliding:
        await _recover(merge, serving, other, f"each history has its own version {format_ranges(sorted(colliding))}")
    elif has_request and _open_request(serving):
        await _recover(merge, serving, other, "each history has its own pending version")


async def _repeat_deletion(merge: Merge, serving: ManagedCertificate, deleted: ManagedCertificate | None) -> None:
    """deleted: the other history's soft-deleted certificate, or None if it was purged."""
    view = merge.serving
    if merge.context.after_restore:
        versions = await _versions(view, serving)
        disabled = {number: replace(version, enabled=False) for number, version in versions.items()}
        if disabled != versions:
            if not merge.propose(Step.RETIRE, "the certificate was deleted"):
                return
            await store.save(view, merge.name, serving, replace(serving, versions=disabled))
        merge.disabled.add(_FOLDER + merge.name)
        return
    is_final = deleted is None or deleted.purged is None or deleted.purged <= merge.context.now
    if is_final and (await rules(view)).purge_protection:
        merge.propose(Step.MANUAL, _PROTECTED)
    elif not merge.propose(Step.RETIRE, "the certificate was deleted, including the versions that the primary uses"):
        return
    elif deleted is None:
        await store.remove(view, merge.name, serving)
    else:
        changed = replace(serving, deleted=deleted.deleted, purged=deleted.purged, protected=deleted.protected)
        await store.save(view, merge.name, serving, changed)


def _all_hsm_keys(managed: ManagedCertificate | None) -> set[bytes]:
    if managed is None:
        return set()
    return managed.hsm_keys | ({managed.pending.hsm} if managed.pending and managed.pending.hsm else set())


async def _recover(merge: Merge, serving: ManagedCertificate, other: ManagedCertificate, detail: str) -> None:
    if not merge.propose(Step.RECOVER, detail):
        return
    if await store.find(merge.serving, merge.context.new_name) is not None:
        raise AlreadyExists("a certificate already has the new name: choose another one")
    ours = {} if serving is other else await _versions(merge.serving, serving)
    exportable = serving.policy.exportable and all(version.exportable for version in ours.values())
    versions = {
        number: replace(version, enabled=False, exportable=version.exportable and exportable)
        for number, version in (await _versions(merge.other, other)).items()
    }
    new_id = merge.context.random_bytes(16).hex()
    borrowed = _all_hsm_keys(other) & _all_hsm_keys(await store.find(merge.serving, merge.name))
    recovered = replace(
        other,
        id=f"{other.id}.{new_id}" if _all_hsm_keys(other) else new_id,  # see `label_of`
        borrowed_hsm_keys=tuple(sorted(borrowed.union(other.borrowed_hsm_keys))),
        versions=versions,
        policy=replace(other.policy, exportable=other.policy.exportable and exportable),
        pending=other.pending and replace(other.pending, enabled=False),
        deleted=None,
        purged=None,
    )
    await _copy_keys(merge, other, recovered, (0, *other.numbers))
    await _add_withheld_keys(merge, other.id, recovered.id)
    await store.save(merge.serving, merge.context.new_name, None, recovered)


MANAGED_CERTIFICATES = MergeRule(
    kind="key",
    owned=(_FOLDER, *_BULK, _WITHHELD, _PURGED, f"{store.DUE}/", f"{store.MOVING}/", f"{LEFTOVER}/"),
    bulk=_BULK,
    split=_split,
    merge=_merge,
)
