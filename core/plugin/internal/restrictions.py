"""Lets an engine tell access analysis about a restriction that it enforces itself, such as a resource policy."""

from typing import Protocol, runtime_checkable

from holdfast.core.plugin.internal.context import Caller
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView


class Restriction(Protocol):
    """A restriction that is stored with an object, and denies one request to some callers."""

    @property
    def name(self) -> str:
        """What a report calls it, such as "the secret's resource policy"."""
        ...

    def denies(self, caller: Caller) -> bool:
        """Return whether the request is denied to a caller. Only its `policies` and `facts` are set."""
        ...

    def always_denies(self, caller: Caller) -> bool:
        """Return whether the request is denied to a caller, whichever other policies or entity it may have."""
        ...


@runtime_checkable
class RestrictsCallers(Protocol):
    """An engine whose handlers deny requests that the caller's policies allow."""

    async def restriction(self, ctx: HandlerContext, view: StorageView) -> Restriction | None:
        """Return what can deny a request, or None. ctx: has its route, but no caller or parameters."""
        ...
