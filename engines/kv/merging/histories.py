"""A secret in two histories, and what is known about their common past."""

from dataclasses import dataclass
from datetime import datetime

from holdfast.core.plugin.internal.merging import MAY_BE_REMOVED, Merge
from holdfast.core.plugin.records import decoded
from holdfast.engines.kv import records
from holdfast.engines.kv.restore.erasures import may_be_erased
from holdfast.engines.kv.rotation.state import FOLDER, Rotation, load_rotation
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.unversioned import decode_unversioned

META = "meta/"

_CHANGED = "the primary has changed it since the promotion"
_MAYBE_CHANGED = "the primary has another value, which may be newer"


@dataclass(frozen=True, kw_only=True, repr=False)
class SecretHistories:
    """The secret at one path. A side that lacks it has None."""

    merge: Merge
    serving: Secret | None
    serving_record: bytes | None
    serving_rotation: Rotation | None
    other: Secret | None
    other_record: bytes | None
    other_rotation: Rotation | None
    """None unless the other history changed it."""

    @classmethod
    async def load(cls, merge: Merge) -> SecretHistories:
        """Read both sides. Raises BadRecord."""
        serving_record = await merge.serving.get(META + merge.name)
        other_record = await merge.other.get(META + merge.name)
        serving = records.decode_secret(serving_record)
        other = records.decode_secret(other_record)
        return cls(
            merge=merge,
            serving=serving,
            serving_record=serving_record,
            serving_rotation=None if serving is None else await load_rotation(merge.serving, serving),
            other=other,
            other_record=other_record,
            other_rotation=None if other is None else decoded(Rotation, merge.changed.get(f"{FOLDER}/{other.id}")),
        )

    def unsent_data(self, number: int) -> bytes | None:
        """Return the data of a version of `other`, or None unless the other history wrote it."""
        assert self.other is not None
        if self.other.id:
            return self.merge.changed.get(records.version_data_key(self.other, number))
        return decode_unversioned(self.other_record or b"").data

    @property
    def has_serving_rotated(self) -> bool:
        """Whether the serving history has finished the latest rotation, so that only its password works."""
        serving = self.serving_rotation
        other = self.other_rotation
        if serving is None or serving.rotated < self.merge.context.forked.timestamp():
            return False
        return serving.rotated > (0 if other is None else other.rotated)

    async def find_conflict(self) -> str:
        """Return why taking the other history's secret may undo a change of the serving one, or ""."""
        serving = self.serving
        other = self.other
        merge = self.merge
        if serving is None:
            return MAY_BE_REMOVED if await self._may_be_erased() else ""
        reason = _CHANGED if merge.context.forked.timestamp() else _MAYBE_CHANGED
        modified = _modified(serving)
        if modified >= merge.context.forked or self.has_serving_rotated:
            return reason
        if other is not None and modified > _modified(other):
            return reason
        if serving.id:  # after several promotions, it may have versions from a third cluster that predate this fork
            return "" if all(map(self._is_common, serving.stored_versions())) else reason
        # An unversioned secret keeps its time when it is moved, and a write replaces its only value.
        return "" if other is None or (other.id and other.created == serving.created) else _MAYBE_CHANGED

    async def _may_be_erased(self) -> bool:
        """Return whether the serving history may have removed a secret at this path since the fork."""
        merge = self.merge
        return await may_be_erased([merge.serving], merge.name, existed=merge.context.forked, written=None)

    def _is_common(self, number: int) -> bool:
        """Return whether the other history has a version of the serving secret, or has deleted it."""
        serving = self.serving
        other = self.other
        assert serving is not None
        if other is not None and other.id == serving.id and number in other.versions:
            ours = serving.versions[number]
            theirs = other.versions[number]
            is_reencrypted = theirs.key != ours.key and not theirs.destroyed and self.unsent_data(number) is None
            return theirs.created == ours.created and not is_reencrypted
        return self.merge.is_deleted(records.version_data_key(serving, number))


def _modified(secret: Secret) -> datetime:
    return max(secret.updated, secret.changed or secret.updated, secret.arrived or secret.updated)
