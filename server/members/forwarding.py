"""Forwards requests to the leader and returns its responses.

The envelope is msgpack. Request data is embedded as JSON bytes, because msgpack integers are limited to 64 bits.
"""

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.peer.calls import PeerCalls, serve_member
from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Outcome
from holdfast.common import json_worker
from holdfast.common.json_codec import dumps, is_expensive_value, loads
from holdfast.core import response_codec
from holdfast.core.request import AuditedHeader, Consistency, Operation, Precondition, Request, RequestId, Response
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument, OutcomeUnknown
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.decoding import MALFORMED

Handle = Callable[[Request], Awaitable[Response]]

CORE_REQUEST = "core.request"
CORE_ACTION = "core.action"
"""The peer call that forwards operator requests (`sys/` actions) to the leader."""

CORE_READ = "core.read"
"""The peer call that forwards a read. Its response is empty if the read needs a write."""

CORE_BATCH = "core.batch"
"""The peer call that sends an evaluated batch to the leader."""

ANSWER_MARGIN_S = 0.5
"""Extra time that the caller waits beyond the callee's timeout, so that it receives the callee's result."""


class _ForwardedRequest(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """A request on the wire. Default values are omitted, so that an older node can decode requests that it supports."""

    operation: Operation
    path: str
    data: bytes
    token: str
    id: str
    consistency: Consistency
    remote_address: str
    timeout_s: float
    request_id: RequestId | None = None
    wrap_ttl_s: int = 0
    namespace: str = ""
    needs: str = ""
    vault_api: bool = msgspec.field(default=False, name="lenient")
    ignore_unknown: bool = False
    mfa: tuple[str, ...] = ()
    certificates: tuple[str, ...] = ()
    headers: tuple[AuditedHeader, ...] = ()
    authorize_only: bool = msgspec.field(default=False, name="leave")
    """Selects `Core.authorize`."""
    unique_name: bool = False
    plugin_headers: tuple[tuple[str, str], ...] = ()
    keeps_restrictions: bool = False
    has_final_slash: bool = False
    precondition: Precondition | None = None
    """A leader of release 0.9.0 rejects it as an unknown field, and so never applies the write unchecked."""
    never_waits: bool = False
    is_unattended: bool = False
    has_empty_filter: bool = False
    unverified: bool = False
    """This field and the previous one are ignored. Release 0.9.0 sends them."""

    def __repr__(self) -> str:
        return f"_ForwardedRequest(id={self.id!r})"


_AS_IT_IS = tuple(
    name
    for name in _ForwardedRequest.__struct_fields__
    if name not in ("data", "has_empty_filter", "unverified", "authorize_only")
)
"""The fields of a Request that are copied unchanged into the message that forwards it to the leader."""


def encode_request(request: Request, *, authorize_only: bool = False) -> bytes:
    """Encode a request for forwarding to the leader."""
    fields = {name: getattr(request, name) for name in _AS_IT_IS}
    data = dumps(request.data).encode()
    envelope = _ForwardedRequest(data=data, authorize_only=authorize_only, **fields)
    return msgspec.msgpack.encode(envelope)


def decode_request(payload: bytes, *, forwarded_by: str) -> Request:
    """Decode a forwarded request. `forwarded_by` is the sender's node id, taken from its certificate."""
    return _decode(payload, forwarded_by)[0]


def _decode(payload: bytes, forwarded_by: str) -> tuple[Request, bool]:
    """Return a forwarded request, and whether it is only to be authorized."""
    try:
        envelope = msgspec.msgpack.decode(payload, type=_ForwardedRequest)
        data = dict(loads(envelope.data))
    except (*MALFORMED, ValueError, TypeError):
        raise InvalidArgument("cannot decode a forwarded request; check that all nodes run the same version") from None
    fields = {name: getattr(envelope, name) for name in _AS_IT_IS}
    return Request(data=data, forwarded_by=forwarded_by, **fields), envelope.authorize_only


def decode_response(payload: bytes) -> Response:
    """Decode the response to a forwarded request."""
    try:
        return response_codec.decode(payload)
    except response_codec.UnknownFormat:
        raise OutcomeUnknown("cannot decode a forwarded response; check that all nodes run the same version") from None


def pack_outcome(outcome: Outcome) -> int | bytes | None:
    """Return a batch's revision, the recorded response of a duplicate, or None after a conflict."""
    if isinstance(outcome, Conflicted):
        return None
    return outcome.revision if isinstance(outcome, Applied) else outcome.response


def unpack_outcome(packed: int | bytes | None) -> Outcome:
    """Reverse `pack_outcome`."""
    if packed is None:
        return Conflicted(b"")
    return Applied(packed) if isinstance(packed, int) else Duplicate(packed)


_decode_outcome = msgspec.msgpack.Decoder(int | bytes | None).decode


class PeerForwarder:
    """Forwards the core's requests to the leader over the peer port."""

    def __init__(self, calls: PeerCalls, metrics: Metrics) -> None:
        self._calls = calls
        self._metrics = metrics

    def forward(self, leader_id: str, request: Request) -> Coroutine[Any, Any, Response]:
        """Send a write to the leader. Raises the leader's error, Unavailable or OutcomeUnknown."""
        return self._counted(self._request, leader_id, request)

    async def forward_read(self, leader_id: str, request: Request) -> Response | None:
        """Send a read to the leader. Return None if it needs a write."""
        return await self._counted(self._read, leader_id, request)

    async def forward_action(self, leader_id: str, request: Request) -> Response:
        """Send a node operation to the leader."""
        return await self._counted(partial(self._request, name=CORE_ACTION), leader_id, request)

    async def forward_authorization(self, leader_id: str, request: Request) -> Response:
        """Have the leader verify a request's MFA codes or start its approval."""
        return await self._counted(partial(self._request, authorize_only=True), leader_id, request)

    async def _counted[T](self, send: Callable[[str, Request], Awaitable[T]], leader_id: str, request: Request) -> T:
        outcome = "ERROR"
        try:
            response = await send(leader_id, request)
            outcome = "OK"
            return response
        except HoldfastError as error:
            outcome = error.reason
            raise
        finally:
            self._metrics.forward_done(outcome)

    async def submit(self, leader_id: str, submission: bytes, timeout_s: float) -> Outcome:
        """Send an evaluated batch to the leader. Raises Unavailable if it was not delivered, and OutcomeUnknown."""
        label = "ERROR"
        try:
            outcome = unpack_outcome(_decode_outcome(await self._call(leader_id, CORE_BATCH, submission, timeout_s)))
            label = type(outcome).__name__.upper()
            return outcome
        except HoldfastError as error:
            label = error.reason
            raise
        except MALFORMED:
            raise OutcomeUnknown("cannot decode a batch's outcome; check that all nodes run the same version") from None
        finally:
            self._metrics.submission_done(label)

    async def _request(
        self, leader_id: str, request: Request, name: str = CORE_REQUEST, *, authorize_only: bool = False
    ) -> Response:
        encode = partial(encode_request, authorize_only=authorize_only)
        payload = await json_worker.run_if(is_expensive_value(request.data), encode, request)
        reply = await self._call(leader_id, name, payload, request.timeout_s)
        return await json_worker.parse(reply, decode_response, reply)

    async def _read(self, leader_id: str, request: Request) -> Response | None:
        payload = await json_worker.run_if(is_expensive_value(request.data), encode_request, request)
        reply = await self._call(leader_id, CORE_READ, payload, request.timeout_s)
        return await json_worker.parse(reply, decode_response, reply) if reply else None

    async def _call(self, leader_id: str, name: str, payload: bytes, timeout_s: float) -> bytes:
        return await call_member(self._calls, leader_id, name, payload, timeout_s=timeout_s)


async def call_member(calls: PeerCalls, node_id: str, name: str, payload: bytes, *, timeout_s: float) -> bytes:
    """Call a member that enforces `timeout_s` itself, and re-raise its errors.

    A remote Fatal stops only that member, so it becomes OutcomeUnknown here. So does an internal error (a plain
    HoldfastError), which may have occurred after the call took effect.
    """
    try:
        return await calls.call(node_id, name, payload, timeout_s=timeout_s + ANSWER_MARGIN_S)
    except Fatal as error:
        raise OutcomeUnknown(f"{node_id} stopped with a fatal error during the call; retry") from error
    except HoldfastError as error:
        if type(error) is HoldfastError:
            raise OutcomeUnknown(f"{node_id} failed during the call; see its log") from error
        raise


def serve_submissions(
    calls: PeerCalls, receive: Callable[[str, bytes], Awaitable[Outcome]], on_fatal: Callable[[Fatal], None]
) -> None:
    """Register the handler for the batches that followers send to this node."""

    async def outcome(caller: str, payload: bytes) -> bytes:
        return msgspec.msgpack.encode(pack_outcome(await receive(caller, payload)))

    serve_member(calls, CORE_BATCH, outcome, on_fatal)


def serve_reads(
    calls: PeerCalls, read: Callable[[Request], Awaitable[Response | None]], on_fatal: Callable[[Fatal], None]
) -> None:
    """Register the handler for the reads that followers forward to this node."""

    async def respond(caller: str, payload: bytes) -> bytes:
        request, _ = await json_worker.parse(payload, _decode, payload, caller)
        response = await read(request)
        return b"" if response is None else await response_codec.encode_async(response)

    serve_member(calls, CORE_READ, respond, on_fatal)


def serve_forwarded(calls: PeerCalls, handle: Handle, authorize: Handle, on_fatal: Callable[[Fatal], None]) -> None:
    """Register the handlers for requests that other members forward to this node."""

    async def response(caller: str, payload: bytes) -> bytes:
        request, authorize_only = await json_worker.parse(payload, _decode, payload, caller)
        return await response_codec.encode_async(await (authorize if authorize_only else handle)(request))

    for name in (CORE_REQUEST, CORE_ACTION):
        serve_member(calls, name, response, on_fatal)
