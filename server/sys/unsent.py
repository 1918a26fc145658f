"""`sys/replication/dr/unsent`: the data that this cluster had and a promoted cluster lacked."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import asdict

from holdfast.cluster.replication.replication import Replication
from holdfast.core.plugin import Boolean, Field, Integer, Operation, PathSpec, Response, Text
from holdfast.core.plugin.internal.contract import ActionContext, node_operation
from holdfast.core.recovery.merge.planning import NEW_NAME
from holdfast.core.recovery.unsent.service import LISTED_MAX, UnsentChanges
from holdfast.proto.errors import InvalidArgument, Unavailable

_PATH: dict[str, Field] = {"path": Text("Select only the changes at or below this path.", default="")}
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
    "force": Boolean("Also re-apply changes that have a conflict. Requires `path`.", default=False),
    "recover_as": NEW_NAME,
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
                _PATH | _PAGE,
            ),
            Operation.UPDATE: node_operation(self._apply, "Re-apply unsent changes at the primary.", _PATH | _APPLY),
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
                {Operation.READ: node_operation(self._read, "Read the newest unsent version of a KV secret.")},
                "A KV secret that this former primary had not replicated when another cluster was promoted.",
                captures={"path": "The path of the secret, starting with its namespace and mount."},
                sudo=True,
            ),
        ]

    async def _list(self, ctx: ActionContext) -> Response:
        path, after, limit = ctx.data["path"], ctx.data["after"], ctx.data["limit"]
        summary = {} if after or limit else await self._changes.summarize()
        if not self._replication.has_primary_data:
            return Response(data=summary | {"changes": None}, warnings=(_NOT_COPIED,))
        page = await self._changes.list_changes(path, after=after, limit=limit or LISTED_MAX)
        return Response(data=summary | asdict(page))

    async def _read(self, ctx: ActionContext) -> Response:
        return Response(data=await self._changes.read_secret(ctx.fields["path"]))

    async def _apply(self, ctx: ActionContext) -> Response:
        path, force = ctx.data["path"], ctx.data["force"]
        if ctx.data["recover_as"]:
            await self._changes.check_may_recover()
        if force and not path.strip("/"):
            raise InvalidArgument("force can overwrite newer data: select the changes with `path`", field="path")
        if not self._replication.has_primary_data:
            raise Unavailable(_NOT_COPIED)
        result = await self._changes.apply(path, force=force, recover_as=ctx.data["recover_as"])
        self._event("unsent_applied", applied=len(result.applied), skipped=result.skipped_count)
        return Response(data=asdict(result))

    async def _discard(self, ctx: ActionContext) -> Response:
        if self._replication.has_primary_data:
            await self._changes.prune_markers()
        await self._replication.transitions.discard_unsent()
        self._event("unsent_forgotten")
        return Response()
