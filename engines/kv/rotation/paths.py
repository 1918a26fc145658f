"""The endpoints for rotation and rotators."""

from holdfast.core.plugin import Operation, OperationSpec, PathSpec
from holdfast.core.plugin.names import PAGING
from holdfast.engines.kv.rotation.rotators import ROTATOR, delete_rotator, list_rotators, read_rotator, write_rotator
from holdfast.engines.kv.rotation.state import ROTATION, cancel, read_rotation, rotate

_WRITE = OperationSpec(
    write_rotator, "Create or update a rotator, which generates and installs new values of secrets.", ROTATOR
)

ROTATION_PATHS: tuple[PathSpec, ...] = (
    PathSpec(
        "rotation/{path...}",
        {
            Operation.READ: OperationSpec(read_rotation, "Read a secret's rotation configuration and status."),
            Operation.UPDATE: OperationSpec(rotate, "Rotate a secret now, on a schedule, or both.", ROTATION),
            Operation.DELETE: OperationSpec(cancel, "Stop rotating a secret."),
        },
        "The scheduled rotation of a secret.",
        captures={"path": "The path of the secret, relative to the mount."},
    ),
    PathSpec(
        "rotators",
        {
            Operation.LIST: OperationSpec(
                list_rotators, "List the rotators that secrets can use for automatic rotation.", PAGING
            )
        },
        "Rotators, which generate and install new values of secrets.",
    ),
    PathSpec(
        "rotators/{name}",
        {
            Operation.READ: OperationSpec(read_rotator, "Read the configuration of a secret rotator."),
            Operation.CREATE: _WRITE,
            Operation.UPDATE: _WRITE,
            Operation.DELETE: OperationSpec(delete_rotator, "Delete a secret rotator."),
        },
        "A rotator generates new values and applies them to another system. Nodes connect to the addresses"
        " that it names.",
        captures={"name": "The name of the secret rotator."},
    ),
)
