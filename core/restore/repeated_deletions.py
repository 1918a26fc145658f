"""Remembers which objects a repair disabled because they had been deleted.

The disabled object does not show that, so a further restore would repeat only a part of the deletion.
Older releases ignore these records:

local/restore/disabled/<digest>  `RepeatedDeletion`
"""

from __future__ import annotations

import msgspec

from holdfast.core.merge.planning import MergePlan
from holdfast.core.plugin.internal.merging import ChangedObject, MergeRule, Step
from holdfast.core.restore.differences import Difference
from holdfast.core.restore.rewound import digest_value
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction

DISABLED = "disabled"


class RepeatedDeletion(msgspec.Struct, frozen=True, kw_only=True):
    """A repaired difference, which the next restore opens again."""

    difference: Difference
    records: dict[str, bytes | None]
    """Its replaced records, without key material."""
    left: dict[str, bytes]
    """The digests of the disabled records, by storage path."""
    format: int = FORMAT

    async def is_in_effect(self, txn: Transaction) -> bool:
        """Return False if the object has changed since, for example because an operator enabled it."""
        return all([digest_value(await txn.get(path)) == digest for path, digest in self.left.items()])

    def to_object(self) -> ChangedObject:
        """Return the object as the history that deleted it has it."""
        return ChangedObject(name=self.difference.name, path=self.difference.path, records=self.records)


def find_repeated_deletion(
    rule: MergeRule, difference: Difference, changed: ChangedObject, plan: MergePlan
) -> RepeatedDeletion | None:
    """Return None unless the plan disables a deleted object."""
    left = {
        path: digest_value(page.writes[path]) for page in plan.pages for path in plan.disabled if path in page.writes
    }
    if not left:
        return None
    kept = {path: record for path, record in changed.records.items() if not (record and path.startswith(rule.bulk))}
    without_additions = msgspec.structs.replace(difference, completed=(Step.RECOVER,))
    return RepeatedDeletion(difference=without_additions, records=kept, left=left)
