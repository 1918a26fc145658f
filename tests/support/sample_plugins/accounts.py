"""An engine whose credentials are accounts in an external system, for tests of side effects."""

import msgspec
from support.node.crashing_consensus import Crash

from holdfast.core.plugin import HandlerContext, Response, SideEffect, StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.side_effects import NothingDone
from holdfast.proto.errors import FailedPrecondition


class Outside:
    """The external system.

    befalls: the fault for the next side effect. "crash before" and "crash after" crash the process around it; "late"
    delays it until `wake` is called; "refused" rejects it without effect; "failed" applies it and loses the response.
    """

    def __init__(self) -> None:
        self.accounts: set[str] = set()
        self.befalls = ""
        self._late: list[str] = []

    def make(self, name: str) -> None:
        befalls, self.befalls = self.befalls, ""
        if befalls == "refused":
            raise NothingDone(FailedPrecondition("nobody is there"))
        if befalls == "late":
            self._late.append(name)
        if befalls in ("late", "crash before"):
            raise Crash
        assert name not in self.accounts, "an act was done twice"
        self.accounts.add(name)
        if befalls == "crash after":
            raise Crash
        if befalls == "failed":
            raise ConnectionResetError("s3cr3t")

    def wake(self) -> None:
        """Apply the delayed side effects."""
        self.accounts.update(self._late)
        self._late.clear()


class AccountsEngine(LeaseEngine):
    """A LeaseEngine that creates each user in the external system."""

    revokes_in_view = False

    def __init__(self, outside: Outside) -> None:
        self.outside = outside

    async def _issue(self, ctx: HandlerContext, view: StorageView) -> Response:
        response = await super()._issue(ctx, view)
        assert response.data is not None
        name = response.data["number"]

        async def do(context: object) -> None:
            self.outside.make(name)

        async def record(view: StorageView) -> None:
            view.put(f"made/{name}", b"1")

        return msgspec.structs.replace(response, act=SideEffect(do=do, record=record))

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        self.outside.accounts.discard(context.private["number"])
        view.delete(f"made/{context.private['number']}")
        await super().revoke(context, view)
