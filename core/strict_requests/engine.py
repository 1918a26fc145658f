"""`sys/config/strict-requests`: reads and changes the setting."""

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    Boolean,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.strict_requests.state import is_strict, store_strict_requests
from holdfast.core.tokens import ROOT_POLICY
from holdfast.proto.errors import PermissionDenied
from holdfast.storage.transaction import Transaction

_HELP = "Strict requests: whether the cluster rejects the spellings that an empty variable also produces."
_FIELDS = {"enabled": Boolean("Whether such requests are rejected.", required=True)}


def strict_requests_mount() -> SystemMount:
    """Return the system mount, which exists only in the root namespace."""
    operations = {
        Operation.READ: OperationSpec(_read, "Read whether strict requests are on."),
        Operation.UPDATE: OperationSpec(_write, "Turn strict requests on or off. Requires a root token.", _FIELDS),
    }
    paths = Paths("strict-requests", _HELP, (PathSpec("", operations, _HELP, tree=True),), sole_routes=("",))
    return SystemMount("sys/config/strict-requests/", paths, ROOT.shared())


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    assert isinstance(view, Transaction)
    return Response(data={"enabled": await is_strict(view)})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    if ROOT_POLICY not in ctx.caller.token_policies:
        raise PermissionDenied("permission denied: strict_requests applies to every client, so it needs a root token")
    enabled = ctx.data["enabled"]
    if enabled != await is_strict(view):
        store_strict_requests(view, enabled=enabled)
    return Response(data={"enabled": enabled})
