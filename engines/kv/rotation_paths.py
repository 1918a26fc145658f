"""The paths of rotation."""

from __future__ import annotations

from holdfast.core.plugin import Operation, OperationSpec, PathSpec
from holdfast.core.plugin.names import PAGING
from holdfast.engines.kv.rotation import ROTATION, cancel, read_rotation, rotate
from holdfast.engines.kv.rotators import ROTATOR, delete_rotator, list_rotators, read_rotator, write_rotator

_WRITE = OperationSpec(write_rotator, "Set a rotator up.", ROTATOR)

ROTATION_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "rotation/{path...}",
        {
            Operation.READ: OperationSpec(read_rotation, "Read how a secret is rotated, and how far that is."),
            Operation.UPDATE: OperationSpec(rotate, "Rotate a secret: now, by time, or both.", ROTATION),
            Operation.DELETE: OperationSpec(cancel, "Rotate it no more."),
        },
        "Changes a secret's value by time.",
        captures={"path": "The path of the secret below the mount."},
    ),
    PathSpec("rotators", {Operation.LIST: OperationSpec(list_rotators, "List the rotators.", PAGING)}, "The rotators."),
    PathSpec(
        "rotators/{name}",
        {
            Operation.READ: OperationSpec(read_rotator, "Read how a rotator is set up."),
            Operation.CREATE: _WRITE,
            Operation.UPDATE: _WRITE,
            Operation.DELETE: OperationSpec(delete_rotator, "Forget a rotator."),
        },
        "What makes new values, and has another system take them. Nodes connect to where it says.",
        captures={"name": "The name of the rotator."},
    ),
)
