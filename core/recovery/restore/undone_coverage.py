"""Whether the undone changes are all listed. They are not after a restore by 0.8.0, or one that could not compare.

An earlier release may have restored the record with a snapshot, so it names the restore that it is about:

local/restore/undone-listed   the stored ID of a restore whose changes are all listed, or that an operator has reviewed
"""

from holdfast.core.recovery.restore.lineage import load_lineage
from holdfast.core.recovery.restore.records import PREFIX
from holdfast.storage import restore_id
from holdfast.storage.transaction import Transaction

LISTED_PATH = f"{PREFIX}/undone-listed"

UNLISTED = "unlisted"
"""The ID with which an operator dismisses the changes that are not listed."""


async def lists_all_changes(txn: Transaction) -> bool:
    """Return False if a restore may have undone changes that are neither listed nor dismissed. Raises BadRecord."""
    last_restore = await txn.get_in_clear(restore_id.KEY)
    listed = await txn.get(LISTED_PATH)
    if not last_restore or listed == last_restore:
        return True
    return listed is not None and listed == (await load_lineage(txn)).branch  # a promotion changes the stored ID


async def dismiss_unlisted(txn: Transaction) -> None:
    """Record that an operator has reviewed what the last restore did not list."""
    if last_restore := await txn.get_in_clear(restore_id.KEY):
        txn.put(LISTED_PATH, last_restore)
