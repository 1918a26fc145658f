"""Verifies client certificates on behalf of plug-in auth methods.

The listener accepts any client certificate, but the plug-in API promises a verified chain in `ctx.certificates`.
"""

import contextlib
import dataclasses
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import msgspec

from holdfast.auth.cert import bindings
from holdfast.auth.common.rejections import LoginRejected
from holdfast.core.plugin import HandlerContext, PathSpec, StorageView
from holdfast.core.plugin.internal.hooks import resolve_hooks


class VerifyingMethod:
    """A plug-in auth method whose handlers see a client certificate only if one of its `authorities` accepts it."""

    def __init__(self, method: Any) -> None:
        self._method = method
        self._hooks = resolve_hooks(method)
        if self._hooks.login_of_holder is not None:
            self.login_of_holder = self._renew

    def __getattr__(self, name: str) -> Any:
        return getattr(self._method, name)

    def paths(self) -> Sequence[PathSpec]:
        """Return the method's paths, with the verification in front of each handler."""
        return [self._with_verification(path) for path in self._method.paths()]

    def _with_verification(self, path: PathSpec) -> PathSpec:
        # Operations keep sharing a handler: a list filter recognizes by it a read that is a list.
        handlers = {id(spec.handler): partial(self._handle, spec.handler) for spec in path.operations.values()}
        operations = {
            operation: dataclasses.replace(spec, handler=handlers[id(spec.handler)])
            for operation, spec in path.operations.items()
        }
        return dataclasses.replace(path, operations=operations)

    async def _handle(self, handler: Any, ctx: HandlerContext, view: StorageView) -> Any:
        return await handler(await self._drop_unverified(ctx, view), view)

    async def _renew(self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView) -> Any:
        return await self._method.login_of_holder(await self._drop_unverified(ctx, view), metadata, view)

    async def _drop_unverified(self, ctx: HandlerContext, view: StorageView) -> HandlerContext:
        if not ctx.certificates:
            return ctx
        for pem in await self._hooks.authorities(view) if self._hooks.authorities else ():
            for authority in bindings.read(pem, "authorities"):
                with contextlib.suppress(LoginRejected):
                    bindings.chain_to([authority], bindings.ClientCertificate(ctx.certificates), ctx.now)
                    return ctx
        return msgspec.structs.replace(ctx, certificates=())
