"""`sys/purge-hold`: shows and ends the hold on scheduled purges."""

import math
from collections.abc import Callable
from functools import partial

from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.internal.node_actions import ActionContext, Guard
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.clock.agreement import Agreement
from holdfast.server.clock.purge_hold import PurgeHold
from holdfast.server.clock.sync import NO_AGREEMENT, ClockSync
from holdfast.server.replication.operation_token import OperationTokens
from holdfast.server.sys import sys_mount


def purge_hold_mount(
    hold: PurgeHold, clocks: ClockSync, tokens: OperationTokens, event: Callable[[str], None]
) -> SystemMount:
    """Return the mount, which the leader serves. event: records an audit event."""
    operation = partial(tokens.node_operation, guard=Guard.TOKEN)  # a DR secondary accepts only an operation token

    async def read(ctx: ActionContext) -> Response:
        await clocks.wait_until_set(ctx.timeout_s)
        current = hold.check()
        reason = clocks.explain_hold()
        remaining_s = 0 if current is None else math.ceil(current.remaining_s)
        return Response(data={"held": bool(reason), "reason": reason, "remaining_seconds": remaining_s})

    async def end(ctx: ActionContext) -> Response:
        await clocks.wait_until_set(ctx.timeout_s)
        if clocks.agreement is Agreement.NONE:
            raise FailedPrecondition(f"the hold cannot end, because {NO_AGREEMENT}")
        if hold.check() is not None:
            hold.end()
            event("purge_hold_ended")
            await hold.save()
        return await read(ctx)

    return sys_mount(
        "purge-hold",
        "The hold on scheduled purges while the cluster's time is in doubt.",
        PathSpec(
            "",
            {Operation.READ: operation(read, "Read whether purges are held, and why.")},
            "Whether scheduled purges, tidying and the pruning of backups are waiting.",
        ),
        PathSpec(
            "end",
            {Operation.UPDATE: operation(end, "End the hold, so that everything overdue is destroyed.")},
            "Confirms that the cluster's time is correct after a forward step or a long shutdown.",
            sudo=True,
        ),
    )
