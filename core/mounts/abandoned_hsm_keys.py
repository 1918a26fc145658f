"""Reports the HSM keys that the removal of a mount leaves behind.

They are not destroyed, because a snapshot can bring the mount back, but not the keys.
"""

from contextlib import suppress

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.crypto.hsm import LEFTOVER
from holdfast.core.plugin.internal.inventory import Inventory
from holdfast.core.plugin.internal.needs import HsmKey
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.records import find
from holdfast.core.plugin.walking import walk

_OBJECTS_MAX = 10_000
"""How many objects of one kind are examined, so that a large mount is still removed within the request's timeout."""


async def warn_of_hsm_keys(path: str, view: StorageView, inventory: Inventory) -> list[str]:
    """Return the warnings for the removal of the mount at `path`."""
    warnings = []
    labels = {leftover.partition(":")[0] async for leftover in scan(view, LEFTOVER)} if inventory.objects else set()
    for objects in (*inventory.objects, *inventory.deleted):
        if objects.needs is None or not objects.path.endswith("/"):
            continue
        names = await walk(view, objects.storage_path, limit=_OBJECTS_MAX)
        if len(names) >= _OBJECTS_MAX:
            warnings.append(f"only {_OBJECTS_MAX:,} of {path}{objects.path} were checked for keys that stay in an HSM")
        async for name in paced(names):
            with suppress(BadRecord):  # an unreadable record must not prevent the removal
                if record := await find(view, objects.storage_path + name, objects.kind):
                    labels.update(need.label for need in objects.needs(record) if isinstance(need, HsmKey))
    if labels:
        warnings.append(
            f"the keys of {path} stay in the HSM, so that a snapshot can restore the mount. To destroy them, delete"
            f" the objects with these labels using the HSM's tools: {', '.join(sorted(labels))}"
        )
    return warnings
