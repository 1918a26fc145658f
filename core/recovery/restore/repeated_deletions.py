"""Remembers which objects a repair disabled because they had been deleted.

The disabled object does not show that, so a further restore would repeat only a part of the deletion.
Older releases ignore these records:

local/restore/disabled/<digest>  `RepeatedDeletion`
"""

from __future__ import annotations

import msgspec

from holdfast.core.plugin.internal.merging import ChangedObject, MergeRule, Step
from holdfast.core.recovery.merge.planning import MergePlan
from holdfast.core.recovery.restore.differences import Difference
from holdfast.storage.decoding import FORMAT

DISABLED = "disabled"


class RepeatedDeletion(msgspec.Struct, frozen=True, kw_only=True):
    """A repaired difference, which the next restore opens again."""

    difference: Difference
    records: dict[str, bytes | None]
    """Its replaced records, without key material."""
    format: int = FORMAT

    def to_object(self) -> ChangedObject:
        """Return the object as the history that deleted it has it."""
        return ChangedObject(name=self.difference.name, path=self.difference.path, records=self.records)


def find_repeated_deletion(
    rule: MergeRule, difference: Difference, changed: ChangedObject, plan: MergePlan
) -> RepeatedDeletion | None:
    """Return None unless the plan disables a deleted object."""
    if not plan.disabled:
        return None
    kept = {path: record for path, record in changed.records.items() if not (record and path.startswith(rule.bulk))}
    without_additions = msgspec.structs.replace(difference, completed=(Step.RECOVER,))
    return RepeatedDeletion(difference=without_additions, records=kept)
