"""gRPC over ASGI: finds the method, reads its message, runs the call in the interceptor, and sends the result."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import aclosing
from typing import Any
from urllib.parse import quote

from google.protobuf import any_pb2
from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import DecodeError, Message
from google.rpc import code_pb2, error_details_pb2, status_pb2  # type: ignore[import-untyped]

from holdfast.common.unpadded_base64 import STANDARD, encode_unpadded
from holdfast.gateways.asgi import Event, Receive, Scope, Send
from holdfast.gateways.common.accounts import UNCOUNTED_BODY_BYTES, CallAccount
from holdfast.gateways.common.call import Call
from holdfast.gateways.common.interceptor import Interceptor, with_stall_timeout
from holdfast.gateways.grpc.frames import PREFIX_BYTES, Encoded, Frames, check_size, frame, is_one_plain_message
from holdfast.gateways.grpc.metadata import call_of
from holdfast.gateways.grpc.rpc import Rpc
from holdfast.gateways.http.exchange import send_error
from holdfast.proto.errors import DOMAIN, HoldfastError, InvalidArgument, Unimplemented

# Translates Holdfast's errors to gRPC statuses with google.rpc details, as HTTP/2 headers.

MESSAGE_CHARS_MAX = 2000
"""Longer error messages are truncated, because clients limit the size of HTTP/2 headers."""

_PLAIN = "".join(chr(code) for code in range(0x20, 0x7F) if chr(code) != "%")

Headers = list[tuple[bytes, bytes]]


def status_of(error: HoldfastError) -> status_pb2.Status:
    """Return the status for an error: code, message, ErrorInfo, and RetryInfo and BadRequest where they apply."""
    message = error.message[:MESSAGE_CHARS_MAX]
    details: list[Message] = [
        error_details_pb2.ErrorInfo(reason=error.reason, domain=DOMAIN, metadata=error.details),
    ]
    if error.retry_after_ms is not None:
        delay = Duration()
        delay.FromMilliseconds(error.retry_after_ms)
        details.append(error_details_pb2.RetryInfo(retry_delay=delay))
    if error.field:
        violation = error_details_pb2.BadRequest.FieldViolation(field=error.field, description=message)
        details.append(error_details_pb2.BadRequest(field_violations=[violation]))
    code: int = code_pb2.Code.Value(error.grpc_code)
    return status_pb2.Status(code=code, message=message, details=[_packed(d) for d in details])


def status_headers(error: HoldfastError) -> Headers:
    """Return the headers that end a call with an error."""
    status = status_of(error)
    return [
        (b"grpc-status", str(status.code).encode()),
        (b"grpc-message", quote(status.message, safe=_PLAIN).encode("ascii")),
        (b"grpc-status-details-bin", encode_unpadded(status.SerializeToString(), STANDARD).encode()),
    ]


def _packed(detail: Message) -> any_pb2.Any:
    packed = any_pb2.Any()
    packed.Pack(detail)
    return packed


CONTENT_TYPE = (b"content-type", b"application/grpc")
STATUS_OK = (b"grpc-status", b"0")
_OK: Event = {"type": "http.response.trailers", "headers": [STATUS_OK]}
_START: Event = {"type": "http.response.start", "status": 200, "headers": [CONTENT_TYPE], "trailers": True}
_START_AND_DISCARD: Event = {**_START, "discard_body": True}  # nothing reads what a client sends during a watch


class GrpcGateway:
    """The ASGI application for gRPC. methods: by path, such as /holdfast.v1.KvService/Get."""

    def __init__(self, interceptor: Interceptor, methods: Mapping[str, Rpc]) -> None:
        self._interceptor = interceptor
        self._methods = methods

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Serve one call."""
        if scope.get("http_version", "2") != "2":  # the call would take effect, but its status could not be sent
            await send_error(send, 505, "gRPC requires HTTP/2: configure the load balancer to use it to the nodes")
            return
        rpc = self._methods.get(scope["path"])
        with CallAccount(self._interceptor.budget, scope) as account:
            try:
                if rpc is None:
                    await Frames(receive, "").begun()
                    raise Unimplemented(
                        "this node does not implement the method; the client may be newer than the node"
                    )
                if rpc.entry.stream_s is not None:
                    await self._stream(rpc, scope, receive, send, account)
                    return
                message = await self._message(rpc, scope, receive, account)
                reply = await self._interceptor.serve(rpc.entry, call_of, scope, rpc.handle, message)
                body = frame(*reply.parts) if type(reply) is Encoded else frame(reply.SerializeToString())
                del reply  # free its memory while the client reads the body
                await account.hold_response(len(body))
            except HoldfastError as error:
                await send(
                    {"type": "http.response.start", "status": 200, "headers": [CONTENT_TYPE, *status_headers(error)]}
                )
                await send({"type": "http.response.body", "body": b""})
                return
            await send(_START)
            await send({"type": "http.response.body", "body": body})
            await send(_OK)

    async def _stream(self, rpc: Rpc, scope: Scope, receive: Receive, send: Send, account: CallAccount) -> None:
        """Serve a streaming call. An error before the first response is raised; a later one goes in the trailers."""
        started = False
        frames = Frames(receive, _encoding(scope)) if rpc.client_streams else None
        message: Any = (
            await self._message(rpc, scope, receive, account) if frames is None else _parse_messages(rpc, frames)
        )

        async def put(reply: Message) -> None:
            nonlocal started
            body: Event = {"type": "http.response.body", "body": frame(reply.SerializeToString()), "more_body": True}
            try:
                if not started:
                    started = True
                    await send(_START if rpc.client_streams else _START_AND_DISCARD)
                await with_stall_timeout(send(body))
            except OSError:  # the client disconnected, and this call is about to be cancelled
                raise asyncio.CancelledError from None

        async def handle(message: Any, call: Call) -> None:
            if not rpc.server_streams:
                await put(await rpc.handle(message, call))
                return
            async with aclosing(rpc.handle(message, call)) as replies:
                async for reply in replies:
                    await put(reply)

        try:
            await self._interceptor.serve(rpc.entry, call_of, scope, handle, message)
        except HoldfastError as error:
            if not started:
                if frames is not None:
                    await frames.begun()
                raise
            end: Event = {"type": "http.response.trailers", "headers": status_headers(error)}
        else:
            end = _OK
            if not started:
                await send(_START)
        await send({"type": "http.response.body", "body": b""})
        await send(end)

    async def _message(self, rpc: Rpc, scope: Scope, receive: Receive, account: CallAccount) -> Message:
        """Receive and parse the single message of a call. It nearly always arrives in one event."""
        event = await receive()
        body: bytes = event.get("body", b"")
        if is_one_plain_message(body):
            body = body[PREFIX_BYTES:]
        else:
            async with account.receiving(event, receive) as counted:
                body = await Frames(counted, _encoding(scope)).one()
        if len(body) > UNCOUNTED_BODY_BYTES:
            await account.hold_body(body)
        return _parse(rpc, body)


def _parse(rpc: Rpc, data: bytes) -> Message:
    check_size(len(data), rpc.bytes_max)
    try:
        return rpc.parse(data)
    except DecodeError:
        raise InvalidArgument(
            "the message cannot be decoded for this method; the client may be newer than the node"
        ) from None


async def _parse_messages(rpc: Rpc, frames: Frames) -> AsyncIterator[Message]:
    messages = aiter(frames)
    while (data := await with_stall_timeout(anext(messages, None))) is not None:
        yield _parse(rpc, data)
        await asyncio.sleep(0)  # one chunk of the body can hold 400,000 messages


def _encoding(scope: Scope) -> str:
    return next((value.decode("latin-1") for name, value in scope["headers"] if name == b"grpc-encoding"), "identity")
