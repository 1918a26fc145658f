"""Gives an engine's handlers the node's HSM, so that any of them can sign with a managed key."""

from collections.abc import Awaitable, Iterable, Mapping
from functools import cache, partial
from typing import Any

import msgspec

from holdfast.core.mounts.undeclared_parameters import requests_nothing
from holdfast.core.mounts.vault_parameters import Rejected
from holdfast.core.plugin import Field, HandlerContext, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.helpers.crypto import managed_keys
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, NoHsm
from holdfast.core.plugin.helpers.crypto.managed_keys import ManagedKey
from holdfast.core.plugin.helpers.crypto.signers import RemoteSigner, Signer
from holdfast.core.plugin.internal.context import Handler
from holdfast.core.plugin.internal.copies import copy_spec

_NO_KEY = Rejected("managed_key_id managed_key_name", "")


class _KeyReference(Text):
    """Names a managed key. Values such as false, 0 and [] name none, because 0.8.0 accepted and ignored them."""

    def read(self, value: Any, name: str) -> Any:
        return "" if requests_nothing(_NO_KEY, value) else super().read(value, name)


MANAGED_KEY_FIELDS: Mapping[str, Field] = {
    "managed_key_name": _KeyReference(
        "The name of a key in the HSM that an operator has granted to this mount.", default=None
    ),
    "managed_key_id": _KeyReference(
        "The UUID of such a key, instead of its name.", default=None, label="Managed key ID"
    ),
}
"""Each is None if it is omitted, and "" if it is sent empty."""


class SigningContext(HandlerContext, frozen=True):
    """A handler's context on a node with an HSM."""

    hsm: Hsm = NoHsm()


def with_hsm(paths: Iterable[PathSpec], hsm: Hsm) -> tuple[PathSpec, ...]:
    """Return paths whose handlers get a SigningContext. Operations that shared a handler or declaration still do."""
    if isinstance(hsm, NoHsm):
        return tuple(paths)

    @cache
    def wrap(handler: Handler) -> Handler:
        return partial(_handle, hsm, handler)

    def convert(path: PathSpec) -> PathSpec:
        specs: dict[int, OperationSpec] = {
            id(spec): copy_spec(spec, handler=wrap(spec.handler)) for spec in path.operations.values()
        }
        return copy_spec(path, operations={operation: specs[id(spec)] for operation, spec in path.operations.items()})

    return tuple(map(convert, paths))


def _handle(hsm: Hsm, handler: Handler, ctx: HandlerContext, view: StorageView) -> Awaitable[Response]:
    return handler(SigningContext(*msgspec.structs.astuple(ctx), hsm), view)  # type: ignore[call-arg]


def names_managed_key(ctx: HandlerContext) -> bool:
    """Return whether the request has one of MANAGED_KEY_FIELDS."""
    return any(ctx.data[name] for name in MANAGED_KEY_FIELDS)


async def resolve_managed_key(ctx: HandlerContext, view: StorageView) -> ManagedKey:
    """Return the key that the request names. Raise InvalidArgument unless it is granted to the mount."""
    name, key_id = ctx.data["managed_key_name"], ctx.data["managed_key_id"]
    return await managed_keys.resolve(view, name=name or "", key_id=key_id or "")


def managed_signer(ctx: HandlerContext, view: StorageView, key: ManagedKey, *, anonymous: bool = False) -> Signer:
    """Return the signer of a managed key. `managed_keys.sign` describes `anonymous` and the errors."""
    hsm = ctx.hsm if isinstance(ctx, SigningContext) else NoHsm()
    return RemoteSigner(ctx.compute, key.public, partial(managed_keys.sign, hsm, view, key, anonymous=anonymous))
