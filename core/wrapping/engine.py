"""`sys/wrapping`: wrapping, unwrapping, wrapping anew and looking up. Paths, members and meanings are Vault's."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from holdfast.core.mounts.router import SystemMount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import Field, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.times import rfc3339
from holdfast.core.policy.approvals import waiting_in
from holdfast.core.tokens import Known, by_token, named, tokens_prefix
from holdfast.core.wrapping import store
from holdfast.core.wrapping.store import Wrapped, wrapping_prefix
from holdfast.proto.errors import FailedPrecondition, InvalidArgument
from holdfast.storage.transaction import Transaction

_TOKEN: Mapping[str, Field] = {
    "token": Text(help="The wrapping token; the token that asks when it is not given.", secret=True)
}
_GIVEN: Mapping[str, Field] = {"token": Text(help="The wrapping token.", required=True, secret=True)}


def wrapping_mounts() -> Sequence[SystemMount]:
    """What the core mounts beside `sys/`."""
    return [SystemMount("sys/wrapping/", WrappingEngine(), wrapping_prefix)]


class WrappingEngine:
    """See the module."""

    type = "wrapping"
    help = "Keeps an answer for whoever brings its token, once."

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _path("wrap", OperationSpec(_wrap, "Have what is sent kept wrapped.", free_form=True, in_turn=False)),
            _path("unwrap", OperationSpec(_unwrap, "Have the wrapped answer, once.", _TOKEN, in_turn=False)),
            _path(
                "rewrap", OperationSpec(_rewrap, "Have it wrapped anew, under another token.", _GIVEN, in_turn=False)
            ),
            _path(
                "lookup",
                OperationSpec(_lookup, "Where and when it was wrapped.", _GIVEN, in_turn=False),
                unauthenticated=True,
            ),
        )


def _path(pattern: str, operation: OperationSpec, *, unauthenticated: bool = False) -> PathSpec:
    return PathSpec(pattern, {Operation.UPDATE: operation}, operation.help, tree=True, unauthenticated=unauthenticated)


async def _wrap(ctx: HandlerContext, tree: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    if not ctx.wrap_ttl_s:
        raise InvalidArgument(
            "say for how long it is to be kept: ask for a wrapped answer (-wrap-ttl)", field="wrap_ttl"
        )
    return Response(data=dict(ctx.data))


async def _unwrap(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, kept = await _found(ctx, tree)
    if kept.waiting and not (waiting := await waiting_in(txn, kept)).approved:
        raise FailedPrecondition(
            "request needs further approval: give the accessor of the wrapping token to those who may approve it"
            " (sys/control-group/authorize)"
        )
    await store.use_up(txn, token)
    return Response(resume=waiting) if kept.waiting else await store.opened(kept)


async def _rewrap(ctx: HandlerContext, tree: StorageView) -> Response:
    txn, token, kept = await _found(ctx, tree)
    if kept.waiting:
        raise FailedPrecondition("a request that waits for approval is not wrapped anew, or it would wait for ever")
    await store.use_up(txn, token)
    return await store.rewrap(txn, kept, scope=token.scope, now=ctx.now, random_bytes=ctx.random_bytes)


async def _lookup(ctx: HandlerContext, tree: StorageView) -> Response:
    _, _, kept = await _found(ctx, tree)
    return Response(
        data={"creation_path": kept.path, "creation_time": rfc3339(kept.created), "creation_ttl": kept.ttl_s}
    )


async def _found(ctx: HandlerContext, tree: StorageView) -> tuple[Transaction, Known, Wrapped]:
    """The wrapping token that a request means, and what is kept under it.

    Raises InvalidArgument, the same whether there never was such a token, it has ended or it was used."""
    assert isinstance(tree, Transaction)
    token = await _meant(ctx, tree)
    kept = None if token is None else await store.find(tree, token)
    if token is None or kept is None:
        raise InvalidArgument(
            "the wrapping token is not valid: it has ended, or was used, which nobody but you should have done; look"
            " into the audit log for who did",
            field="token",
        )
    return tree, token, kept


async def _meant(ctx: HandlerContext, txn: Transaction) -> Known | None:
    given = ctx.data["token"]
    if given:
        namespaces = await stored_namespaces(txn)
        scope = namespaces.scope_of_token(given)
        found = await by_token(txn.view(tokens_prefix(scope)), given, now=ctx.now)
        if found is not None:
            namespaces.check_open(scope)  # it may be another one than that of the request
    else:
        scope = ctx.caller.scope
        found = await named(txn.view(tokens_prefix(scope)), ctx.caller.accessor, now=ctx.now)
    return None if found is None else Known(found.hash, found.entry, scope)
