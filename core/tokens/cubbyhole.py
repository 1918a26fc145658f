"""`cubbyhole/`: what a token keeps for itself. No other token sees it, root neither, and it is gone with the token.

The handlers' view is the calling token's own part of the tree (`PathSpec.own`). The meanings are those of Vault's.
"""

from __future__ import annotations

from collections.abc import Sequence

from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.helpers.json_data import encode_data, respond_with
from holdfast.core.plugin.names import all_names
from holdfast.proto.errors import InvalidArgument, NotFound


def cubbyhole_prefix(scope: Scope) -> str:
    """Where the cubbyholes of a namespace's tokens are."""
    return scope.local("cubbyhole")


def cubbyhole_of(scope: Scope, token_hash: str) -> str:
    """Where a token's cubbyhole is. scope: the namespace that the token belongs to."""
    return f"{cubbyhole_prefix(scope)}/{token_hash}"


class CubbyholeEngine:
    """See the module."""

    type = "cubbyhole"
    help = "What only the token that stored it can read, and what ends with it."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec(
                "{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read what the token keeps."),
                    Operation.UPDATE: OperationSpec(_write, "Keep something.", free_form=True),
                    Operation.DELETE: OperationSpec(_delete, "Forget something."),
                    Operation.LIST: OperationSpec(_list, "List the names."),
                },
                "What the calling token keeps for itself, as long as it lives.",
                captures={"path": "Where it is kept."},
                exists=_exists,
                own=True,
            ),
        )


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    return await view.get(ctx.fields["path"]) is not None


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    record = await view.get(ctx.fields["path"])
    if record is None:
        raise NotFound("the token keeps nothing at this path")
    return await respond_with(ctx, record)


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data:
        raise InvalidArgument("there is nothing to keep: give at least one member", field="data")
    view.put(ctx.fields["path"], await encode_data(dict(ctx.data)))
    return Response()


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete(ctx.fields["path"])
    return Response()


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    names = await all_names(view, ctx.fields["path"])
    if not names:
        raise NotFound("the token keeps nothing below this path")
    return Response(data={"keys": names})
