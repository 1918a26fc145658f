"""HTTP requests of plugins, with the destination's breaker, a pooled connection and the caller's deadline."""

from __future__ import annotations

import hashlib
import ssl
import time
from collections.abc import Callable, Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from holdfast.common import http
from holdfast.common.proxy import Proxy
from holdfast.core.outbound import attempts
from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.destinations import Outcome, url_address
from holdfast.core.outbound.failures import is_malformed_request
from holdfast.core.outbound.pools import PooledConnection, PoolKey

_PUBLIC_HEADERS = frozenset(("accept", "content-type", "user-agent"))
"""Any other header may hold a credential."""


def request(
    method: str,
    url: str,
    *,
    limits: http.Limits,
    body: bytes | None = None,
    headers: Mapping[str, str],
    tls: ssl.SSLContext | None = None,
    proxy: Proxy | None = None,
    credentials: str | None = None,
    is_repeatable: bool = False,
    before_send: Callable[[], object] = lambda: None,
) -> http.Response:
    """Send a request. Blocks. Raises HttpError, whose `was_sent` tells whether it may have taken effect.

    credentials: identifies the account, if the headers do not.
    is_repeatable: the request has no side effects, so it is sent again if the server has closed a reused connection.
    before_send: runs once there is a connection, and may raise.
    """
    caller = current_caller()
    pools = None if caller.resources is None else caller.resources.pools
    origin, target = _split(url)
    key = PoolKey(caller.mount_uuid, origin, tls, proxy, _digest(credentials, headers))
    expires_s = min(caller.expires_s, time.monotonic() + limits.total_s)

    def send() -> http.Response:
        if not connection.is_open:
            connection.connect(min(limits.connect_s, limits.idle_s), expires_s - time.monotonic())
        before_send()
        attempt.patience_s = min(limits.idle_s, max(limits.total_s, attempts.PATIENCE_S))
        remaining = replace(limits, total_s=expires_s - time.monotonic())
        try:
            return connection.request(method, target, limits=remaining, body=body, headers=headers)
        except http.HttpError as error:
            error.was_sent = True
            if pools is not None and caller.remaining_s() > 0:
                pools.close_destination(key)
            raise

    with attempts.Attempt(url_address(url), _classify, min(limits.idle_s, attempts.PATIENCE_S)) as attempt:
        connection = PooledConnection(origin, tls=tls, proxy=proxy) if pools is None else pools.take(key)
        try:
            response = _repeat_if_closed(send) if is_repeatable and connection.is_open else send()
        except BaseException:
            connection.close()
            raise
    if pools is None:
        connection.close()
    else:
        pools.put(key, connection)
    return response


def _repeat_if_closed(send: Callable[[], http.Response]) -> http.Response:
    try:
        return send()
    except http.HttpError as error:
        if _classify(error) is not Outcome.FAILED:
            raise
    return send()


def _split(url: str) -> tuple[str, str]:
    """Return a URL's origin, and its path with the query."""
    try:
        parts = urlsplit(url)
    except ValueError as error:
        raise http.translate(error) from None
    query = f"?{parts.query}" if parts.query else ""
    return f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}", (parts.path or "/") + query


def _digest(credentials: str | None, headers: Mapping[str, str]) -> bytes:
    private = [item for item in headers.items() if item[0].lower() not in _PUBLIC_HEADERS]
    return hashlib.sha256(ascii(private if credentials is None else credentials).encode()).digest()


def _classify(error: Exception) -> Outcome:
    if isinstance(error, http.ResponseTooLarge):
        return Outcome.RESPONDED
    if isinstance(error, http.TimedOut):
        return Outcome.TIMED_OUT
    is_transport = isinstance(error, http.HttpError) and not is_malformed_request(error)
    return Outcome.FAILED if is_transport else Outcome.ABANDONED
