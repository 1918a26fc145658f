"""Helpers for services whose methods map to `sys/` paths. They convert between messages and core requests."""

from collections.abc import Awaitable, Callable, Mapping
from typing import Any

import msgspec
from google.protobuf.json_format import ParseDict
from google.protobuf.message import Message

from holdfast.core.request import Consistency, Operation, Request, Response
from holdfast.gateways.common.call import Call, data_of, request_of
from holdfast.proto.errors import InvalidArgument

Handle = Callable[[Request], Awaitable[Response]]


def build_request(call: Call, operation: Operation, path: str, data: Mapping[str, Any]) -> Request:
    """Return the core request for an operator's call."""
    request = request_of(call, operation, path, dict(data))
    return msgspec.structs.replace(request, request_id=None, consistency=Consistency.LINEARIZABLE)


async def ask(
    handle: Handle,
    call: Call,
    operation: Operation,
    path: str,
    data: Mapping[str, Any] | None = None,
    **names: str,
) -> dict[str, Any]:
    """Send a request to core and return the response's data.

    names: maps a core parameter to its field name in the gRPC message, so that an InvalidArgument names that field.
    """
    request = build_request(call, operation, path, data or {})
    try:
        return data_of(await handle(request))
    except InvalidArgument as error:
        error.field = names.get(error.field, error.field)
        raise


def to_message[M: Message](kind: type[M], data: Mapping[str, Any], **names: str) -> M:
    """Build a gRPC message of type `kind` from a response's data, ignoring fields that the message lacks.

    names: maps a response field to its name in the message, where the two differ.
    """
    return ParseDict({names.get(name, name): value for name, value in data.items()}, kind(), ignore_unknown_fields=True)
