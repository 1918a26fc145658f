"""`sys/storage/raft/safety-copies`: lists and deletes the snapshots that commands saved before they replaced data."""

from collections.abc import Sequence

import msgspec

from holdfast.cluster.snapshot.safety_copies import SafetyCopies
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Boolean, Operation, PathSpec, Response
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.server.sys import sys_mount

SKIP = {"skip_safety_copy": Boolean("Replace the data without saving a safety copy of it first.", default=False)}
"""The parameter of every command that saves a safety copy."""


def safety_copy_mounts(copies: SafetyCopies) -> Sequence[SystemMount]:
    """Return the system mount for safety copies."""

    async def list_copies(_ctx: ActionContext) -> Response:
        listing = await copies.list()
        rows = [msgspec.structs.asdict(copy) | {"created": rfc3339_of(int(copy.created))} for copy in listing.copies]
        return Response(
            data={"copies": rows, "unreachable": list(listing.unreachable)},
            warnings=tuple(
                f"{node_id} is unreachable, so its copies are not listed" for node_id in listing.unreachable
            ),
        )

    async def delete_copy(ctx: ActionContext) -> Response:
        await copies.delete(ctx.fields["id"])
        return Response()

    return [
        sys_mount(
            "storage/raft/safety-copies",
            "Snapshots that commands saved before they replaced the cluster's data.",
            PathSpec(
                "",
                {Operation.READ: node_operation(list_copies, "List the safety copies on all nodes.")},
                "The safety copies, oldest first.",
                sudo=True,
            ),
            PathSpec(
                "{id}",
                {Operation.DELETE: node_operation(delete_copy, "Permanently delete a safety copy.")},
                "A safety copy.",
                captures={"id": "The ID of the safety copy."},
                sudo=True,
            ),
        )
    ]
