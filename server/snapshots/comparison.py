"""Runs the comparison of `core/recovery/restore` on a snapshot file and this node's state."""

import asyncio
from collections.abc import Callable
from datetime import datetime

from holdfast.cluster.runtime import Runtime
from holdfast.cluster.snapshot.amendments import Amendments, Restoring
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.restore.comparison import Comparison
from holdfast.core.recovery.restore.lineage import Lineage, Position
from holdfast.core.recovery.restore.records import Declarations
from holdfast.proto.errors import Unavailable
from holdfast.server.snapshots.indexed_file import IndexedFile
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction


class SnapshotComparer:
    """Compares snapshot files with the current state, on which `begin` begins a transaction."""

    def __init__(self, plugins: Declarations, begin: Callable[[], Transaction], runtime: Runtime) -> None:
        self._plugins = plugins
        self._begin = begin
        self._runtime = runtime

    async def compare(self, restoring: Restoring, keyring: Keyring, barrier: Barrier | None) -> Amendments:
        """Implements `amendments.Compare`."""
        path = restoring.path
        metadata = restoring.metadata
        try:
            file = await asyncio.to_thread(IndexedFile, path)
        except OSError as error:
            raise Unavailable(
                f"{path} cannot be read ({error.strerror}); nothing was changed: check the disk"
            ) from error
        decrypting = Barrier(keyring, self._runtime.random_bytes)
        encrypting = barrier or decrypting
        comparison = Comparison(
            self._plugins,
            replaced=self._begin,
            snapshot=lambda: Transaction(file, decrypting),
            position=Position(
                cluster_id=metadata.cluster_id, index=metadata.index, saved=datetime.fromisoformat(metadata.created)
            ),
            restore=Lineage(branch=restoring.restore_id, compared_at=restoring.revision),
            may_be_ahead=restoring.may_be_ahead,
            revives=restoring.revives,
            now=self._runtime.now(),
            random_bytes=self._runtime.random_bytes,
        )
        await comparison.run()
        plaintexts = {encrypting.physical(name): value async for name, value in paced(comparison.writes.items())}
        records = {}
        async for key, value in paced((plaintexts | comparison.amended.records).items()):
            records[key] = None if value is None else encrypting.encrypt(key, value)
        return Amendments(records, comparison.is_complete, comparison.amended.kept, comparison.amended.undecided_count)
