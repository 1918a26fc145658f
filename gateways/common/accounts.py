"""Counts the request and the response of a call in the node's byte budget (core/fairness/DESIGN.md)."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from holdfast.core.fairness.budget import READS, SMALL_BYTES, Account, ByteBudget, Pool
from holdfast.gateways.asgi import Event, Receive, Scope, Send
from holdfast.gateways.common.limits import CLIENT_BYTES_MAX, INCOMING_BYTES_MAX, TIMEOUT_S_MAX, UNTAKEN_BYTES_MAX
from holdfast.gateways.common.shedding import describe_caller
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import InvalidArgument

UNCOUNTED_BODY_BYTES = 2048

_BODY_COPIES = 6
"""A write exists as received, parsed, canonical, stored and encrypted data, and as a log entry."""

_VALUE_BYTES = 48
"""The approximate memory of a parsed body for each of its commas and opening brackets."""

_RECEIVING = "receiving"
_RESPONSE = "response"


def new_budget(usage: Usage) -> ByteBudget:
    """Return a process's view of the node's budget."""
    tenants = usage.tenant_bytes
    return ByteBudget(
        total=Pool("client_bytes", "requests, responses and watches", CLIENT_BYTES_MAX, usage.client_bytes, tenants),
        incoming=Pool("incoming_bytes", "incoming requests", INCOMING_BYTES_MAX, usage.incoming_bytes, tenants),
        outgoing=Pool("outgoing_bytes", "unsent responses", UNTAKEN_BYTES_MAX, usage.outgoing_bytes, tenants),
    )


class CallAccount(Account):
    """The account of an HTTP or gRPC call."""

    def __init__(self, budget: ByteBudget, scope: Scope) -> None:
        self.budget = budget
        self._scope = scope

    def __exit__(self, *_: object) -> None:
        self._scope = {}  # it has the token
        Account.__exit__(self)

    def describe_caller(self) -> tuple[str, str, str, str]:
        return describe_caller(self._scope)

    @asynccontextmanager
    async def receiving(self, first: Event, receive: Receive) -> AsyncIterator[Receive]:
        """Yield a `receive` that begins with `first`, and counts the bytes of one message until the block ends.

        Raises Overloaded, and InvalidArgument if the message times out.
        """
        unread = [first]
        received = 0

        async def counted() -> Event:
            nonlocal received
            event = unread.pop() if unread else await receive()
            size = len(event.get("body", b""))
            received += size
            if size:
                await self.hold(_RECEIVING, size, self.budget.incoming, may_reject=received > SMALL_BYTES)
            return event

        try:
            async with asyncio.timeout(TIMEOUT_S_MAX):
                yield counted
        except TimeoutError:
            raise InvalidArgument("the message did not arrive in time: send it again") from None
        finally:
            self.release(_RECEIVING)

    async def hold_body(self, body: bytes) -> None:
        """Count a complete body with the memory that serving it will take. Raises Overloaded."""
        size = _BODY_COPIES * len(body) + _VALUE_BYTES * sum(map(body.count, b",[{"))
        await self.hold("body", size, may_reject=len(body) > SMALL_BYTES)

    async def hold_response(self, size: int) -> None:
        """Count an encoded response until the call ends. Raises Overloaded, unless the call may have had an effect."""
        if self._charges:
            self.release(READS)
        if size > SMALL_BYTES:
            await self.hold(_RESPONSE, size, self.budget.outgoing, may_reject=not self.has_effect)

    async def send_relayed(self, send: Send, event: Event) -> None:
        """Send and count a part of a response that another process has admitted."""
        self.has_effect = True
        await self.hold_response(len(event.get("body", b"")))
        await send(event)
        self.release(_RESPONSE)
