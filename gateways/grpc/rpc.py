"""The decorators that mark the methods of a service, and the table of methods by path.

A unary method is `async def Name(self, message, call) -> reply`. A server-streaming method is an async generator. For a
client-streaming method, `message` is an async iterator.
"""

from collections.abc import Callable, Mapping
from typing import Any

import msgspec
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass

from holdfast.gateways.common.interceptor import Entry
from holdfast.gateways.common.limits import LIST_MESSAGE_BYTES_MAX, RECEIVED_BYTES_MAX

_MARK = "holdfast_entry"


class Rpc(msgspec.Struct, frozen=True, kw_only=True):
    """A served method. parse: decodes a request message. bytes_max: the size limit of a message."""

    entry: Entry
    parse: Callable[[bytes], Message]
    handle: Callable[..., Any]
    client_streams: bool
    server_streams: bool
    bytes_max: int = RECEIVED_BYTES_MAX


def rpc[F: Callable[..., Any]](handler: F) -> F:
    """Mark a unary method of a service."""
    return _marked(handler)


def probe[F: Callable[..., Any]](handler: F) -> F:
    """Mark a method that must reach an overloaded node: a status query, or unsealing."""
    return _marked(handler, counted=False)


def wrapping_rpc[F: Callable[..., Any]](handler: F) -> F:
    """Mark a method that supports response wrapping. Other methods reject a request for wrapping."""
    return _marked(handler, wraps=True)


def streaming_rpc[F: Callable[..., Any]](*, lasts_s: float, counted: bool = True) -> Callable[[F], F]:
    """Mark a streaming method.

    lasts_s: its maximum duration; math.inf for no limit. counted: whether the limit on streams applies; False for a
        method with its own limit.
    """
    return lambda handler: _marked(handler, stream_s=lasts_s, counted=counted)


def _marked[F: Callable[..., Any]](handler: F, **options: Any) -> F:
    setattr(handler, _MARK, Entry(name=handler.__qualname__.replace(".", "/"), **options))
    return handler


def entry_of(handler: Callable[..., Any]) -> Entry:
    """Return the call settings (metrics name and limits) that an RPC decorator attached to a method."""
    entry: Entry = getattr(handler, _MARK)
    return entry


def methods_of(service: Any, servicer: object) -> Mapping[str, Rpc]:
    """Return the methods of a service by HTTP path. service: its descriptor. The servicer must implement and mark each
    method.
    """
    return {f"/{service.full_name}/{method.name}": _method(method, servicer) for method in service.methods}


def _method(method: Any, servicer: object) -> Rpc:
    handle = getattr(servicer, method.name)
    entry = msgspec.structs.replace(entry_of(handle), name=f"{method.containing_service.name}/{method.name}")
    streams: bool = method.client_streaming or method.server_streaming
    assert streams == (entry.stream_s is not None), (
        f"{entry.name}: its decorator does not match the protocol's definition"
    )
    request_type = GetMessageClass(method.input_type)
    return Rpc(
        entry=entry,
        parse=request_type.FromString,
        handle=handle,
        client_streams=method.client_streaming,
        server_streams=method.server_streaming,
        bytes_max=LIST_MESSAGE_BYTES_MAX if _has_list(request_type()) else RECEIVED_BYTES_MAX,
    )


def _has_list(message: Message) -> bool:
    """Return whether a message type has a list or a map, at any depth. No request type is recursive."""
    fields = (getattr(message, field.name) for field in message.DESCRIPTOR.fields)
    return any(
        _has_list(field) if isinstance(field, Message) else not isinstance(field, str | bytes | int | float)
        for field in fields
    )
