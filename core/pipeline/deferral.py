"""Lets a request on a performance secondary succeed while the primary is unreachable.

This applies if the request only adds records to the storage folder that its engine declares as `deferrable_folder`.
"""

from collections.abc import Callable, Mapping

from holdfast.core.background import deferred_writes
from holdfast.core.mounts.table import MOUNTS_NAME
from holdfast.core.pipeline.call import Admitted, Evaluated
from holdfast.core.plugin import Engine
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.storage.barrier import Barrier
from holdfast.storage.keys import KeyClass, segment_at
from holdfast.storage.transaction import Savepoint, Transaction

_NAME_BYTES = 16


class Deferral:
    """Stores a secondary's new records locally while its primary is unreachable.

    engines: the secrets engines, by type.
    barrier: returns the open barrier.
    """

    def __init__(self, engines: Mapping[str, Engine], barrier: Callable[[], Barrier]) -> None:
        self._folders = {name: hooks.deferrable_folder for name, hooks in hooks_by_type(engines).items()}
        self._barrier = barrier

    async def defer(self, txn: Transaction, admitted: Admitted, evaluated: Evaluated) -> None:
        """Replace a request's replicated writes with one local record to send to the primary later, if all can wait."""
        mount = admitted.route.mount
        context = admitted.context
        if mount is None or mount.local or evaluated.intent is not None or not self._folders.get(mount.type):
            return
        folder = f"{admitted.route.view_prefix}/{self._folders[mount.type]}"
        above = txn.physical(folder)
        before = txn.savepoint()
        read = txn.revisions
        records: dict[str, bytes] = {}
        local: dict[bytes, bytes | None] = {}
        for key, value in before.written.items():
            if not key.startswith(KeyClass.SHARED.value):
                local[key] = value
                continue
            if value is None or key in read or key == above or not key.startswith(above):
                return
            segment = segment_at(key, len(above))
            if above + segment != key:
                return
            records[f"{folder}/{self._barrier().open_segment(above, segment)}"] = value
        if records:
            txn.roll_back(Savepoint(local, before.written_bytes))
            name = evaluated.lease_name or context.random_bytes(_NAME_BYTES).hex()
            deferred_writes.store(txn, mount.uuid, name, mount_table=context.scope.shared(MOUNTS_NAME), records=records)
