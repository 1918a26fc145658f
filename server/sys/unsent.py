"""`sys/replication/dr/unsent`: the data that this cluster had and a promoted cluster lacked."""

from collections.abc import Callable, Sequence
from dataclasses import asdict

from holdfast.cluster.replication.replication import Replication
from holdfast.core.plugin import Boolean, Field, IfEmpty, Integer, Operation, PathSpec, Response, Text, Texts
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.recovery.merge.planning import NEW_NAME
from holdfast.core.recovery.unsent.service import LISTED_MAX, ApplyResult, UnsentChanges
from holdfast.proto.errors import InvalidArgument, Unavailable

_IDS_MAX = 50_000

_PATH: dict[str, Field] = {"path": Text("Select only the changes at or below this path.", default="")}
_ID = Text(
    "Select only the change with this `id`.",
    pattern="[0-9a-f]{12}",
    rule="12 hexadecimal digits",
    default=None,
)
_SELECTION: dict[str, Field] = _PATH | {
    "detailed": Boolean("Ignored: each user, role, secret ID or similar object is one change.", default=False),
    "id": _ID,
    "ids": Texts(
        "Select only the changes with these IDs.", default=None, count_max=_IDS_MAX, if_empty=IfEmpty.EVERYTHING
    ),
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
    "force": Boolean("Also re-apply changes that have a conflict. Requires `path`, `id` or `ids`.", default=False),
    "confirm": Boolean("Let `force` apply several changes that `path` selects.", default=False),
    "skip": Texts("Leave out the changes with these IDs, now and later.", count_max=_IDS_MAX, if_empty=IfEmpty.NOTHING),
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
        ids = self._select_ids(ctx)
        summary = {} if after or limit else await self._changes.summarize()
        if not self._replication.has_primary_data:
            return Response(data=summary | {"changes": None}, warnings=(_NOT_COPIED,))
        page = await self._changes.list_changes(path, after=after, limit=limit or LISTED_MAX, ids=ids)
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
        if ctx.data["force"] and ctx.data["path"] and not ctx.data["confirm"]:
            applied = (await self._run_apply(ctx, self._changes.for_preview())).applied
            if len(applied) > 1:
                raise InvalidArgument(
                    f"`path` selects {len(applied)} changes: review them with `preview`, then pass `ids` or `confirm`",
                    field="path",
                )
        result = await self._run_apply(ctx, self._changes)
        self._event("unsent_applied", applied=len(result.applied), skipped=result.skipped_count)
        return Response(data=asdict(result))

    async def _run_apply(self, ctx: ActionContext, changes: UnsentChanges) -> ApplyResult:
        path, force = ctx.data["path"], ctx.data["force"]
        ids = self._select_ids(ctx)
        if force and not (path.strip("/") or ids):
            raise InvalidArgument(
                "force can overwrite newer data: select the changes with `path`, `id` or `ids`", field="path"
            )
        if not self._replication.has_primary_data:
            raise Unavailable(_NOT_COPIED)
        return await changes.apply(path, force=force, recover_as=ctx.data["recover_as"], ids=ids, skip=ctx.data["skip"])

    def _select_ids(self, ctx: ActionContext) -> list[str]:
        for name in ("id", "ids"):
            if ctx.data[name] is not None and not ctx.data[name]:
                raise InvalidArgument(
                    f"`{name}` is empty: pass the ID of a change, or omit it to select all", field=name
                )
        ids = [*(ctx.data["ids"] or ()), *filter(None, [ctx.data["id"]])]
        if ids and ctx.data["path"]:
            raise InvalidArgument("an ID already selects its change: omit `path`", field="path")
        return ids

    async def _discard(self, ctx: ActionContext) -> Response:
        if self._replication.has_primary_data:
            await self._changes.prune_decisions()
        await self._replication.transitions.discard_unsent()
        self._event("unsent_forgotten")
        return Response()
