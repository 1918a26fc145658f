"""Merges the transit keys of two histories (`core/recovery/merge/DESIGN.md`)."""

from collections.abc import AsyncIterator, Collection
from functools import partial
from typing import Any, NamedTuple

from msgspec.structs import replace

from holdfast.common.number_ranges import format_ranges
from holdfast.core.plugin import StorageView, records
from holdfast.core.plugin.helpers.crypto.hsm import LEFTOVER, Hsm, label_of
from holdfast.core.plugin.helpers.crypto.key_attributes import OPERATIONS, Attributes
from holdfast.core.plugin.helpers.hour_index import entry_at
from holdfast.core.plugin.helpers.mount_keys import mount_key_rule
from holdfast.core.plugin.helpers.soft_delete import SETTINGS_RULE, rules
from holdfast.core.plugin.internal.merging import (
    ChangedObject,
    Histories,
    Merge,
    MergeRule,
    Origin,
    Step,
    group_with_ids,
)
from holdfast.core.plugin.names import paced
from holdfast.engines.transit import store
from holdfast.engines.transit.encryption import check_decrypts
from holdfast.engines.transit.key_creation import check_restorable, generate_version, new_id, with_separate_cbc
from holdfast.engines.transit.keyring import CONVERGENT, Key, Material, Version
from holdfast.engines.transit.soft_delete import PURGE, DeletedKey, decode_deleted
from holdfast.proto.errors import AlreadyExists

_LIVE = f"{store.KEYS}/"
_DELETED = f"{store.DELETED}/"
_MATERIAL = "material/"
_SETTINGS = ("deletion_allowed", "auto_rotate_s", "version_ttl_s", "rotation_policy")
_PROTECTED = "the mount's purge protection forbids destroying versions: repeat the change at the primary"
_STAYS_DISABLED = "it is disabled like the rest of the key: if you need it, enable it and rotate the key"


class _Stored(NamedTuple):
    """A live key, or a soft-deleted one."""

    key: Key
    deletion: DeletedKey | None = None


async def _split(histories: Histories) -> AsyncIterator[ChangedObject]:
    async def load_ids(view: StorageView, name: str) -> Collection[str]:
        return (await _load(view, name)).keys()

    groups = await group_with_ids(histories, by_name=(_LIVE, _DELETED), by_id=(_MATERIAL,), load_ids=load_ids)
    for name, changed in groups.items():
        was_recovered = histories.is_deleted(_DELETED + name)
        if was_recovered and (key := store.decode_key(changed.get(_LIVE + name))):  # the serving history may purge it
            for number in key.versions:
                changed[_material_path(key, number)] = await histories.other.get(_material_path(key, number))
        yield ChangedObject(name=name, path=_LIVE + name, records=changed)


async def _merge(merge: Merge) -> None:
    others = await _load(merge.other, merge.name)
    for key_id, serving in (await _load(merge.serving, merge.name)).items():
        if _was_destroyed(merge, serving.key, others.get(key_id)):
            others.pop(key_id, None)
            await _repeat_destruction(merge, serving)
        elif key_id not in others and _may_have_been_destroyed(merge, serving.key, is_replaced=bool(others)):
            merge.propose(Step.MANUAL, "a key with this name was deleted: if it was this one, repeat that change")
    for key_id, other in others.items():
        namesakes = await _load(merge.serving, merge.name)
        available = await _available_versions(merge, other.key)
        if key_id in namesakes:
            await _KeyMerge(merge, namesakes[key_id], other, available).run()
        elif available != other.key.versions.keys():
            merge.report_deleted_by_serving()
        elif namesakes:
            namesake = next(iter(namesakes.values()))
            await _recover(merge, namesake.key, other.key, available, "each history has its own key with this name")
        elif merge.needs_recovery(*_list_origins(merge, other.key)) or _is_trimmed_before_restore(merge, other.key):
            await _recover(merge, other.key, other.key, available, "the serving history may have deleted this key")
        else:
            await _adopt_key(merge, other)


def _was_destroyed(merge: Merge, key: Key, other: _Stored | None) -> bool:
    """Return whether the other history destroyed this key, and not merely one with its name."""
    if other is not None and merge.changed.get((_DELETED if other.deletion else _LIVE) + merge.name):
        return False
    if key.in_hsm:
        is_shared = key.versions[min(key.versions)].created < merge.context.forked
        return is_shared and any(merge.is_deleted(folder + merge.name) for folder in (_LIVE, _DELETED))
    return _has_deleted_material(merge, key)


def _may_have_been_destroyed(merge: Merge, key: Key, *, is_replaced: bool) -> bool:
    """Return whether a trim may hide that the other history destroyed this key.

    A restore only compares two states, so it does not see the deletion of material that both lack.
    is_replaced: whether the other history has another key with this name.
    """
    is_trimmed = min(key.versions) > 1
    is_name_deleted = is_replaced or any(merge.is_deleted(folder + merge.name) for folder in (_LIVE, _DELETED))
    return merge.context.after_restore and is_trimmed and is_name_deleted and _disabled(key) != key


def _list_origins(merge: Merge, key: Key) -> list[Origin]:
    """A soft deletion moves a key's record, so its oldest material stands for it, unless that is in an HSM."""
    created = key.versions[1].created if 1 in key.versions else None
    if key.in_hsm:
        paths = [folder + merge.name for folder in (_LIVE, _DELETED)]
        return [Origin(path, created) for path in paths if path in merge.changed]
    folder = f"{_MATERIAL}{key.id}/"
    trimmed = (int(path.removeprefix(folder)) for path in merge.changed if path.startswith(folder))
    return [Origin(_material_path(key, min(*key.versions, *trimmed, key.latest)), created)]


def _is_trimmed_before_restore(merge: Merge, key: Key) -> bool:
    """Return whether a key was trimmed after a snapshot that had it, and so has been deleted since the restore."""
    return merge.context.after_restore and _has_deleted_material(merge, key)


def _has_deleted_material(merge: Merge, key: Key) -> bool:
    """Any version counts, because the serving history may have trimmed all those that both had."""
    return any(merge.is_deleted(path) for path in merge.changed if path.startswith(f"{_MATERIAL}{key.id}/"))


async def _repeat_destruction(merge: Merge, serving: _Stored) -> None:
    if merge.context.after_restore:
        disabled = _disabled(serving.key)
        if disabled == serving.key or merge.propose(Step.RETIRE, "the key was deleted"):
            await _save(merge, serving, _Stored(disabled, serving.deletion), {})
            merge.disabled.add((_DELETED if serving.deletion else _LIVE) + merge.name)
    elif (await rules(merge.serving)).purge_protection:
        merge.propose(Step.MANUAL, _PROTECTED)
    elif merge.propose(Step.RETIRE, "the key was deleted, which also destroys the versions that the primary uses"):
        _remove_metadata(merge, serving)
        store.remove_material(merge.serving, serving.key)


async def _adopt_key(merge: Merge, other: _Stored) -> None:
    key = other.key
    detail = f"the key was created{_describe_renewal(merge, key)}"
    if not merge.propose_addition(*_list_origins(merge, key), detail=detail):
        return
    check_restorable(key)
    secrets = await _take_material(merge, key, key.versions)
    if (await rules(merge.serving)).azure_vault:
        key = replace(key, exportable=False, allow_plaintext_backup=False)
    if merge.context.only_decrypts:
        key = await _with_fresh_version(merge, key, key.versions, secrets)
    await _save(merge, None, _Stored(key, other.deletion), secrets)


class _KeyMerge:
    """The merge of a key that both histories have."""

    def __init__(self, merge: Merge, serving: _Stored, other: _Stored, available: set[int]) -> None:
        self._merge = merge
        self._serving = serving
        self._other = other.key
        self._other_deletion = other.deletion
        self._available = available
        self._key = serving.key
        self._deletion = serving.deletion
        self._secrets: dict[int, Material] = {}
        self._added: list[int] = []
        self._own: set[int] = set()
        """The serving versions that the other history never had, and so cannot have retired."""
        self._placeholders: set[int] = set()
        """The serving versions in whose place the other history has only the copy that fills a gap."""

    async def run(self) -> None:
        """Propose each step, and store the result."""
        merge = self._merge
        in_both = sorted(self._available & self._key.versions.keys())
        colliding = [number async for number in paced(in_both) if await self._collides(number)]
        self._placeholders = {number async for number in paced(colliding) if await self._is_placeholder(number)}
        colliding = [number for number in colliding if number not in self._placeholders]
        self._own.update(colliding)
        for number in self._placeholders:  # the trimmed version was older than the one that was copied
            if self._key.versions[number].created > self._other.versions[number].created:
                self._own.add(number)
        for number, version in self._key.versions.items():
            is_later = number > self._other.latest or version.created >= merge.context.forked
            if is_later and number not in self._other.versions:
                self._own.add(number)
        await self._adopt_versions()
        await self._adopt_private_keys()
        await self._retire_versions()
        await self._configure()
        if merge.context.only_decrypts and self._added:
            self._key = await _with_fresh_version(merge, self._key, self._added, self._secrets)
        await self._repeat_soft_deletion()
        await _save(merge, self._serving, _Stored(self._key, self._deletion), self._secrets)
        if numbers := sorted({*colliding, *self._unseen_trimmed()}):
            detail = f"each history has its own version {format_ranges(numbers)}"
            recovered = numbers if self._other.in_hsm else self._available  # an HSM object belongs to one key
            await _recover(merge, self._serving.key, self._other, recovered, detail)

    def _unseen_trimmed(self) -> set[int]:
        """Return the other history's versions whose numbers the serving one has used and trimmed meanwhile."""
        if self._key.in_hsm or Step.ADOPT in self._merge.context.completed:
            return set()
        return {number for number in self._available & _usable(self._other) if number < self._serving.key.min_available}

    async def _collides(self, number: int) -> bool:
        serving = self._key.versions[number]
        other = self._other.versions[number]
        if (serving.public, serving.hsm) != (other.public, other.hsm):
            return True
        path = _material_path(self._key, number)
        if serving.has_private != other.has_private or path not in self._merge.changed:
            return False
        return await self._merge.serving.get(path) != self._merge.changed[path]

    async def _is_placeholder(self, number: int) -> bool:
        """Return whether an adoption filled the other history's number with a copy, because its version was trimmed."""
        other = self._other
        version = other.versions[number]
        following = other.versions.get(number + 1)
        if other.in_hsm or following is None:
            return False
        if (version.created, version.public) != (following.created, following.public):
            return False
        view = self._merge.other
        return await view.get(_material_path(other, number)) == await view.get(_material_path(other, number + 1))

    async def _adopt_versions(self) -> None:
        key = self._key
        other = self._other
        later = sorted(number for number in self._available if number > key.latest)
        if not later:
            return
        is_disabled = self._has_serving_disabled()
        remark = f" (once adopted, {_STAYS_DISABLED})" if is_disabled else _describe_renewal(self._merge, other)
        step = Step.ADOPT if _can_generate(other) else self._adoption_that_stops_encryption()
        if not self._merge.propose(step, f"version {format_ranges(later)} was created{remark}"):
            return
        if is_disabled:
            self._merge.warnings.append(f"version {format_ranges(later)} was adopted, but {_STAYS_DISABLED}")
        self._added = later
        self._secrets |= await _take_material(self._merge, other, later)
        versions = key.versions | {number: other.versions[number] for number in later}
        trimmed = [] if key.in_hsm else _fill_gaps(versions, self._secrets, key.latest + 1)
        merged = replace(
            key,
            versions=dict(sorted(versions.items())),
            latest=later[-1],
            type=other.type,
            imported=other.imported,
            allow_rotation=other.allow_rotation,
        )
        is_retired = is_disabled or (self._other_deletion is not None and self._merge.context.after_restore)
        retired = [number for number in later if is_retired or number < other.min_decryption]
        self._key = _with_attributes(merged, [*trimmed, *retired], enabled=False)

    def _adoption_that_stops_encryption(self) -> Step:
        """After a failover, clients are using the key, so an adoption that would expire it needs `-force`."""
        return Step.ADOPT if self._merge.context.after_restore else Step.CONFIGURE

    def _has_serving_disabled(self) -> bool:
        """Return whether an enabled later version would undo the disabling of the key.

        Azure's clients disable a key through its latest version.
        """
        key = self._key
        usable = _usable(self._other)
        if not self._merge.context.after_restore and key.latest in usable - _usable(key):
            return True
        return not _usable(key) and (self._merge.context.was_deleted or bool(usable & key.versions.keys()))

    async def _adopt_private_keys(self) -> None:
        for number in self._shared_versions():
            version = self._key.versions[number]
            if version.has_private or not self._other.versions[number].has_private:
                continue
            step = self._adoption_that_stops_encryption()
            if self._merge.propose(step, f"the private key of version {number} was imported"):
                self._secrets |= await _take_material(self._merge, self._other, [number])
                self._key = replace(
                    self._key, versions=self._key.versions | {number: replace(version, has_private=True)}
                )
                self._added.append(number)

    def _shared_versions(self) -> list[int]:
        return sorted((self._available & self._key.versions.keys()) - self._own - self._placeholders)

    async def _retire_versions(self) -> None:
        merge = self._merge
        key = self._key
        ceiling = min(self._own, default=key.latest)
        retired = sorted(_usable(key) - (_usable(self._other) - self._placeholders) - self._own)
        if retired:
            merge.consequences[Step.RETIRE] = _describe_retirement(merge.name, retired, key.min_decryption)
        if retired and merge.propose(Step.RETIRE, f"version {format_ranges(retired)} was retired"):
            key = _with_minimum(key, min(self._other.min_decryption, ceiling))
            key = _with_attributes(key, _usable(key).intersection(retired), enabled=False)
        oldest = min(self._other.min_available, ceiling)
        if oldest > min(key.versions) and not merge.context.after_restore:
            if (await rules(merge.serving)).purge_protection:
                merge.propose(Step.MANUAL, _PROTECTED)
            elif merge.propose(Step.RETIRE, f"the versions before {oldest} were trimmed, which destroys them"):
                key = replace(
                    _with_minimum(key, oldest), min_encryption=max(key.min_encryption, key.min_decryption, oldest)
                )
                key = key.trimmed(oldest)
        self._key = key

    async def _configure(self) -> None:
        """Take the other history's settings, except those that would undo a retirement."""
        key = self._key
        other = self._other
        versions = dict(key.versions)
        for number in self._shared_versions():
            version = versions[number]
            attributes = other.versions[number].attributes if _attributes(version).enabled else None
            chain = other.versions[number].chain or version.chain
            versions[number] = replace(version, attributes=attributes or version.attributes, chain=chain)
        settings = {name: getattr(other, name) for name in _SETTINGS}
        if not (await rules(self._merge.serving)).azure_vault:
            settings |= dict.fromkeys(store.ways_out(other), True)
        if max(key.min_encryption, key.min_decryption) <= other.min_encryption <= key.latest:
            settings["min_encryption"] = other.min_encryption
        configured = replace(key, versions=versions, **settings)
        if configured != key and self._merge.propose(Step.CONFIGURE, "the primary's settings differ, and may be newer"):
            self._key = replace(configured, from_vault_api=key.obeys_deletion_allowed)

    async def _repeat_soft_deletion(self) -> None:
        merge = self._merge
        after_restore = merge.context.after_restore
        if self._other_deletion is None:
            was_recovered = self._deletion is not None and merge.is_deleted(_DELETED + merge.name)
            if was_recovered and merge.propose(
                Step.ADOPT if after_restore else Step.CONFIGURE, "the key was recovered"
            ):
                self._deletion = None
        elif self._deletion is not None:
            return
        elif after_restore:
            disabled = _disabled(self._key)
            if disabled == self._key or merge.propose(Step.RETIRE, "the key was deleted"):
                self._key = disabled
                merge.disabled.add(_LIVE + merge.name)
        elif self._other_deletion.purged <= merge.context.now and (await rules(merge.serving)).purge_protection:
            merge.propose(Step.MANUAL, _PROTECTED)
        elif merge.propose(Step.RETIRE, "the key was deleted, with a recovery window"):
            self._deletion = self._other_deletion


def _describe_retirement(name: str, retired: list[int], minimum: int) -> str:
    """Say how to read the data that a restore has moved back to retired versions. minimum: the restored one.

    A version is either disabled or below a raised minimum, depending on what else the repair does first.
    """
    version = retired[0] if len(retired) == 1 else "VERSION"
    return (
        f"data that version {format_ranges(retired)} encrypted is unreadable, including restored KV secrets with this"
        f" key. To read it, run `holdfast write {{mount}}keys/{name}/config min_decryption_version={minimum}` and"
        f" `holdfast write {{mount}}versions/{name}/{version} enabled=true`. Then re-encrypt it (for a secret, set its"
        " key again), and retire the version again"
    )


async def _recover(merge: Merge, serving: Key, other: Key, numbers: Collection[int], detail: str) -> None:
    """Store the other key under the operator's name, disabled and with the stricter restrictions of both."""
    if not merge.propose(Step.RECOVER, detail):
        return
    if await _load(merge.serving, merge.context.new_name):
        raise AlreadyExists("a key already has the new name: choose another one")
    versions = {
        number: _stricter(other.versions[number], serving.versions.get(number, serving.versions[serving.latest]))
        for number in sorted(numbers)
    }
    secrets = await _take_material(merge, other, versions)
    if not other.in_hsm:
        _fill_gaps(versions, secrets, min(versions))
    oldest = min(versions) if min(versions) > 1 else 0
    key = replace(
        other,
        id=other.id if other.in_hsm else new_id(merge.context),
        versions=dict(sorted(versions.items())),
        latest=max(versions),
        min_available=oldest,
        min_encryption=min(max(serving.min_encryption, other.min_encryption, oldest), max(versions)),
        deletion_allowed=serving.deletion_allowed and other.deletion_allowed,
        from_vault_api=serving.obeys_deletion_allowed or other.obeys_deletion_allowed,
    )
    key = _with_minimum(key, min(max(serving.min_decryption, oldest), key.latest))
    check_restorable(key)
    await store.reinstate(merge.serving, merge.context.new_name, _disabled(key), secrets)


def _fill_gaps(versions: dict[int, Version], secrets: dict[int, Material], first: int) -> list[int]:
    """Give each trimmed number from `first` on a copy of the next version, because a backup cannot have gaps.

    Return these numbers, which the caller disables.
    """
    trimmed = [number for number in range(first, max(versions)) if number not in versions]
    for number in reversed(trimmed):
        versions[number] = versions[number + 1]
        secrets[number] = secrets[number + 1]
    return trimmed


def _stricter(version: Version, counterpart: Version) -> Version:
    first = _attributes(version)
    second = _attributes(counterpart)
    in_both = tuple(name for name in first.operations or OPERATIONS if name in second.operations)
    attributes = replace(
        first,
        operations=in_both or second.operations or first.operations,  # an empty list would allow all
        not_before=max(filter(None, (first.not_before, second.not_before)), default=None),
        expires=min(filter(None, (first.expires, second.expires)), default=None),
    )
    return replace(version, attributes=attributes)


def _can_generate(key: Key) -> bool:
    return not key.in_hsm and (key.allow_rotation or not key.imported)


def _describe_renewal(merge: Merge, key: Key) -> str:
    if _can_generate(key) or not merge.context.after_restore:
        return ""
    return " (once adopted, it encrypts and signs only after you rotate it or import a version)"


async def _with_fresh_version(merge: Merge, key: Key, adopted: Collection[int], secrets: dict[int, Material]) -> Key:
    """Let adopted versions expire, so that they only decrypt and verify. Unlike `operations`, that is not inherited."""
    expired = {}
    for number in adopted:
        version = key.versions[number]
        expires = min(version.created, merge.context.now)
        expired[number] = replace(version, attributes=replace(_attributes(version), expires=expires))
    key = replace(key, from_vault_api=key.obeys_deletion_allowed)
    if _can_generate(key) and _usable(key):
        convergent = CONVERGENT if key.convergent else 0
        fresh, secrets[key.latest + 1] = await generate_version(merge.context, key.kind, key.key_size, convergent)
        key = key.with_version(with_separate_cbc(key, fresh))
    return replace(key, versions=key.versions | expired)


def _attributes(version: Version) -> Attributes:
    return version.attributes or Attributes()


def _usable(key: Key) -> set[int]:
    enabled = (number for number, version in key.versions.items() if _attributes(version).enabled)
    return {number for number in enabled if number >= key.min_decryption}


def _with_attributes(key: Key, numbers: Collection[int], **changes: Any) -> Key:
    versions = dict(key.versions)
    for number in numbers:
        versions[number] = replace(versions[number], attributes=replace(_attributes(versions[number]), **changes))
    return replace(key, versions=versions, from_vault_api=key.obeys_deletion_allowed) if numbers else key


def _with_minimum(key: Key, number: int) -> Key:
    minimum = max(key.min_decryption, number)
    return replace(key, min_decryption=minimum, min_encryption=key.min_encryption and max(key.min_encryption, minimum))


def _disabled(key: Key) -> Key:
    """An export ignores `enabled`, and a rotation adds an enabled version, so both are turned off too."""
    key = _with_attributes(key, key.versions, enabled=False)
    return replace(key, exportable=False, allow_plaintext_backup=False, auto_rotate_s=0, rotation_policy={})


# Storage


def _material_path(key: Key, number: int) -> str:
    return f"{_MATERIAL}{key.id}/{number}"


async def _load(view: StorageView, name: str) -> dict[str, _Stored]:
    """Return the keys with a name, by ID."""
    found = {}
    if deletion := decode_deleted(await view.get(_DELETED + name)):
        found[deletion.key.id] = _Stored(deletion.key, deletion)
    if key := await store.find(view, name):
        found[key.id] = _Stored(key)
    return found


async def _available_versions(merge: Merge, other: Key) -> set[int]:
    """Return the other history's versions, without those that the serving history has destroyed."""
    if other.in_hsm:
        return set(other.versions)
    return {number async for number in paced(other.versions) if await merge.other.get(_material_path(other, number))}


async def _take_material(merge: Merge, other: Key, numbers: Collection[int]) -> dict[int, Material]:
    """Return the material of versions. For those in an HSM, cancel the cleanup of their unfinished creation."""
    if not other.in_hsm:
        return {number: await store.material(merge.other, other, number) async for number in paced(numbers)}
    for number in numbers:
        merge.serving.delete(f"{LEFTOVER}/{label_of(other.id)}:{other.versions[number].hsm.hex()}")
    return {}


def _remove_metadata(merge: Merge, stored: _Stored) -> None:
    if stored.deletion is None:
        store.remove_metadata(merge.serving, merge.name, stored.key)
    else:
        merge.serving.delete(_DELETED + merge.name)
        merge.serving.delete(entry_at(PURGE, stored.deletion.purged, merge.name))


async def _save(merge: Merge, before: _Stored | None, after: _Stored, secrets: dict[int, Material]) -> None:
    if before == after:
        return
    view = merge.serving
    if len(await _load(view, merge.name)) > 1:
        raise AlreadyExists("a live and a deleted key have this name: rename one at recover-both/<name> first")
    if before is not None and before.deletion is not None:
        _remove_metadata(merge, before)
        await store.reinstate(view, merge.name, before.key, {})
    secrets = {number: secret for number, secret in secrets.items() if number in after.key.versions}
    await store.save(view, merge.name, None if before is None else before.key, after.key, secrets)
    if after.deletion is not None:
        store.remove_metadata(view, merge.name, after.key)
        records.save(view, _DELETED + merge.name, replace(after.deletion, key=after.key))
        view.put(entry_at(PURGE, after.deletion.purged, merge.name), b"")


def create_merge_rules(hsm: Hsm) -> tuple[MergeRule, ...]:
    """Return the engine's `merge_rules`."""
    keys = MergeRule(
        kind="key",
        owned=(_LIVE, _DELETED, _MATERIAL, f"{store.DUE}/", f"{PURGE}/", f"{LEFTOVER}/"),
        bulk=(_MATERIAL,),
        adopts_unforced=True,
        split=_split,
        merge=_merge,
        check_decrypts=partial(check_decrypts, hsm),
    )
    backup_key = mount_key_rule("config/backup-key", "sealed-backup")
    return keys, SETTINGS_RULE, mount_key_rule("wrapping", "wrapping_key"), backup_key
