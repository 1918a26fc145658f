"""`sys/wrapping`: wrap, unwrap, rewrap and lookup, with Vault's paths and parameters."""

from collections.abc import Mapping, Sequence

from holdfast.core.mounts.router import SystemMount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.policy.approvals import load_pending_request, take_approved
from holdfast.core.tokens import AuthenticatedToken, by_accessor, by_token, tokens_prefix
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped, wrapping_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.transaction import Transaction

_TOKEN: Mapping[str, Field] = {"token": Text(help="The wrapping token. Defaults to the calling token.", secret=True)}
_REQUIRED_TOKEN: Mapping[str, Field] = {"token": Text(help="The wrapping token.", required=True, secret=True)}


def wrapping_mounts() -> Sequence[SystemMount]:
    """Return the system mounts for response wrapping."""
    return [SystemMount("sys/wrapping/", WrappingEngine(), wrapping_prefix)]


class WrappingEngine:
    """Serves `sys/wrapping`."""

    type = "wrapping"
    help = "Response wrapping: store a response under a single-use token."
    sole_routes = ("rewrap", "unwrap", "wrap")

    def paths(self) -> Sequence[PathSpec]:
        lookup = OperationSpec(
            _lookup,
            "Look up a wrapping token's creation path, creation time and TTL.",
            _REQUIRED_TOKEN,
            serialize=False,
        )
        return (
            _path(
                "wrap",
                OperationSpec(_wrap, "Wrap the request data in a wrapping token.", free_form=True, serialize=False),
            ),
            _path(
                "unwrap",
                OperationSpec(
                    _unwrap, "Return the wrapped response. A wrapping token can be used once.", _TOKEN, serialize=False
                ),
            ),
            _path(
                "rewrap",
                OperationSpec(
                    _rewrap, "Move a wrapped response to a new wrapping token.", _REQUIRED_TOKEN, serialize=False
                ),
            ),
            PathSpec(
                "lookup",
                {Operation.READ: lookup, Operation.UPDATE: lookup},
                lookup.help,
                tree=True,
                unauthenticated=True,
            ),
        )


def _path(pattern: str, operation: OperationSpec) -> PathSpec:
    return PathSpec(pattern, {Operation.UPDATE: operation}, operation.help, tree=True)


async def _wrap(ctx: HandlerContext, tree: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    if not ctx.wrap_ttl_s:
        raise InvalidArgument("a wrap TTL is required: set X-Vault-Wrap-TTL or -wrap-ttl", field="wrap_ttl")
    return Response(data=dict(ctx.data))


async def _unwrap(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, wrapped = await _load_wrapped(ctx, tree)
    if wrapped.waiting:
        return await take_approved(txn, token, await load_pending_request(txn, wrapped))
    await store.consume(txn, token)
    return await store.decode_response(wrapped)


async def _rewrap(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, wrapped = await _load_wrapped(ctx, tree)
    if wrapped.waiting:
        raise FailedPrecondition(
            "a request that awaits approval cannot be rewrapped, because that would extend its TTL"
        )
    await store.consume(txn, token)
    return await store.rewrap(txn, wrapped, scope=token.scope, now=ctx.now, random_bytes=ctx.random_bytes)


async def _lookup(ctx: HandlerContext, tree: StorageView) -> Response:
    _, _, wrapped = await _load_wrapped(ctx, tree)
    return Response(
        data={"creation_path": wrapped.path, "creation_time": rfc3339(wrapped.created), "creation_ttl": wrapped.ttl_s}
    )


async def _load_wrapped(ctx: HandlerContext, tree: StorageView) -> tuple[Transaction, AuthenticatedToken, Wrapped]:
    """Return the request's wrapping token and the record stored under it.

    Raises the same InvalidArgument whether the token never existed, has expired or was used.
    """
    assert isinstance(tree, Transaction)
    token = await _wrapping_token(ctx, tree)
    wrapped = None if token is None else await store.find(tree, token)
    if token is None or wrapped is None:
        raise InvalidArgument(
            "the wrapping token is not valid: it has expired or was already used. If you did not use it,"
            " check the audit log to see who did",
            field="token",
        )
    return tree, token, wrapped


async def _wrapping_token(ctx: HandlerContext, txn: Transaction) -> AuthenticatedToken | None:
    supplied = ctx.data["token"]
    if supplied:
        namespaces = await stored_namespaces(txn)
        scope = namespaces.scope_of_token(supplied)
        token = await by_token(txn.view(tokens_prefix(scope)), supplied, now=ctx.now)
        if token is not None:
            namespaces.check_open(scope)  # may differ from the request's namespace
    else:
        scope = ctx.caller.scope
        token = await by_accessor(txn.view(tokens_prefix(scope)), ctx.caller.accessor, now=ctx.now)
    return None if token is None else AuthenticatedToken(token.hash, token.entry, scope)
