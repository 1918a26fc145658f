"""Delegation: how a system path such as `sys/kv/move` acts on secrets engines on behalf of its caller.

An operation that declares `delegates` needs no policy grant of its own. Instead, its handler presents each step as the
ordinary request that would do the same. That request is authorized and audited as if the client had sent it, in the
handler's transaction. `pipeline/delegation.py` is the implementation.
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol

from holdfast.core.mounts.table import MountTable
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import HoldfastError

if TYPE_CHECKING:
    from holdfast.core.plugin.internal.context import Handler, HandlerContext, StorageView


class AuthorizedRequest(NamedTuple):
    """A request that the caller may send: its handler, and the handler's arguments."""

    handler: Handler
    ctx: HandlerContext
    view: StorageView

    async def run(self) -> Response:
        """Run the request's handler. Its writes commit with those of the delegating request."""
        return await self.handler(self.ctx, self.view)


class Discard(Protocol):
    """Undoes an attempt."""

    def __call__(self, error: HoldfastError | None = None, /) -> None:
        """Discard the attempt's writes and audit entries. Its reads can then no longer cause a conflict.

        error: why the attempt failed. Its last request is audited with this error.
        """
        ...


class Delegate(Protocol):
    """Acts for the caller of a request, in the request's namespace and transaction."""

    @property
    def written_bytes(self) -> int:
        """The size of the transaction's writes so far."""
        ...

    @property
    def requests(self) -> int:
        """The number of requests that were presented for authorization so far."""
        ...

    async def mounts(self) -> MountTable:
        """Return the namespace's mount table, including mounts that the caller may not know about."""
        ...

    def view(self, prefix: str) -> StorageView:
        """Return the storage below a prefix, such as `Mount.records`. This authorizes nothing."""
        ...

    async def authorize(
        self, operation: Operation, path: str, data: Mapping[str, Any] | None = None
    ) -> AuthorizedRequest:
        """Authorize a request with the caller's token, without running it. Call this only within `attempt`.

        Raises the errors with which the request would be rejected before its handler runs. Also raises PermissionDenied
        if a rule requires MFA, an approval or response wrapping, which a step of another request cannot provide.
        """
        ...

    def next_object(self) -> None:
        """Begin the steps for another object, such as the next secret of a folder. Rate limits count each object."""
        ...

    def attempt(self) -> AbstractContextManager[Discard]:
        """Return a context for steps that take effect together. It yields the function that discards them.

        If the context raises a HoldfastError, its last request is audited with that error. Attempts may be nested.
        """
        ...
