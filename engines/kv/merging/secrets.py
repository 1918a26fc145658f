"""The merge rule for a secret with its versions, labels, key, resource policy and rotation."""

from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import suppress
from datetime import timedelta
from functools import partial
from typing import Any

from msgspec.structs import replace

from holdfast.core.mounts.scope import RETAINED
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.due_index import DUE
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.merging import ChangedObject, Ciphertext, Histories, Merge, MergeRule, Records, Step
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded
from holdfast.engines.kv import records
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.deadlines import DEADLINES
from holdfast.engines.kv.merging.combination import Combination, Outcome, take_other
from holdfast.engines.kv.merging.effects import classify
from holdfast.engines.kv.merging.histories import META, SecretHistories
from holdfast.engines.kv.resource_policy import load_policy
from holdfast.engines.kv.restore.erasures import bucket_path, copy_erasure
from holdfast.engines.kv.rotation.state import FOLDER, Rotation, delete_rotation, save_rotation
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.timeline import with_move
from holdfast.engines.kv.unversioned import decode_unversioned
from holdfast.proto.errors import FailedPrecondition, NotFound

_BY_ID = ("versions/", "policy/", f"{FOLDER}/")
_DERIVED = ("accessed/", f"{DUE}/", f"{records.PURGE}/", f"{RETAINED}/", f"{DEADLINES.folder}/", DEADLINES.state_path)


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    changed = histories.changed
    by_id: dict[str, dict[str, bytes | None]] = defaultdict(dict)
    names: dict[str, set[str]] = {}
    async for path, record in paced(changed.items()):
        if path.startswith(META):
            names.setdefault(path.removeprefix(META), set())
        elif path.startswith(_BY_ID):
            secret_id = path.split("/")[1]
            by_id[secret_id][path] = record
            with suppress(BadRecord):
                if path.startswith(FOLDER) and (rotation := decoded(Rotation, record)):  # it can change on its own
                    names.setdefault(rotation.path, set()).add(secret_id)
    async for name, ids in paced(names.items()):
        own = {path: changed[path] for path in (META + name, bucket_path(name)) if path in changed}
        summary = None
        with suppress(BadRecord):  # its merge reports that
            if (other := records.decode_secret(own.get(META + name))) is not None:
                ids.add(other.id)
                summary = {"version": other.newest, "updated": rfc3339(other.updated)}
            if (serving := records.decode_secret(await histories.serving.get(META + name))) is not None:
                ids.add(serving.id)
        for secret_id in ids:
            own |= by_id.get(secret_id, {})
        yield ChangedObject(
            name=name,
            path=name,
            records=own,
            is_deletion=histories.is_deleted(META + name),
            summary=summary,
            read=partial(_read, name, own),
        )


def _read(name: str, changed: Records) -> dict[str, Any]:
    """Return the newest version of the other history. Raises NotFound and FailedPrecondition."""
    record = changed.get(META + name)
    secret = records.decode_secret(record)
    if secret is None and META + name in changed:
        raise NotFound("the unsent change deleted this secret, so it has no data")
    data = None
    if secret is not None and record is not None:
        key = records.version_data_key(secret, secret.newest)
        data = changed.get(key) if secret.id else decode_unversioned(record).data
    if secret is None or data is None:
        raise NotFound("the unsent change affects only the metadata of this secret")
    version = secret.versions[secret.newest]
    if version.key:
        raise FailedPrecondition("this version is encrypted with a transit key: re-apply it, then read it")
    return {"data": Content(Form(version.form), data).as_object(), "version": secret.newest}


async def _merge(merge: Merge) -> None:
    histories = await SecretHistories.load(merge)
    serving = histories.serving
    other = histories.other
    if histories.serving_record == histories.other_record and (other is None or not other.id):
        return
    conflict = await histories.find_conflict()
    settings = await records.read_settings(merge.serving)
    if other is None:
        assert serving is not None
        if settings.purge_protection and not serving.gone(merge.context.now):
            raise records.purge_protected()
        if _propose(merge, Step.RETIRE, "permanently deletes it with all its versions", conflict):
            await _remove(histories)
    elif other.id and merge.context.mount_options.get("version") == "1":
        raise FailedPrecondition(
            "the mount has no versions at the primary: run `holdfast kv enable-versioning` there first"
        )
    elif other.id or (serving is not None and serving.id):
        await _merge_versioned(histories, conflict, settings)
    elif _propose(merge, Step.CONFIGURE if serving else Step.ADOPT, "replaces it" if serving else "adds it", conflict):
        merge.serving.put(META + merge.name, histories.other_record or b"")
        await copy_erasure(merge.changed.get, merge.serving, merge.name)


def _propose(merge: Merge, step: Step, effect: str, conflict: str) -> bool:
    """Propose a step. With a conflict, even an addition needs `-force`."""
    if conflict and step is Step.ADOPT:
        step = Step.CONFIGURE
    merge.effects[step] = effect
    return merge.propose(step, conflict)


async def _merge_versioned(histories: SecretHistories, conflict: str, settings: MountSettings) -> None:
    merge = histories.merge
    serving = histories.serving
    other = histories.other
    assert other is not None
    outcome = take_other(histories)
    if not other.id or (conflict and serving is not None) or not await _is_complete(merge, outcome):
        conflict = conflict or "the primary has removed a part of it"
        outcome = Combination(histories, settings).combine()
        if serving is None and not outcome.secret.versions:
            merge.report_deleted_by_serving()
            return
        if other.guarded and not outcome.secret.guarded and (serving is None or serving.id != other.id):
            raise FailedPrecondition(
                "the primary has deleted it with its resource policy: `unsent read` it, and write both again"
            )
    _apply_purge_protection(histories, outcome, settings)
    await _declare_ciphertexts(merge, outcome)
    if await _differs(histories, outcome) and _propose(merge, *classify(histories, outcome), conflict):
        await _store(histories, outcome, settings)
    if outcome.omitted:
        merge.propose(Step.MANUAL, outcome.omitted)


async def _is_complete(merge: Merge, outcome: Outcome) -> bool:
    """Return whether the serving history still has every record that the outcome refers to and does not write."""
    secret = outcome.secret
    paths = [records.version_data_key(secret, n) for n in secret.stored_versions() if n not in outcome.data]
    if secret.guarded and outcome.policy is None:
        paths.append(f"policy/{secret.id}")
    return all([await merge.serving.get(path) is not None async for path in paced(paths)])


async def _declare_ciphertexts(merge: Merge, outcome: Outcome) -> None:
    secret = outcome.secret
    for number in secret.stored_versions():
        version = secret.versions[number]
        if not version.key:
            continue
        stored = await merge.serving.get(records.version_data_key(secret, number))
        data = outcome.data.get(number, stored)
        is_current = number == secret.current and version.readable(merge.context.now)
        if data is not None and data != stored:
            is_served = is_current or stored is not None
            merge.ciphertexts.append(Ciphertext(key=version.key, data=data, is_served=is_served, is_stored=False))
        elif data is not None and is_current and data in merge.changed.values():  # 0.8.0 applied it without its key
            merge.ciphertexts.append(Ciphertext(key=version.key, data=data, is_served=False, is_stored=True))


def _apply_purge_protection(histories: SecretHistories, outcome: Outcome, settings: MountSettings) -> None:
    """Extend a deletion to the mount's recovery window. Raise FailedPrecondition if protected data would be lost."""
    now = histories.merge.context.now
    before = histories.serving
    after = outcome.secret
    if not settings.purge_protection or before is None or before.gone(now):
        return
    is_replaced = bool(before.id) and before.id != after.id
    lost = set(before.stored_versions()) - set(after.stored_versions())
    if is_replaced or after.gone(now) or any(settings.azure_vault or number in after.versions for number in lost):
        raise records.purge_protected()
    if after.deleted is not None and after.purged is not None and after.purged != before.purged:
        earliest = after.deleted + timedelta(seconds=settings.recovery_window_s)
        outcome.secret = after.with_deletion(after.deleted, max(after.purged, earliest))


async def _differs(histories: SecretHistories, outcome: Outcome) -> bool:
    view = histories.merge.serving
    serving = histories.serving
    secret = outcome.secret
    if serving is None or outcome.rotation != histories.serving_rotation:
        return True
    if replace(secret, moves=serving.moves, moves_since=serving.moves_since) != serving:
        return True
    if outcome.policy is not None and outcome.policy != await load_policy(view, serving):
        return True
    return any([await view.get(records.version_data_key(secret, n)) != data for n, data in outcome.data.items()])


async def _remove(histories: SecretHistories) -> None:
    merge = histories.merge
    assert histories.serving is not None
    await records.remove(merge.serving, merge.name, histories.serving, merge.context.now)
    if histories.serving_rotation is not None:
        delete_rotation(merge.serving, histories.serving.id, histories.serving_rotation)


async def _store(histories: SecretHistories, outcome: Outcome, settings: MountSettings) -> None:
    merge = histories.merge
    view = merge.serving
    now = merge.context.now
    before = histories.serving
    rotation = histories.serving_rotation
    after = outcome.secret
    await copy_erasure(merge.changed.get, view, merge.name)
    if before is not None and before.id not in ("", after.id):
        await _remove(histories)
        before = None
        rotation = None
    stored = set(after.stored_versions())
    for earlier, numbers in outcome.pruned:
        await records.prune(view, merge.name, earlier, numbers, settings, now)
    for number in stored & outcome.data.keys():
        view.put(records.version_data_key(after, number), outcome.data[number])
    if before is not None and before.id:
        _drop_unreferenced(merge, before, after)
    if outcome.policy is not None:
        view.put(f"policy/{after.id}", outcome.policy)
    if after.purged is not None:
        view.put(records.purge_index_key(after, after.purged), merge.name.encode())
    if outcome.rotation is not None and outcome.rotation != rotation:
        save_rotation(view, after.id, rotation, outcome.rotation)
    if after is not histories.other:
        after = replace(after, changed=now)
    after = with_move(before, after, now, arrives_late=True)
    await records.put_metadata(view, merge.name, before, after)


def _drop_unreferenced(merge: Merge, before: Secret, after: Secret) -> None:
    records.drop(merge.serving, before, set(before.stored_versions()) - set(after.stored_versions()))
    if before.guarded and not after.guarded:
        merge.serving.delete(f"policy/{before.id}")
    if before.purged is not None:
        merge.serving.delete(records.purge_index_key(before, before.purged))


SECRETS = MergeRule(
    kind="secret",
    owned=(META, *_BY_ID, *_DERIVED),
    split=_split,
    merge=_merge,
    bulk=("versions/",),
    adopts_unforced=True,
    marks_adoption=False,
    shares_batches=True,
    after_restore=False,
)
