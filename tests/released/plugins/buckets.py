"""A Python plugin, written against 0.7.0, that owns the queued deletions in that release's archive."""

from __future__ import annotations

import os
from pathlib import Path

from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.removals import Removal, Removals
from holdfast.proto.errors import FailedPrecondition


async def remove(removal: Removal, view: StorageView) -> None:
    password = await view.get("password")
    try:
        Path(os.environ["REMOVED_BUCKETS"], removal.obligation.target["name"]).write_bytes(password or b"")
    except OSError:
        raise FailedPrecondition("the system is down") from None


class BucketsEngine:
    """A removal writes the mount's password to a file in $REMOVED_BUCKETS, and fails without that directory."""

    type = "buckets"
    help = "Buckets whose deletion is queued."
    period_s = 10
    removals = Removals(store=ObligationStore("buckets"), config_path="config", remove=remove)

    def paths(self) -> tuple[PathSpec, ...]:
        configure = OperationSpec(self.configure, "Set the password.", {"password": Text("The password.", secret=True)})
        delete = OperationSpec(self.delete, "Queue a bucket's deletion.")
        return (
            PathSpec("config", {Operation.UPDATE: configure}, "The connection."),
            PathSpec("buckets/{name}", {Operation.DELETE: delete}, "A bucket.", captures={"name": "The name."}),
        )

    async def configure(self, ctx: HandlerContext, view: StorageView) -> Response:
        view.put("password", ctx.data["password"].encode())
        return Response()

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        name = ctx.fields["name"]
        obligation = Obligation(
            description=f"the bucket {name}", target={"name": name}, account=name, due=ctx.now.timestamp()
        )
        await self.removals.store.save(view, name, obligation)
        return Response()

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        async for name, obligation in self.removals.store.load_all(view):
            if obligation.due <= context.now.timestamp():
                await self.removals.run_step(context, view, name)
        return False
