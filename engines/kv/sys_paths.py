"""`sys/kv`: copy, move and restore.

They are system paths because they span mounts, and because a KV version 1 mount has no paths besides its secrets.
"""

from collections.abc import Mapping, Sequence

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import Field, Handler, Operation, OperationSpec, PathSpec
from holdfast.engines.kv.confinement import CheckReplication
from holdfast.engines.kv.restore.handler import RESTORE, RestoreHandler
from holdfast.engines.kv.restore.snapshots import Snapshots
from holdfast.engines.kv.transfer import TRANSFER, TransferHandler


def kv_mounts(snapshots: Snapshots, check_replication: CheckReplication) -> Sequence[SystemMount]:
    """Return the system mounts for `sys/kv`."""
    paths = (
        _path(
            "copy",
            TransferHandler(check_replication, moves=False),
            TRANSFER,
            "Copy a KV secret or folder with its history and restrictions.",
            "Copies KV secrets. Needs the rights to read each secret and to create it at the destination.",
        ),
        _path(
            "move",
            TransferHandler(check_replication, moves=True),
            TRANSFER,
            "Move a KV secret or folder with its history and restrictions.",
            "Moves KV secrets. Needs the rights to read and delete each secret and to create it at the destination.",
        ),
        _path(
            "restore",
            RestoreHandler(snapshots, check_replication),
            RESTORE,
            "Restore a KV secret, folder or mount to an earlier time, by writing new versions.",
            "Point-in-time restore. Needs the rights to read and write each secret, and sudo to use snapshots.",
        ),
    )
    # Clients treat every mount of the type "kv" as a secrets engine.
    engine = Paths(
        "kv-operations", "Copy, move and restore KV secrets.", paths, sole_routes=[path.pattern for path in paths]
    )
    return [SystemMount("sys/kv/", engine, Scope.shared)]


def _path(pattern: str, handler: Handler, fields: Mapping[str, Field], operation: str, description: str) -> PathSpec:
    spec = OperationSpec(handler, operation, fields, serialize=False, delegates=True)
    return PathSpec(pattern, {Operation.UPDATE: spec}, description)
