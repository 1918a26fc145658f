"""`cubbyhole/response`: where Vault keeps a wrapped response. Reading it is a deprecated way to unwrap."""

import dataclasses
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

import msgspec

from holdfast.common import json_codec, json_worker
from holdfast.core.plugin import Handler, HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.plugin.effects import Effect, Via, with_effects
from holdfast.core.policy_names import WRAPPING_POLICY
from holdfast.core.tokens import AuthenticatedToken
from holdfast.core.tokens.cubbyhole import CubbyholeEngine, cubbyhole_of
from holdfast.core.wrapping import store
from holdfast.storage.transaction import Transaction

_NAME = "response"
_UNWRAP = Effect("wrapping.unwrap", "update /sys/wrapping/unwrap", (Via(f"read {_NAME}", in_handler=True),))


class UnwrappingCubbyhole(CubbyholeEngine):
    """Serves `cubbyhole/`. For any token but a wrapping token, `response` is an ordinary secret."""

    sole_routes = (*CubbyholeEngine.sole_routes, _NAME)

    def paths(self) -> Sequence[PathSpec]:
        (secret,) = super().paths()
        assert secret.exists is not None
        operations = {
            operation: dataclasses.replace(spec, handler=partial(_on_secret, spec.handler))
            for operation, spec in secret.operations.items()
        }
        read = partial(_read, operations[Operation.READ].handler)
        response = PathSpec(
            _NAME,
            operations | {Operation.READ: OperationSpec(read, "Read the secret, or unwrap a wrapping token.")},
            "A secret like any other. For a wrapping token it holds the wrapped response, which is deprecated.",
            exists=partial(_on_secret, secret.exists),
            own=True,
            tree=True,
        )
        return with_effects((response, secret), (_UNWRAP,))


async def _on_secret[T](
    handler: Callable[[HandlerContext, StorageView], Awaitable[T]], ctx: HandlerContext, tree: StorageView
) -> T:
    """Run a handler of the cubbyhole on the caller's secret `response`."""
    assert isinstance(tree, Transaction)
    view = tree.view(cubbyhole_of(ctx.caller.scope, ctx.caller.token_hash))
    return await handler(msgspec.structs.replace(ctx, fields={"path": _NAME}), view)


async def _read(read_secret: Handler, ctx: HandlerContext, tree: StorageView) -> Response:
    """Return a wrapping token's response as Vault stores it: as JSON in a string. The read is the token's one use."""
    assert isinstance(tree, Transaction)
    token = AuthenticatedToken(ctx.caller.token_hash, ctx.caller.token, ctx.caller.scope)
    wrapped = await store.find(tree, token) if token.entry.policies == (WRAPPING_POLICY,) else None
    if wrapped is None or wrapped.waiting:
        return await read_secret(ctx, tree)
    await ctx.authorize(_UNWRAP, {})
    response = await store.decode_response(wrapped)
    envelope = {
        "request_id": "",
        "lease_id": response.lease_id,
        "renewable": response.renewable,
        "lease_duration": response.lease_duration_s,
        "data": response.data,
        "wrap_info": None,
        "warnings": list(response.warnings) or None,
        "auth": response.auth,
    }
    warning = "reading cubbyhole/response is deprecated: use sys/wrapping/unwrap"
    text = await json_worker.run_if(json_codec.is_expensive_value(envelope), partial(json_codec.dumps, envelope))
    return Response(data={_NAME: text}, warnings=(warning,))
