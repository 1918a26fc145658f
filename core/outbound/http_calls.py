"""HTTP requests of plugins, with the destination's breaker, a pooled connection and the caller's deadline."""

import contextlib
import hashlib
import ssl
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple
from urllib.parse import urlsplit

from holdfast.common import http
from holdfast.common.proxy import Proxy
from holdfast.core.outbound import attempts
from holdfast.core.outbound.caller import current_caller
from holdfast.core.outbound.destinations import Outcome, url_address
from holdfast.core.outbound.failures import is_malformed_request
from holdfast.core.outbound.pools import PooledConnection, PoolKey
from holdfast.core.outbound.threads import Slot

_PUBLIC_HEADERS = frozenset(("accept", "content-type", "user-agent"))
"""Any other header may hold a credential."""


class Restriction(NamedTuple):
    """For a URL that is a secret, and that someone other than an operator has chosen."""

    label: str
    """Stands for the host and the port in the log."""
    allows: Callable[[str], bool]
    """Selects the numeric addresses that may be contacted."""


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
    restriction: Restriction | None = None,
) -> http.Response:
    """Send a request. Blocks. Raises HttpError, whose `was_sent` tells whether it may have taken effect.

    credentials: identifies the account, if the headers do not.
    is_repeatable: the request has no side effects, so it is sent again if the server has closed a reused connection.
    before_send: runs once there is a connection, and may raise.
    """
    call = _Call(
        method,
        url,
        limits=limits,
        body=body,
        headers=headers,
        tls=tls,
        proxy=proxy,
        credentials=credentials,
        restriction=restriction,
    )
    call.before_send = before_send
    return call.run(is_repeatable=is_repeatable)


async def query(
    slot: Slot,
    url: str,
    *,
    limits: http.Limits,
    body: bytes,
    headers: Mapping[str, str],
    tls: ssl.SSLContext | None = None,
    proxy: Proxy | None = None,
) -> http.Response:
    """Like `request` for a repeatable POST. A small exchange over an idle connection takes no thread."""
    return await _Call("POST", url, limits=limits, body=body, headers=headers, tls=tls, proxy=proxy).run_on_loop(slot)


class _Call:
    """One request of the current caller."""

    def __init__(
        self,
        method: str,
        url: str,
        *,
        limits: http.Limits,
        body: bytes | None,
        headers: Mapping[str, str],
        tls: ssl.SSLContext | None,
        proxy: Proxy | None,
        credentials: str | None = None,
        restriction: Restriction | None = None,
    ) -> None:
        self.before_send: Callable[[], object] = lambda: None
        self._method = method
        self._limits = limits
        self._body = body
        self._headers = headers
        caller = self._caller = current_caller()
        self._pools = None if caller.resources is None else caller.resources.pools
        origin, self._target = _split(url)
        self._key = PoolKey(caller.mount_uuid, origin, tls, proxy, _digest(credentials, headers))
        self._allows = None if restriction is None else restriction.allows
        address = url_address(url) if restriction is None else restriction.label
        self._attempt = attempts.Attempt(address, _classify, min(limits.idle_s, attempts.PATIENCE_S))
        self._attempt.is_host_secret = restriction is not None
        self._start_clock()

    def run(self, *, is_repeatable: bool = True) -> http.Response:
        self._start_clock()  # the wait for a thread is not the server's time
        key = self._key
        with self._attempt:
            idle = None if self._pools is None else self._pools.take_idle(key)
            connection = idle or PooledConnection(key.origin, tls=key.tls, proxy=key.proxy, allows=self._allows)
            try:
                response = None
                if is_repeatable and idle is not None:
                    with _IgnoreLostConnection():
                        response = self._send(connection)
                response = response or self._send(connection)
            except BaseException:
                connection.close()
                raise
        self._release(connection)
        return response

    async def run_on_loop(self, slot: Slot) -> http.Response:
        if self._pools is None or (connection := self._pools.take_idle(self._key)) is None:
            return await slot.run(self.run)
        exchange = connection.prepare(
            self._method, self._target, limits=self._remaining(), body=self._body or b"", headers=self._headers
        )
        if exchange is None:
            self._release(connection)
            return await slot.run(self.run)
        try:
            with self._attempt:
                response = await self._exchange(slot, connection, exchange)
        except BaseException:
            slot.after_thread(connection.close)
            raise
        self._release(connection)
        return response

    async def _exchange(self, slot: Slot, connection: PooledConnection, exchange: http.Exchange) -> http.Response:
        with _IgnoreLostConnection(), self._sending():
            if (response := await exchange.start()) is not None:
                return response
            return await slot.run(exchange.finish)
        return await slot.run(self._send, connection)

    def _start_clock(self) -> None:
        self._expires_s = min(self._caller.expires_s, time.monotonic() + self._limits.total_s)

    def _remaining(self) -> http.Limits:
        return replace(self._limits, total_s=self._expires_s - time.monotonic())

    def _send(self, connection: PooledConnection) -> http.Response:
        if not connection.is_open:
            connection.connect(min(self._limits.connect_s, self._limits.idle_s), self._expires_s - time.monotonic())
        self.before_send()
        with self._sending():
            return connection.request(
                self._method, self._target, limits=self._remaining(), body=self._body, headers=self._headers
            )

    @contextlib.contextmanager
    def _sending(self) -> Iterator[None]:
        self._attempt.patience_s = min(self._limits.idle_s, max(self._limits.total_s, attempts.PATIENCE_S))
        try:
            yield
        except http.HttpError as error:
            error.was_sent = True
            if self._pools is not None and self._caller.remaining_s() > 0:
                self._pools.close_destination(self._key)
            raise

    def _release(self, connection: PooledConnection) -> None:
        if self._pools is None:
            connection.close()
        else:
            self._pools.put(self._key, connection)


class _IgnoreLostConnection:
    def __enter__(self) -> None:
        pass

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> bool:
        return isinstance(error, http.HttpError) and _classify(error) is Outcome.FAILED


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
