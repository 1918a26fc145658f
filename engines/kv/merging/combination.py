"""Computes the secret that results from two histories. No I/O."""

import hashlib
from dataclasses import dataclass, field

from msgspec.structs import replace

from holdfast.engines.kv import records
from holdfast.engines.kv.attribution import with_actors_from
from holdfast.engines.kv.merging.histories import SecretHistories
from holdfast.engines.kv.rotation.state import Rotation
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.stages import CURRENT, PENDING, PREVIOUS
from holdfast.engines.kv.timeline import is_recorded, last_made_current
from holdfast.engines.kv.unversioned import decode_unversioned
from holdfast.engines.kv.versions import Version, id_of

NOT_SETTINGS = (
    *("id", "created", "updated", "changed", "arrived", "attribution", "had_tags"),
    *("newest", "oldest", "versions", "stages", "moves", "moves_since"),
    *("rotates", "promised", "guarded", "key", "key_id"),
)
"""The fields of `Secret` that are not simply taken from the other history."""

_ROTATED = "the primary has rotated it, so its value stays current: the unsent values are stored as other versions"
_UNREADABLE = "it was rolled back to a version that is deleted or gone at the primary: write that value there again"


@dataclass(kw_only=True, repr=False)
class Outcome:
    """A secret as it is to be stored."""

    secret: Secret
    rotation: Rotation | None
    data: dict[int, bytes] = field(default_factory=dict)
    """The data to write, by version number."""
    policy: bytes | None = None
    """The resource policy to write."""
    pruned: list[tuple[Secret, list[int]]] = field(default_factory=list)
    """The versions that `max_versions` drops, each time with the metadata that still has them."""
    omitted: str = ""
    """Describes what the other history did, and this lacks."""


def take_other(histories: SecretHistories) -> Outcome:
    """Return the other history's secret, for a serving history that has not changed it."""
    other = histories.other
    assert other is not None
    is_same = histories.serving is not None and histories.serving.id == other.id
    return Outcome(
        secret=other,
        rotation=histories.other_rotation or (histories.serving_rotation if is_same else None),
        data={n: data for n in other.stored_versions() if (data := histories.unsent_data(n)) is not None},
        policy=histories.merge.changed.get(f"policy/{other.id}"),
    )


class Combination:
    """Adds the other history's versions after the serving one's, and takes its restrictions and settings."""

    def __init__(self, histories: SecretHistories, settings: MountSettings) -> None:
        assert histories.other is not None
        self._histories = histories
        self._other = histories.other
        self._context = histories.merge.context
        self._settings = settings
        digest = hashlib.blake2b(histories.other_record or b"", digest_size=records.SECRET_ID_BYTES)
        secret_id = self._other.id or digest.hexdigest()
        secret = histories.serving or Secret(id=secret_id, created=self._other.created, updated=self._other.created)
        self._outcome = Outcome(secret=secret, rotation=histories.serving_rotation)
        if not secret.id:
            self._outcome.secret = replace(secret.with_version_ids(), id=secret_id)
            self._outcome.data[1] = decode_unversioned(histories.serving_record or b"").data
        self._before = self._outcome.secret
        self._numbers: dict[int, int] = {}
        """The resulting number of each version of the other history."""
        self._authored: dict[int, int] = {}
        """The part of `_numbers` that was added or deleted."""

    def combine(self) -> Outcome:
        """Return the result. Raises FailedPrecondition at an Azure vault's limit of versions."""
        outcome = self._outcome
        other = self._other
        self._merge_versions()
        if other.id:
            self._merge_labels()
            self._merge_settings()
            self._merge_policy()
            self._merge_rotation()
        if self._authored or (other.id and other.deleted != self._before.deleted):
            outcome.secret = with_actors_from(outcome.secret, other, self._authored)
        return outcome

    def _merge_versions(self) -> None:
        other = self._other
        known = {version.created: number for number, version in self._before.versions.items()}
        newest_common = max((n for n, version in other.versions.items() if version.created in known), default=0)
        for number, version in sorted(other.versions.items()):
            if (same := known.get(version.created)) is not None:
                self._numbers[number] = same
                if same in self._outcome.secret.versions:
                    self._merge_common(number, version, same)
            elif number > newest_common and not version.destroyed and (data := self._histories.unsent_data(number)):
                self._append(number, version, data)

    def _merge_common(self, number: int, other: Version, same: int) -> None:
        now = self._context.now
        forked = self._context.forked
        version = self._outcome.secret.versions[same]
        if other.deleted(now) and version.readable(now):
            version = replace(version, deletion=now)
            self._authored[number] = same
        elif other.readable(now) and version.deleted(forked):
            version = replace(version, deletion=other.deletion)
        attributes = version.attributes
        if other.attributes.updated and (not attributes.updated or attributes.updated < other.attributes.updated):
            stays_disabled = attributes.disabled and attributes.updated is not None and attributes.updated >= forked
            attributes = replace(other.attributes, tags=attributes.tags, disabled=stays_disabled)
        if number != self._other.current and same != self._before.current and other.attributes.tags is not None:
            attributes = replace(attributes, tags=other.attributes.tags)
        attributes = replace(attributes, disabled=attributes.disabled or other.attributes.disabled)
        version = replace(version, attributes=attributes, destroyed=version.destroyed or other.destroyed)
        is_rekeyed = other.key and other.key != version.key and not version.destroyed
        if is_rekeyed and (data := self._histories.unsent_data(number)):
            version = replace(version, key=other.key)
            self._outcome.data[same] = data
        secret = self._outcome.secret
        self._outcome.secret = replace(secret, versions={**secret.versions, same: version})

    def _append(self, number: int, version: Version, data: bytes) -> None:
        outcome = self._outcome
        other = self._other
        earlier = outcome.secret
        is_staged = number > other.current and number != other.labels().get(PREVIOUS)
        if is_staged and not earlier.versions:  # a first version would be current
            return
        name = id_of(other.id, number, version) if other.id and other.id != earlier.id else version.name
        if name and earlier.number_of(name) is not None:
            name = ""
        is_current = number <= other.current and not self._histories.has_serving_rotated
        outcome.secret, dropped = earlier.with_version(
            earlier.newest + 1, replace(version, name=name), self._settings, (CURRENT,) if is_current else ()
        )
        outcome.data[outcome.secret.newest] = data
        outcome.pruned.append((earlier, dropped))
        self._numbers[number] = self._authored[number] = outcome.secret.newest

    def _merge_labels(self) -> None:
        outcome = self._outcome
        for label, number in self._other.labels().items():
            target = self._numbers.get(number, 0)
            attached = outcome.secret.labels().get(label)
            if label == CURRENT and target not in outcome.secret.versions and self._was_rolled_back(target):
                outcome.omitted = _UNREADABLE
            if target not in outcome.secret.versions or attached == target or label == PREVIOUS:
                continue
            if label == CURRENT and self._histories.has_serving_rotated:
                is_unserved = self._histories.unsent_data(number) and not last_made_current(self._before, target)
                if is_unserved or self._was_rolled_back(target):
                    outcome.omitted = _ROTATED
            elif label == CURRENT:
                self._repeat_rollback(target)
            elif label != PENDING or (target > self._before.newest and self._takes_progress()):
                outcome.secret = outcome.secret.with_label(label, target, attached)

    def _repeat_rollback(self, target: int) -> None:
        outcome = self._outcome
        if not self._was_rolled_back(target):
            return
        if outcome.secret.versions[target].readable(self._context.now):
            outcome.secret = outcome.secret.with_label(CURRENT, target, outcome.secret.current)
        else:
            outcome.omitted = _UNREADABLE

    def _was_rolled_back(self, target: int) -> bool:
        """Return whether the other history moved back to its current version, and the serving one has not followed."""
        other = self._other
        moved = last_made_current(other, other.current)
        if moved is None and not is_recorded(other, self._context.synced or other.created):
            moved = other.changed if other.labels().get(PREVIOUS, 0) > other.current else None
        if moved is None:
            return False
        followed = last_made_current(self._before, target)
        return followed is None or followed < moved

    def _merge_settings(self) -> None:
        other = self._other
        secret = self._outcome.secret
        secret = replace(other, **{name: getattr(secret, name) for name in NOT_SETTINGS})
        # An empty key may only mean that the serving history has set one since.
        self._outcome.secret = replace(secret, key=other.key, key_id=other.key_id) if other.key else secret
        removed_key = any(
            self._before.versions[same].key and not other.versions[number].key and self._histories.unsent_data(number)
            for number, same in self._numbers.items()
            if same in self._before.versions
        )
        if removed_key and secret.key and not other.key:
            self._outcome.omitted = "its transit key was removed, but stays at the primary: remove it there"

    def _merge_policy(self) -> None:
        merge = self._histories.merge
        path = f"policy/{self._other.id}"
        if path in merge.changed and (self._other.guarded or self._other.id == self._before.id):
            self._outcome.policy = merge.changed[path]
            self._outcome.secret = self._outcome.secret.with_guard(guarded=self._other.guarded)

    def _takes_progress(self) -> bool:
        """Return whether an unfinished rotation of the other history continues."""
        serving = self._histories.serving_rotation
        is_busy = PENDING in self._before.labels() or self._before.promised or (serving and serving.version_id)
        return not is_busy and not self._histories.has_serving_rotated

    def _merge_rotation(self) -> None:
        """Take the other history's configuration. Its progress counts only while its pending version has the label."""
        outcome = self._outcome
        other = self._histories.other_rotation
        if other is None:
            return
        pending = outcome.secret.number_of(other.version_id)
        serving = outcome.rotation or replace(other, version_id="", step=0, tries=0, problem="", due=0)
        is_added = pending is not None and pending > self._before.newest
        progress = other if is_added and outcome.secret.labels().get(PENDING) == pending else serving
        rotation = replace(
            other,
            rotated=max(serving.rotated, other.rotated),
            version_id=progress.version_id,
            step=progress.step,
            tries=progress.tries,
            problem=progress.problem,
            due=progress.due,
        )
        if rotation != outcome.rotation and not rotation.version_id:
            rotation = replace(rotation, due=rotation.next(self._context.now.timestamp()))
        outcome.rotation = rotation
        outcome.secret = replace(outcome.secret, rotates=True)
