"""A secret's metadata and its state transitions, as pure functions that take the time as an argument.

Versions are numbered from 1 without gaps. The newest `max_versions` are retained, as are versions with an explicit
stage label; each further write permanently drops the oldest. An Azure vault drops no data, and rejects the write.

Version states: live <-> deleted, and from either -> destroyed, which is final.
Secret states: live <-> deleted with all its versions -> purged.
"""

from collections.abc import Container, Iterable, Mapping
from datetime import datetime, timedelta

import msgspec

from holdfast.engines.kv.stages import CURRENT, attach_labels, labels_of, move_label, to_store
from holdfast.engines.kv.versions import Attributes, Version, hex_id_of, id_of
from holdfast.proto.errors import FailedPrecondition

MAX_VERSIONS_DEFAULT = 10

MAX_VERSIONS_LIMIT = 10_000
"""The most versions that are retained. The metadata of all versions is one record, which every change rewrites."""

_FORMAT = 1

DEFAULT_ATTRIBUTES = Attributes()


class MountSettings(msgspec.Struct, frozen=True, kw_only=True):
    """A mount's defaults for the settings of `Secret`. `cas_required` applies to all secrets.

    recovery_window_s: the default recovery window of a deleted secret; 0 disables recovery.
    purge_protection: whether permanent removal is forbidden until the recovery window has expired.
    azure_vault: see `core/plugin/helpers/azure_vault.py`.
    """

    max_versions: int = 0
    cas_required: bool = False
    delete_version_after_s: int = 0
    recovery_window_s: int = 0
    purge_protection: bool = False
    azure_vault: bool = False
    format: int = _FORMAT

    def versions_for(self, secret: Secret) -> int:
        """Return the max_versions that applies to a secret."""
        return secret.max_versions or self.max_versions

    def lifetime_s_for(self, own_s: int) -> int:
        """Return the delete_version_after that applies to a secret with its own setting."""
        return own_s or self.delete_version_after_s

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes) -> MountSettings:
        """Parse a stored record. Raise ValueError if `encode` did not produce it."""
        settings = msgspec.msgpack.decode(record, type=cls)
        if settings.format != _FORMAT:
            raise ValueError(f"the mount's settings have the unknown format {settings.format}: upgrade this node")
        return settings


class VaultMountSettings(MountSettings, frozen=True, kw_only=True):
    """A mount's settings in Vault mode, where they also bound a secret's own."""

    def versions_for(self, secret: Secret) -> int:
        if secret.overrides_max_versions:
            return super().versions_for(secret)
        return max(secret.max_versions, self.max_versions)

    def lifetime_s_for(self, own_s: int) -> int:
        return min(own_s, self.delete_version_after_s) or own_s or self.delete_version_after_s


class Move(msgspec.Struct, frozen=True, kw_only=True, array_like=True):
    """A change that the versions' times do not show, with the current and the newest version before and after it."""

    time: datetime
    previous: int
    current: int
    previous_newest: int
    newest: int


class Secret(msgspec.Struct, frozen=True, kw_only=True):
    """A secret's metadata.

    id: identifies the secret's data in storage. A secret that is recreated at the same path gets a new id.
    newest: the newest version's number, or 0 if there is no version.
    oldest: the oldest retained version. As in Vault, it is 0 until `max_versions` versions have been written.
    max_versions: 0 means MAX_VERSIONS_DEFAULT.
    delete_version_after_s: the lifetime of a new version in seconds; 0 means unlimited.
    custom_metadata: also the tags of versions that have none of their own.
    stages: the labels that differ from the implicit ones (`stages.to_store`).
    changed: the time of the last change other than a new version.
    rotates: whether a rotation may have moved its labels. Whether one is configured is known only from its record
        (`rotation/state.py`).
    promised: the version id reserved by a rotation in progress, or "".
    key: the transit key ("<mount>/<name>") that additionally encrypts new versions, or "".
    key_id: the name by which an AWS client selected `key`. It is only displayed.
    guarded: whether the secret has a resource policy (`resource_policy.py`).
    replicas: the clusters that AWS clients requested replication to.
    replica_key_ids: the KmsKeyId that AWS clients gave for each replica. It is only displayed, like `key_id`.
    had_tags: set when the last tag is removed, after which AWS shows an empty list. It is only displayed.
    arrived: when a move or copy put the secret at its path. Only a restore reads it.
    attribution: who changed the secret (`attribution.py`). It is only displayed.
    moves: oldest first (`timeline.py`).
    moves_since: from when `moves` is complete, unless it always was.
    overrides_max_versions: `max_versions` applies in Vault mode too. Vault and 0.9.0 let a higher one of the mount win.
    deleted, purged: when the whole secret was deleted and when it will be purged; None if it is not deleted.
    """

    id: str
    created: datetime
    updated: datetime
    newest: int = msgspec.field(default=0, name="current")
    oldest: int = 0
    max_versions: int = 0
    cas_required: bool = False
    delete_version_after_s: int = 0
    custom_metadata: dict[str, str] = {}
    versions: dict[int, Version] = {}
    stages: dict[str, int] = {}
    description: str = ""
    changed: datetime | None = None
    rotates: bool = False
    promised: str = ""
    key: str = ""
    key_id: str | msgspec.UnsetType = msgspec.UNSET
    guarded: bool = False
    replicas: tuple[str, ...] = ()
    replica_key_ids: dict[str, str] | msgspec.UnsetType = msgspec.UNSET
    had_tags: bool | msgspec.UnsetType = msgspec.UNSET
    arrived: datetime | msgspec.UnsetType = msgspec.UNSET
    attribution: bytes | msgspec.UnsetType = msgspec.UNSET
    moves: tuple[Move, ...] | msgspec.UnsetType = msgspec.UNSET
    moves_since: datetime | msgspec.UnsetType = msgspec.UNSET
    overrides_max_versions: bool | msgspec.UnsetType = msgspec.UNSET
    deleted: datetime | None = None
    purged: datetime | None = None
    format: int = _FORMAT

    def __repr__(self) -> str:
        return f"<Secret current={self.current} versions={len(self.versions)}>"  # omit the user's custom metadata

    @property
    def current(self) -> int:
        """Return the number of the version that a read returns by default, or 0 if there is none."""
        return self.stages.get(CURRENT, self.newest) if self.stages else self.newest

    @property
    def last_written(self) -> datetime:
        """Return when the most recent version was written, or when the secret was created if it has no version."""
        return max((version.created for version in self.versions.values()), default=self.created)

    def written_by(self, pruned: int) -> datetime:
        """Return the latest time at which a pruned version can have been written: just before the next retained one."""
        later = [version.created for number, version in self.versions.items() if number > pruned]
        return min(later) - timedelta.resolution if later else self.updated

    def labels(self) -> dict[str, int]:
        """Map each stage label to its version number."""
        return labels_of(self.stages, self.newest, self.versions)

    def number_of(self, version_id: str) -> int | None:
        """Return the number of the version with this id, in its original or hexadecimal form, or None."""
        for number, version in self.versions.items():
            candidate = id_of(self.id, number, version)
            if version_id in (candidate, hex_id_of(candidate)):
                return number
        return None

    def tags_of(self, number: int) -> dict[str, str]:
        """Return the tags of a version."""
        own = self.versions[number].attributes.tags
        return self.custom_metadata if own is None else own

    def readable(self, number: int, now: datetime) -> bool:
        """Return whether a version's data can be read at `now`."""
        return self.deleted is None and self.versions[number].readable(now)

    def is_withdrawn(self, number: int, mount: MountSettings, now: datetime) -> bool:
        """Return whether a version is disabled, or was deleted other than by the schedule that it was written with."""
        version = self.versions[number]
        return version.attributes.disabled or (
            version.deleted(now) and version.deletion != self._deletion_after(version.created, mount)
        )

    def version(self, number: int) -> Version | None:
        """Return a version's metadata (0 selects the current version), or None if it does not exist."""
        return self.versions.get(number or self.current)

    def with_new_version(
        self,
        now: datetime,
        mount: MountSettings | None = None,
        *,
        labels: Iterable[str] = (CURRENT,),
        name: str = "",
        form: str = "",
        attributes: Attributes = DEFAULT_ATTRIBUTES,
    ) -> tuple[Secret, list[int]]:
        """Return the secret with a new version, and the numbers of the versions whose data must be dropped.

        mount: defaults for settings that the secret does not set.
        labels: the new version's stage labels. A secret's first version always gets AWSCURRENT too.
        """
        mount = mount or MountSettings()
        version = Version(
            now, self._deletion_after(now, mount), name=name, form=form, attributes=attributes, key=self.key
        )
        return self.with_version(self.newest + 1, version, mount, labels)

    def with_version(
        self, number: int, version: Version, mount: MountSettings, labels: Iterable[str] = (CURRENT,)
    ) -> tuple[Secret, list[int]]:
        """Add a version as `with_new_version` does. `number` must be the next number, unless there are no versions."""
        retained = min(mount.versions_for(self) or MAX_VERSIONS_DEFAULT, MAX_VERSIONS_LIMIT)
        oldest = number - retained + 1 if number - self.oldest >= retained else self.oldest
        versions = {**self.versions, number: version}
        labelled: dict[str, int] = {}
        explicit = bool(self.stages) or labels != (CURRENT,)  # otherwise the labels move implicitly
        if explicit:
            labelled = attach_labels(self.labels(), labels if self.versions else {CURRENT, *labels}, number)
        pinned = to_store(labelled, number, versions) if explicit else {}
        dropped = [earlier for earlier in self.versions if earlier < oldest and earlier not in pinned.values()]
        if mount.azure_vault:
            dropped = self._make_room(pinned.values())
            oldest = min(versions.keys() - dropped) if dropped else self.oldest
        for earlier in dropped:
            del versions[earlier]
        changed = self._replace(
            newest=number,
            oldest=oldest,
            updated=version.created,
            versions=versions,
            promised="" if version.name == self.promised else self.promised,
            stages=to_store({label: at for label, at in labelled.items() if at in versions}, number, versions)
            if explicit
            else {},
        )
        return changed, dropped

    def with_label(self, label: str, to: int | None, remove_from: int | None) -> Secret:
        """Return the secret with a stage label attached, moved or removed. Raise InvalidArgument for an invalid move.

        The secret's tags stay the same, whichever version becomes current.
        """
        labels = move_label(self.labels(), label, to, remove_from)
        changed = self._replace(stages=to_store(labels, self.newest, self.versions))
        return changed if changed.current == self.current else changed.with_tags(changed.current, self.custom_metadata)

    def with_version_ids(self) -> Secret:
        """Return the secret with its derived version ids stored, so that they survive a change of the secret's id."""
        return self._with_versions(
            {n: msgspec.structs.replace(v, name=id_of(self.id, n, v)) for n, v in self.versions.items()}
        )

    def with_guard(self, *, guarded: bool) -> Secret:
        """Return the secret marked as having, or not having, a resource policy."""
        return self._replace(guarded=guarded)

    def with_promise(self, version_id: str) -> Secret:
        """Return the secret with a version id reserved for a rotation. An empty id clears the reservation."""
        return self._replace(rotates=True, promised=version_id)

    def with_attributes(self, number: int, attributes: Attributes) -> Secret:
        """Return the secret with a version's attributes replaced."""
        version = msgspec.structs.replace(self.versions[number], attributes=attributes)
        return self._with_versions({number: version})

    def with_version_key(self, number: int, key: str) -> Secret:
        """Return the secret with the transit key of a version that was re-encrypted."""
        return self._with_versions({number: msgspec.structs.replace(self.versions[number], key=key)})

    def with_tags(self, number: int, tags: Mapping[str, str]) -> Secret:
        """Return the secret with one version's tags replaced.

        The current version's tags are the secret's tags. Other versions retain their previous tags.
        """
        if number != self.current:
            own = msgspec.structs.replace(self.versions[number].attributes, tags=dict(tags))
            return self.with_attributes(number, own)
        preserved = {
            earlier: msgspec.structs.replace(version.attributes, tags=self.custom_metadata)
            for earlier, version in self.versions.items()
            if earlier != number and version.attributes.tags is None and self.custom_metadata != tags
        }
        shared = msgspec.structs.replace(self.versions[number].attributes, tags=None)
        changed = self.with_attributes(number, shared)
        for earlier, attributes in preserved.items():
            changed = changed.with_attributes(earlier, attributes)
        return changed._replace(custom_metadata=dict(tags))

    def with_deletion(self, deleted: datetime | None, purged: datetime | None) -> Secret:
        """Return the secret marked as deleted until `purged`, or as recovered if both times are None."""
        return self._replace(deleted=deleted, purged=purged)

    def gone(self, now: datetime) -> bool:
        """Return whether the secret's recovery window has expired."""
        return self.purged is not None and self.purged <= now

    def with_deleted(self, numbers: Iterable[int], now: datetime) -> Secret:
        """Return the secret with versions soft-deleted. Ignore missing, deleted and destroyed versions."""
        return self._with_versions(
            {n: _with_deletion_time(v, now) for n in numbers if (v := self.versions.get(n)) and v.readable(now)}
        )

    def with_undeleted(self, numbers: Iterable[int], now: datetime, mount: MountSettings | None = None) -> Secret:
        """Return the secret with versions undeleted, restarting `delete_version_after`. Ignore destroyed versions."""
        deletion = self._deletion_after(now, mount or MountSettings())
        return self._with_versions(
            {n: _with_deletion_time(v, deletion) for n in numbers if (v := self.versions.get(n)) and not v.destroyed}
        )

    def with_destroyed(self, numbers: Iterable[int]) -> tuple[Secret, list[int]]:
        """Return the secret with versions destroyed, and the numbers of the versions whose data must be dropped."""
        destroyed = {
            n: msgspec.structs.replace(v, destroyed=True)
            for n in numbers
            if (v := self.versions.get(n)) and not v.destroyed
        }
        return self._with_versions(destroyed), list(destroyed)

    def with_settings(
        self,
        *,
        max_versions: int | None = None,
        overrides_max_versions: bool = False,
        cas_required: bool | None = None,
        delete_version_after_s: int | None = None,
        custom_metadata: Mapping[str, str] | None = None,
        description: str | None = None,
        replicas: tuple[str, ...] | None = None,
        replica_key_ids: Mapping[str, str] | None = None,
        key: str | None = None,
        key_id: str | None = None,
    ) -> Secret:
        """Return the secret with updated settings. None leaves a setting unchanged.

        As in Vault, a lower `max_versions` takes effect on the next write, and `updated` remains the time of the newest
        version.
        """
        key_ids = self.replica_key_ids or {}
        if replicas is not None:
            merged = {**key_ids, **(replica_key_ids or {})}
            key_ids = {region: merged[region] for region in replicas if merged.get(region)}
        return self._replace(
            replica_key_ids=key_ids or msgspec.UNSET,
            had_tags=True if self.custom_metadata and custom_metadata == {} else self.had_tags,
            max_versions=self.max_versions if max_versions is None else max_versions,
            overrides_max_versions=overrides_max_versions or self.overrides_max_versions,
            cas_required=self.cas_required if cas_required is None else cas_required,
            delete_version_after_s=(
                self.delete_version_after_s if delete_version_after_s is None else delete_version_after_s
            ),
            custom_metadata=self.custom_metadata if custom_metadata is None else dict(custom_metadata),
            description=self.description if description is None else description,
            replicas=self.replicas if replicas is None else replicas,
            key=self.key if key is None else key,
            key_id=self.key_id if key is None else key_id or msgspec.UNSET,
        )

    def stored_versions(self) -> list[int]:
        """Return the numbers of the versions whose data is in storage."""
        return [number for number, version in self.versions.items() if not version.destroyed]

    def encode(self) -> bytes:
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes) -> Secret:
        """Parse a stored record. Raise ValueError if `encode` did not produce it."""
        secret = msgspec.msgpack.decode(record, type=cls)
        if secret.format != _FORMAT:
            raise ValueError(f"the secret's metadata has the unknown format {secret.format}: upgrade this node")
        return secret

    def _make_room(self, pinned: Container[int]) -> list[int]:
        """Return the destroyed version that a new one replaces at the limit. Raise FailedPrecondition without one."""
        if len(self.versions) < MAX_VERSIONS_LIMIT:
            return []
        destroyed = [number for number, version in self.versions.items() if version.destroyed and number not in pinned]
        if not destroyed:
            raise FailedPrecondition(
                f"the secret has {MAX_VERSIONS_LIMIT:,} versions, and an Azure vault drops none: continue under another"
                " name or, without purge protection, destroy old versions"
            )
        return [min(destroyed)]

    def _deletion_after(self, now: datetime, mount: MountSettings) -> datetime | None:
        after_s = mount.lifetime_s_for(self.delete_version_after_s)
        return now + timedelta(seconds=after_s) if after_s else None

    def _with_versions(self, changed: Mapping[int, Version]) -> Secret:
        return self._replace(versions={**self.versions, **changed}) if changed else self

    def _replace(self, **changes: object) -> Secret:
        return msgspec.structs.replace(self, **changes)


def _with_deletion_time(version: Version, moment: datetime | None) -> Version:
    return msgspec.structs.replace(version, deletion=moment)
