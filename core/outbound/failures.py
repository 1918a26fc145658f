"""Selects the type of Unavailable for a failed call, in the same way for every protocol."""

import ssl
from http import HTTPStatus
from http.client import InvalidURL

from holdfast.common import http
from holdfast.core.outbound.attempts import is_caused_by
from holdfast.proto.errors import NotAttempted, Rejected, Unavailable, Unreachable

_TLS_CONNECTION_LOST = (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError)


def is_outage(status: int) -> bool:
    """Return whether an HTTP status says that the server fails or throttles."""
    return status >= 500 or status in (HTTPStatus.REQUEST_TIMEOUT, HTTPStatus.TOO_MANY_REQUESTS)


def status_error(status: int, message: str) -> Unavailable:
    """Return the error for an unexpected HTTP status."""
    return Unreachable(message) if is_outage(status) else Rejected(message)


def transport_error(error: BaseException, message: str) -> Unavailable:
    """Return the error for a failed connection or exchange. A library may have wrapped the original error."""
    if is_caused_by(error, ssl.SSLError) and not is_caused_by(error, _TLS_CONNECTION_LOST):
        return Rejected(message)  # one side does not accept the other's certificate or settings
    if is_caused_by(error, http.ResponseTooLarge):
        return Rejected(message)
    return NotAttempted(message) if is_malformed_request(error) else Unreachable(message)


def is_malformed_request(error: BaseException) -> bool:
    """Return whether an HTTP request could not be encoded, which a client's token can cause."""
    cause = error.__context__
    is_invalid = isinstance(cause, ValueError | InvalidURL) and not isinstance(cause, OSError)
    return isinstance(error, http.HttpError) and is_invalid
