"""`cubbyhole/`: private storage for a token, as in Vault. Not even root can read it, and it is deleted with the token.

Handlers receive a view of the calling token's own prefix (`PathSpec.own`).
"""

from collections.abc import Sequence

from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.helpers.json_data import encode_data, respond_with
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER
from holdfast.core.plugin.names import all_names
from holdfast.proto.errors import InvalidArgument, NotFound


def cubbyhole_prefix(scope: Scope) -> str:
    """Return the storage prefix of all cubbyholes in a namespace."""
    return scope.local("cubbyhole")


def cubbyhole_of(scope: Scope, token_hash: str) -> str:
    """Return the storage prefix of a token's cubbyhole. scope: the token's namespace."""
    return f"{cubbyhole_prefix(scope)}/{token_hash}"


class CubbyholeEngine:
    """Serves `cubbyhole/`."""

    type = "cubbyhole"
    help = "Private storage for the calling token, deleted when the token expires or is revoked."
    sole_routes: tuple[str, ...] = ("{path...}",)

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                "{path...}",
                {
                    Operation.READ: OperationSpec(_read, "Read a secret from the cubbyhole."),
                    Operation.UPDATE: OperationSpec(_write, "Store a secret in the cubbyhole.", free_form=True),
                    Operation.DELETE: OperationSpec(_delete, "Delete a secret from the cubbyhole."),
                    Operation.LIST: OperationSpec(_list, "List the keys in the cubbyhole."),
                },
                "A secret in the calling token's cubbyhole.",
                captures={"path": "Path of the secret."},
                exists=_exists,
                own=True,
            ),
        )


async def _exists(ctx: HandlerContext, view: StorageView) -> bool:
    return await view.get(ctx.fields["path"]) is not None


async def _read(ctx: HandlerContext, view: StorageView) -> Response:
    record = await view.get(ctx.fields["path"])
    if record is None:
        raise NotFound("the token's cubbyhole has no secret at this path")
    return await respond_with(ctx, record)


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    if not ctx.data:
        raise InvalidArgument(
            "the data is empty: provide at least one key-value pair", field="data", details=MISSING_PARAMETER
        )
    view.put(ctx.fields["path"], await encode_data(dict(ctx.data)))
    return Response()


async def _delete(ctx: HandlerContext, view: StorageView) -> Response:
    view.delete(ctx.fields["path"])
    return Response()


async def _list(ctx: HandlerContext, view: StorageView) -> Response:
    names = await all_names(view, ctx.fields["path"])
    if not names:
        raise NotFound("the token's cubbyhole has no secrets below this path")
    return Response(data={"keys": names})
