"""Receives request bodies, and parses a large body only after its token is verified."""

from collections.abc import Awaitable, Callable

import msgspec

from holdfast.common import json_codec, json_worker
from holdfast.core.pipeline.idempotency import start_deadline
from holdfast.core.request import Operation, Request
from holdfast.gateways.asgi import Event, Receive
from holdfast.gateways.common.accounts import UNCOUNTED_BODY_BYTES, CallAccount
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.common.limits import (
    RECEIVED_BYTES_MAX,
    UNAUTHENTICATED_BYTES_MAX,
    UNAUTHENTICATED_ESCAPES_MAX,
)
from holdfast.proto.errors import InvalidArgument, Unavailable

Authenticate = Callable[[Request], Awaitable[None]]
"""`Core.authenticate`."""


def is_large(body: bytes) -> bool:
    """Return whether a body is too expensive to parse for an unauthenticated client."""
    return len(body) > UNAUTHENTICATED_BYTES_MAX or json_codec.is_expensive(body) or _has_many_escapes(body)


def _has_many_escapes(body: bytes) -> bool:
    return body.count(b"%") > UNAUTHENTICATED_ESCAPES_MAX


def check_value_count(body: bytes) -> None:
    """Raise InvalidArgument for a JSON body with many values. For the APIs of AWS and Azure, whose lists are all short:
    their decoder would check the length of a list only after it has decoded every item."""
    if json_codec.has_many_values(body):
        raise InvalidArgument(
            f"the request body has more than {json_codec.MANY_VALUES} JSON values: send shorter lists", field="body"
        )


class BodyParser:
    """Parses request bodies for a gateway, and verifies the caller's token before parsing a large one."""

    def __init__(self, authenticate: Authenticate) -> None:
        self._authenticate = authenticate

    async def authenticate(self, call: Call, operation: Operation, path: str) -> None:
        """Have core reject the request, with rate limits and audit entries as usual, unless its token is valid."""
        await self._authenticate(request_of(call, operation, path))

    async def parse[T](
        self, call: Call, operation: Operation, path: str, body: bytes, parse: Callable[[bytes], T]
    ) -> tuple[T, Call]:
        """Return `parse(body)`, and the call with its remaining timeout. A large body requires a valid token, and an
        expensive body is parsed in the JSON thread.
        """
        if not is_large(body):
            return parse(body), call
        deadline = start_deadline(call.request_id, call.timeout_s)
        await self.authenticate(call, operation, path)
        if _has_many_escapes(body) and not json_codec.is_expensive(body):
            parsed = await json_worker.run(parse, body)
        else:
            parsed = await json_worker.parse(body, parse, body)
        return parsed, msgspec.structs.replace(call, timeout_s=deadline.remaining_s())


async def receive_body(receive: Receive, account: CallAccount, bytes_max: int = RECEIVED_BYTES_MAX) -> bytes:
    """Receive the complete body. Raises InvalidArgument if it is too large or times out, and Overloaded."""
    event = await receive()
    body: bytes = event.get("body", b"")
    if len(body) > bytes_max:
        raise _too_large(bytes_max)
    if event.get("more_body"):
        body = await _receive_parts(event, receive, account, bytes_max)
    if len(body) > UNCOUNTED_BODY_BYTES:
        await account.hold_body(body)
    return body


async def _receive_parts(event: Event, receive: Receive, account: CallAccount, bytes_max: int) -> bytes:
    parts = []
    size = 0
    async with account.receiving(event, receive) as counted:
        while event.get("more_body"):
            event = await counted()
            if event["type"] == "http.disconnect":
                raise Unavailable("the client disconnected before its request was complete")
            parts.append(event.get("body", b""))
            size += len(parts[-1])
            if size > bytes_max:
                raise _too_large(bytes_max)
    return b"".join(parts)


def _too_large(bytes_max: int) -> InvalidArgument:
    return InvalidArgument(f"the request is larger than {bytes_max} bytes: send a smaller request")
