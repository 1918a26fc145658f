"""Serves the ordinary reads of one event loop iteration in one task, without the ASGI application.

The HTTP server offers each complete request. One that is not taken here, or that the core then leaves unserved, goes to
the application with the rest of its timeout. See core/reads/DESIGN.md.
"""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial

import msgspec

from holdfast.core.http_settings import HttpSettings
from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.reads.batch_queue import BatchQueue
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import Receive, Reply, Scope, Send
from holdfast.gateways.common.accounts import CallAccount
from holdfast.gateways.common.call import select_audited_headers, timeout_of
from holdfast.gateways.common.interceptor import Interceptor, ReadBatch
from holdfast.gateways.common.read_format import ReadFormat
from holdfast.gateways.grpc.reads import GET_PATH, GRPC_READ
from holdfast.gateways.http.exchange import Exchange
from holdfast.gateways.listener_rules import TIMEOUT_KEY, ReadRules
from holdfast.gateways.vault.reads import VAULT_READ
from holdfast.gateways.vault.requests import PREFIX
from holdfast.proto.errors import HoldfastError, Overloaded

IN_FLIGHT_MAX = 512
"""Further reads take the general path, where tenants have fair shares. So a flood here cannot exclude anybody."""


_SYSTEM_PREFIX = f"{PREFIX}sys/"


class _Read(msgspec.Struct):
    exchange: Exchange
    body: bytes
    format: ReadFormat
    rules: ReadRules
    timeout_s: float | None = None
    """Known once the request is parsed."""


class BatchedReads:
    """The reads of all listeners of a process. on_batch: called before each batch."""

    def __init__(
        self,
        read_batch: ReadBatch,
        inspector: Inspector,
        interceptor: Interceptor,
        on_batch: Callable[[], None] = lambda: None,
    ) -> None:
        self._read_batch = read_batch
        self._inspector = inspector
        self._interceptor = interceptor
        self._on_batch = on_batch
        self._queue = BatchQueue(self._serve)
        self._in_flight = 0

    def offer(self, rules: ReadRules, exchange: Exchange, body: bytes) -> bool:
        """Queue a request that may be an ordinary read. Return whether it was taken."""
        method = exchange.scope["method"]
        path = exchange.scope["path"]
        if method == "GET" and path.startswith(PREFIX) and "/data/" in path and not path.startswith(_SYSTEM_PREFIX):
            read_format = VAULT_READ
        elif method == "POST" and path == GET_PATH:
            read_format = GRPC_READ
        else:
            return False
        if self._in_flight >= IN_FLIGHT_MAX or len(body) > rules.body_bytes_max:
            return False
        self._in_flight += 1
        self._queue.put(_Read(exchange, body, read_format, rules))
        return True

    async def _serve(self, reads: Sequence[_Read]) -> None:
        """Respond to each read, or pass it to the application."""
        unanswered = dict(enumerate(reads))
        clock = asyncio.get_running_loop().time
        started_s = clock()

        def decline(indexes: Iterable[int]) -> None:
            for index in sorted(indexes):
                read = unanswered.pop(index)
                if read.timeout_s is not None:
                    read.exchange.scope[TIMEOUT_KEY] = timeout_of(started_s + read.timeout_s - clock())
                read.exchange.start()

        try:
            self._on_batch()
            settings = await self._inspector.get_http_settings()
            calls = {
                index: (read.format.entry, request)
                for index, read in unanswered.items()
                if (request := self._parse(read, settings)) is not None
            }
            decline(unanswered.keys() - calls.keys())
            outcomes = await self._interceptor.serve_batch(calls, self._read_batch, decline) if calls else {}
            for index, outcome in outcomes.items():
                read = reads[index]
                _, request = calls[index]
                if isinstance(outcome, Response):
                    reply = read.format.encode(request, outcome)
                else:
                    reply = read.format.encode_error(request, outcome)
                if read.rules.add_headers is not None:
                    reply.headers = read.rules.add_headers(reply.status, reply.headers)
                if not unanswered.pop(index).exchange.respond_now(reply):
                    read.exchange.start(partial(self._send_slowly, read, request, reply))
        finally:
            self._in_flight -= len(reads)
            decline(unanswered)

    async def _send_slowly(
        self, read: _Read, request: Request, reply: Reply, scope: Scope, _receive: Receive, send: Send
    ) -> None:
        """Send a response that must wait for its client, and count its bytes meanwhile."""
        with CallAccount(self._interceptor.budget, scope) as account:
            account.request = request
            try:
                await account.hold_response(len(reply.body))
            except Overloaded as error:
                reply.body = b""  # the task's arguments refer to it
                reply = read.format.encode_error(request, error)
                if read.rules.add_headers is not None:
                    reply.headers = read.rules.add_headers(reply.status, reply.headers)
            for event in reply.to_events():
                await send(event)

    def _parse(self, read: _Read, settings: HttpSettings) -> Request | None:
        scope = read.exchange.scope
        rules = read.rules
        if read.exchange.aborted or (settings.allowed_origins and b"origin" in dict(scope["headers"])):
            return None
        try:
            if rules.forwarded_for is not None:
                scope = {**scope, "client": rules.forwarded_for.resolve(scope["client"], scope["headers"])}
            request = read.format.parse(scope, read.body, self._interceptor.id_bytes(16).hex())
        except HoldfastError:
            return None
        if request is None:
            return None
        if settings.audited_headers:
            headers = select_audited_headers(scope["headers"], settings.audited_headers)
            request = msgspec.structs.replace(request, headers=headers)
        if request.timeout_s > rules.timeout_s:
            request = msgspec.structs.replace(request, timeout_s=rules.timeout_s)
        read.timeout_s = request.timeout_s
        return request
