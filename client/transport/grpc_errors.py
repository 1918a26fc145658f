"""Translates a gRPC status into an error of `holdfast.proto.errors`. No other module inspects gRPC statuses.

A node's own errors arrive as google.rpc details and are used unchanged. A status without details comes from gRPC itself
(connection refused, handshake failure, deadline exceeded), and is classified by its code and text. To be safe, an
unrecognized status counts as an attempt that may have been applied.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Protocol

import grpc
from google.protobuf.message import DecodeError
from google.rpc import error_details_pb2, status_pb2  # type: ignore[import-untyped]

from holdfast.client.local_errors import LocalError, TlsFailed
from holdfast.client.transport.proxies import Route
from holdfast.proto import errors
from holdfast.proto.errors import HoldfastError

__all__ = ["Failure", "LocalError", "RpcFailure", "TlsFailed", "translate"]

DETAILS_KEY = "grpc-status-details-bin"

HTTP_STATUS_KEY = "holdfast-http-status"
"""The trailer in which `web_channel.py` reports the status of a response that is not gRPC-Web."""

PORT_SELECTED_KEY = "holdfast-port-selected"
"""The trailer with which `web_channel.py` ends an attempt that only selected the port."""


@dataclass(frozen=True)
class Failure:
    """One failed attempt.

    error: the error to raise if this was the last attempt.
    may_have_applied: True unless the node certainly did nothing.
    timed_out: the attempt's own deadline passed, so a longer one may help.
    """

    error: HoldfastError
    may_have_applied: bool
    timed_out: bool = False


class RpcFailure(Protocol):
    """The interface that blocking and asyncio gRPC errors share."""

    def code(self) -> grpc.StatusCode: ...

    def details(self) -> str | None: ...

    def trailing_metadata(self) -> Iterable[tuple[str, str | bytes]] | None: ...


_BY_CODE: dict[grpc.StatusCode, type[HoldfastError]] = {
    grpc.StatusCode.INVALID_ARGUMENT: errors.InvalidArgument,
    grpc.StatusCode.OUT_OF_RANGE: errors.InvalidArgument,
    grpc.StatusCode.UNAUTHENTICATED: errors.Unauthenticated,
    grpc.StatusCode.PERMISSION_DENIED: errors.PermissionDenied,
    grpc.StatusCode.NOT_FOUND: errors.NotFound,
    grpc.StatusCode.ALREADY_EXISTS: errors.AlreadyExists,
    grpc.StatusCode.ABORTED: errors.Conflict,
    grpc.StatusCode.FAILED_PRECONDITION: errors.FailedPrecondition,
    grpc.StatusCode.UNIMPLEMENTED: errors.Unimplemented,
    grpc.StatusCode.UNAVAILABLE: errors.Unavailable,
    grpc.StatusCode.RESOURCE_EXHAUSTED: errors.Overloaded,
}
"""The error class for each unambiguous status code. The others (UNKNOWN, INTERNAL, CANCELLED, DATA_LOSS) count as
interrupted calls.
"""

_NOT_CONNECTED = ("failed to connect", "handshake")
"""Phrases with which gRPC reports that no connection was established, so the call was never sent."""


_NOT_GRPC = (
    "http2 header with status",
    "http/1.x server",
    "http1.x server",
    "selected alpn",
    "no_application_protocol",
)
"""Phrases with which gRPC reports an HTTP server or proxy that does not pass gRPC on."""


_REJECTS_GRPC = ("header with status: 505", "header with status: 464")
"""How a node, and AWS's load balancer, reject a call that would reach the node over HTTP/1, without executing it."""


def needs_http1(failure: RpcFailure) -> bool:
    """Return whether a call had no effect because a proxy does not pass gRPC on."""
    words = (failure.details() or "").lower()
    not_sent = any(phrase in words for phrase in (*_NOT_CONNECTED, *_REJECTS_GRPC))
    return not_sent and any(phrase in words for phrase in _NOT_GRPC) and _from_details(failure) is None


def has_selected_port(failure: RpcFailure) -> bool:
    """Return whether a call was not sent, because its attempt selected the port."""
    return any(key == PORT_SELECTED_KEY for key, _ in failure.trailing_metadata() or ())


def translate_with_route(failure: RpcFailure, address: str, route: Route) -> Failure:
    """Like `translate`, and name the proxy in a failure that it may have caused."""
    translated = translate(failure, address)
    error = translated.error
    if route.server is None or not isinstance(error, errors.Unavailable) or _from_details(failure) is not None:
        return translated
    message = error.message
    is_unreached = failure.code() is grpc.StatusCode.UNAVAILABLE and not translated.may_have_applied
    if is_unreached and not isinstance(error, TlsFailed):
        cause = (failure.details() or "").rpartition("last error: ")[2]
        message = f"{address} could not be reached through a proxy ({cause}). Check the proxy, or connect without it."
    return replace(translated, error=type(error)(f"{message} {route.describe()}", details=error.details))


def translate(failure: RpcFailure, address: str) -> Failure:
    """Classify the gRPC error of a call to `address`."""
    detailed = _from_details(failure)
    if detailed is not None:
        return detailed
    for key, value in failure.trailing_metadata() or ():
        if key == HTTP_STATUS_KEY:
            return _from_http_status(int(value), address)
    code, text = failure.code(), " ".join((failure.details() or "").split())
    if code is grpc.StatusCode.DEADLINE_EXCEEDED:
        error = errors.Unavailable(
            f"{address} did not respond in time. The node may be down, paused or unable to reach its peers;"
            " see `holdfast status`, or allow more time with -timeout.",
            details={"address": address},
        )
        return Failure(error, may_have_applied=True, timed_out=True)
    if any(phrase in text.lower() for phrase in _NOT_GRPC):
        error = errors.Unavailable(
            f"{address} did not respond with gRPC ({text}). A load balancer must use HTTP/2 both to clients and to"
            " nodes, or pass TCP through. Otherwise connect to a node directly, or use the HTTP API. Also check"
            " that the address has the right scheme, https:// or http://.",
            details={"address": address},
        )
        return Failure(error, may_have_applied=not any(phrase in text.lower() for phrase in _NOT_CONNECTED))
    if code is grpc.StatusCode.UNAVAILABLE:
        return _no_connection(text, address)
    if code is grpc.StatusCode.RESOURCE_EXHAUSTED and "larger than max" in text:
        return Failure(
            errors.InvalidArgument(f"the request or its response is too large for {address}."), may_have_applied=False
        )
    cls = _BY_CODE.get(code)
    if cls is not None:
        return Failure(cls(f"{address} returned {code.name}: {text}"), may_have_applied=False)
    error = errors.Unavailable(
        f"the call to {address} was interrupted ({code.name}: {text}).", details={"address": address}
    )
    return Failure(error, may_have_applied=True)


def _from_http_status(status: int, address: str) -> Failure:
    """Classify the response of a proxy, or of a server that is not a node, to a gRPC-Web call."""
    if status == 413:
        message = f"the proxy at {address} rejects a request of this size: raise its limit, or connect to a node."
        return Failure(errors.InvalidArgument(message), may_have_applied=False)
    if status in (502, 503, 504):
        advice = "The proxy cannot reach a node, or the node did not respond in time."
    else:
        advice = "Check that it leads to a Holdfast node for every path, and has the right scheme, https:// or http://."
    error = errors.Unavailable(f"{address} responded with HTTP status {status}. {advice}", details={"address": address})
    return Failure(error, may_have_applied=not (300 <= status < 500 or status == 505))


def _from_details(failure: RpcFailure) -> Failure | None:
    """Return the error that a node sent as google.rpc details, or None if there are no such details."""
    status = status_pb2.Status()
    for key, value in failure.trailing_metadata() or ():
        if key == DETAILS_KEY and isinstance(value, bytes):
            try:
                status.ParseFromString(value)
            except DecodeError:
                return None
    info: error_details_pb2.ErrorInfo | None = None
    retry_after_ms: int | None = None
    field = ""
    for detail in status.details:
        if detail.Is(error_details_pb2.ErrorInfo.DESCRIPTOR):
            info = error_details_pb2.ErrorInfo()
            detail.Unpack(info)
        elif detail.Is(error_details_pb2.RetryInfo.DESCRIPTOR):
            retry = error_details_pb2.RetryInfo()
            detail.Unpack(retry)
            retry_after_ms = max(0, retry.retry_delay.ToMilliseconds())
        elif detail.Is(error_details_pb2.BadRequest.DESCRIPTOR):
            bad = error_details_pb2.BadRequest()
            detail.Unpack(bad)
            field = next((violation.field for violation in bad.field_violations), "")
    if info is None or info.domain != errors.DOMAIN:
        return None
    error = errors.from_wire(
        info.reason,
        status.message or failure.details() or info.reason,
        field=field,
        retry_after_ms=retry_after_ms,
        details=dict(info.metadata),
    )
    may_have_applied = isinstance(error, errors.OutcomeUnknown | errors.Fatal) or type(error) is HoldfastError
    return Failure(error, may_have_applied=may_have_applied)


def _no_connection(text: str, address: str) -> Failure:
    """Classify gRPC's own UNAVAILABLE status: no connection, a TLS failure, or a connection lost during the call."""
    words = text.lower()
    details = {"address": address}
    where = "Is the address right (-address, HOLDFAST_ADDR), and is the node running?"
    if "certificate has expired" in words:
        return Failure(expired(address), may_have_applied=False)
    if "certificate is not yet valid" in words:
        return _tls(
            f"the certificate of {address} is not valid yet. Compare this machine's clock with the node's.", address
        )
    if "certificate_verify_failed" in words or "certificate verify failed" in words:
        return _tls(
            f"{address} presented a certificate that the configured CA did not sign or that is no longer"
            " valid. Specify the cluster's CA with -ca-cert or HOLDFAST_CACERT.",
            address,
        )
    if "hostname verification" in words or "peer name" in words:
        return _tls(
            f"the certificate of {address} is for another name. Use a host name from the certificate, or set"
            " the expected name with -tls-server-name or HOLDFAST_TLS_SERVER_NAME.",
            address,
        )
    if "wrong_version_number" in words or "http_request" in words:
        return _tls(f"{address} does not speak TLS, so it is not a Holdfast API port. {where}", address)
    if "ssl" in words or "tsi_" in words or "certificate" in words:
        return _tls(
            f"the TLS handshake with {address} failed. Check the CA (-ca-cert), the client certificate and key "
            "(-client-cert, -client-key), and that the address is the API port of a node.",
            address,
        )
    if "refused" in words:
        error = errors.Unavailable(f"nothing listens at {address} (connection refused). {where}", details=details)
        return Failure(error, may_have_applied=False)
    if "resolv" in words or "lookup" in words or "resolution" in words:
        host = address.rpartition(":")[0]
        error = errors.Unavailable(f"the host name {host} could not be resolved. {where}", details=details)
        return Failure(error, may_have_applied=False)
    if any(phrase in words for phrase in _NOT_CONNECTED):
        error = errors.Unavailable(
            f"{address} could not be reached, or did not complete the TLS handshake. {where} Port 8201 is for"
            " nodes; clients use 8200. A load balancer has no node to use while all are sealed: run `holdfast status`"
            " with a node's own -address.",
            details=details,
        )
        return Failure(error, may_have_applied=False)
    error = errors.Unavailable(f"the connection to {address} was lost during the call.", details=details)
    return Failure(error, may_have_applied=True)


def expired(address: str) -> TlsFailed:
    """Return the error for a node whose certificate has expired."""
    message = (
        f"the certificate of {address} has expired, or this machine's clock is wrong. "
        "Renew it (`holdfastd certs renew`) and send the node SIGHUP; it need not be restarted."
    )
    return TlsFailed(message, details={"address": address})


def _tls(message: str, address: str) -> Failure:
    return Failure(TlsFailed(message, details={"address": address}), may_have_applied=False)
