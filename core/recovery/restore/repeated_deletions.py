"""Finds the objects that a repair disables because they had been deleted.

The disabled object does not show that, so without a marker a further restore would repeat only a part of the deletion.
"""

import msgspec

from holdfast.core.plugin.internal.merging import ChangedObject, MergeRule, Step
from holdfast.core.recovery.markers import RepeatedDeletion
from holdfast.core.recovery.merge.planning import MergePlan
from holdfast.core.recovery.restore.differences import Difference


def find_repeated_deletion(
    rule: MergeRule, difference: Difference, changed: ChangedObject, plan: MergePlan
) -> RepeatedDeletion | None:
    """Return the marker with which a further restore repeats the whole deletion of an object that the plan disables.

    There is none if the plan disables nothing, or if the order of the changes is unknown.
    """
    if not plan.disabled or difference.is_unordered:
        return None
    kept = {path: record for path, record in changed.records.items() if not (record and path.startswith(rule.bulk))}
    without_additions = msgspec.structs.replace(difference, completed=(Step.RECOVER,))
    return RepeatedDeletion(difference=without_additions, records=kept)
