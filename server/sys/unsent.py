"""`sys/replication/dr/unsent`: the data that this cluster had and a promoted cluster lacked."""

from collections.abc import Callable, Sequence
from dataclasses import asdict
from typing import Any

from holdfast.cluster.replication.replication import Replication
from holdfast.core.plugin import Boolean, Field, Integer, Operation, PathSpec, Response, Text
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.recovery.merge.planning import NEW_NAME
from holdfast.core.recovery.unsent.service import LISTED_MAX, ApplyResult, UnsentChanges
from holdfast.proto.errors import InvalidArgument, Unavailable

_PATH: dict[str, Field] = {"path": Text("Select only the changes at or below this path.", default="")}
_ID = Text(
    "Select only the change with this `id` in the detailed list.",
    pattern="[0-9a-f]{12}",
    rule="12 hexadecimal digits",
    default=None,
)
_SELECTION: dict[str, Field] = _PATH | {
    "detailed": Boolean("Treat each user, role, secret ID or similar object as one change.", default=False),
    "id": _ID,
}
_PAGE: dict[str, Field] = {
    "after": Text("Continue after this path: the value of `next` in the previous response.", default=""),
    "limit": Integer(
        f"The number of changes in the response. Default: {LISTED_MAX}. With `limit` or `after`, the response omits"
        " `secrets` and `other_records`, which are not paginated.",
        minimum=1,
        maximum=LISTED_MAX,
    ),
}
_APPLY: dict[str, Field] = {
    "force": Boolean("Also re-apply changes that have a conflict. Requires `path` or `id`.", default=False),
    "recover_as": NEW_NAME,
}
_PREVIEW: dict[str, Field] = _APPLY | {
    "preview": Boolean("Return what re-applying with the same parameters would, and change nothing.", default=False)
}

_NOT_COPIED = (
    "this cluster has not copied its new primary's data yet, so the unsent changes cannot be compared with it: see"
    " `holdfast operator replication status`"
)


class UnsentPaths:
    """The endpoints that list, read and re-apply the changes that a failover left unreplicated.

    event: records an audit event, given its name and fields.
    """

    def __init__(self, replication: Replication, changes: UnsentChanges, event: Callable[..., None]) -> None:
        self._replication = replication
        self._changes = changes
        self._event = event

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths below `sys/replication`."""
        operations = {
            Operation.READ: node_operation(
                self._list,
                "List the changes that this former primary had not replicated before the failover.",
                _SELECTION | _PAGE | _PREVIEW,
            ),
            Operation.UPDATE: node_operation(
                self._apply, "Re-apply unsent changes at the primary.", _SELECTION | _PREVIEW
            ),
            Operation.DELETE: node_operation(self._discard, "Permanently discard all unsent changes."),
        }
        return [
            PathSpec(
                "dr/unsent",
                operations,
                "The changes that this former primary had not replicated when another cluster was promoted.",
                sudo=True,
            ),
            PathSpec(
                "dr/unsent/{path...}",
                {
                    Operation.READ: node_operation(
                        self._read,
                        "Read the newest unsent version of a KV secret or, with `id`, any change on both sides.",
                        {"id": _ID},
                    )
                },
                "A change that this former primary had not replicated when another cluster was promoted.",
                captures={"path": "The path of the change, starting with its namespace and mount."},
                sudo=True,
            ),
        ]

    async def _list(self, ctx: ActionContext) -> Response:
        if ctx.data["preview"]:
            return Response(data=asdict(await self._run_apply(ctx, self._changes.for_preview())))
        path, after, limit = ctx.data["path"], ctx.data["after"], ctx.data["limit"]
        selection = self._check_selection(ctx)
        summary = {} if after or limit else await self._changes.summarize()
        if not self._replication.has_primary_data:
            return Response(data=summary | {"changes": None}, warnings=(_NOT_COPIED,))
        page = await self._changes.list_changes(path, after=after, limit=limit or LISTED_MAX, **selection)
        return Response(data=summary | asdict(page))

    async def _read(self, ctx: ActionContext) -> Response:
        if change_id := ctx.data["id"]:
            if not self._replication.has_primary_data:
                raise Unavailable(_NOT_COPIED)
            return Response(data=await self._changes.read_change(ctx.fields["path"], change_id, ctx.read_as_caller))
        return Response(data=await self._changes.read_secret(ctx.fields["path"], ctx.read_as_caller))

    async def _apply(self, ctx: ActionContext) -> Response:
        if ctx.data["preview"]:
            return await self._list(ctx)
        result = await self._run_apply(ctx, self._changes)
        self._event("unsent_applied", applied=len(result.applied), skipped=result.skipped_count)
        return Response(data=asdict(result))

    async def _run_apply(self, ctx: ActionContext, changes: UnsentChanges) -> ApplyResult:
        path, force = ctx.data["path"], ctx.data["force"]
        selection = self._check_selection(ctx)
        if force and not (path.strip("/") or ctx.data["id"]):
            raise InvalidArgument(
                "force can overwrite newer data: select the changes with `path` or `id`", field="path"
            )
        if not self._replication.has_primary_data:
            raise Unavailable(_NOT_COPIED)
        return await changes.apply(path, force=force, recover_as=ctx.data["recover_as"], **selection)

    def _check_selection(self, ctx: ActionContext) -> dict[str, Any]:
        """Return the arguments that select rows of the detailed list."""
        if ctx.data["id"] == "":
            raise InvalidArgument("`id` is empty: pass the ID of a change, or omit it to select all", field="id")
        if ctx.data["id"] and ctx.data["path"]:
            raise InvalidArgument("`id` already selects one change: omit `path`", field="path")
        return {"detailed": ctx.data["detailed"], "change_id": ctx.data["id"] or ""}

    async def _discard(self, ctx: ActionContext) -> Response:
        if self._replication.has_primary_data:
            await self._changes.prune_markers()
        await self._replication.transitions.discard_unsent()
        self._event("unsent_forgotten")
        return Response()
