"""Serves the ordinary reads of one event loop iteration in one task, without the ASGI application.

The HTTP server offers each complete request. One that is not taken here, or that the core then leaves unserved, goes to
the application as if it had just arrived. See core/reads/DESIGN.md.
"""

from __future__ import annotations

import asyncio
import contextvars
from collections.abc import Callable, Mapping, Sequence
from typing import Protocol

import msgspec

from holdfast.core.pipeline.inspector import Inspector
from holdfast.core.reads.batch import READS_MAX
from holdfast.core.request import Consistency, Request, Response
from holdfast.gateways.common.call import VAULT_MODE, select_audited_headers
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.common.read_format import ReadFormat
from holdfast.gateways.grpc.reads import GET_PATH, GRPC_READ
from holdfast.gateways.http.exchange import Exchange
from holdfast.gateways.listener_rules import ReadRules
from holdfast.gateways.vault.reads import VAULT_READ
from holdfast.gateways.vault.requests import PREFIX
from holdfast.proto.errors import HoldfastError

IN_FLIGHT_MAX = 512
"""Further reads take the general path, where tenants have fair shares. So a flood here cannot exclude anybody."""


class BatchingCore(Protocol):
    """The part of `Core` that serves batches."""

    inspector: Inspector

    def is_batchable(self, request: Request) -> bool:
        """Return whether `read_batch` is likely to serve a request."""

    async def read_batch(self, requests: Sequence[Request]) -> Mapping[int, Response | HoldfastError]:
        """Return the outcomes of the reads that were served, by index."""


class _Read(msgspec.Struct):
    exchange: Exchange
    request: Request
    format: ReadFormat
    rules: ReadRules


class BatchedReads:
    """The reads of all listeners of a process. on_batch: called before each batch."""

    def __init__(
        self, core: BatchingCore, interceptor: Interceptor, on_batch: Callable[[], None] = lambda: None
    ) -> None:
        self._core = core
        self._interceptor = interceptor
        self._on_batch = on_batch
        self._waiting: dict[Consistency, list[_Read]] = {level: [] for level in Consistency}
        """Stale reads have their own batches, because they need no leader."""
        self._in_flight = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.get_running_loop()
        self._context = contextvars.copy_context()
        """A pipelined request is offered by the task of the previous one, and must not inherit its variables."""

    def offer(self, rules: ReadRules, exchange: Exchange, body: bytes) -> bool:
        """Queue a request if it is an ordinary read with a known token. Return whether it was taken."""
        scope = exchange.scope
        if scope["method"] == "GET" and scope["path"].startswith(PREFIX):
            read_format = VAULT_READ
        elif scope["method"] == "POST" and scope["path"] == GET_PATH:
            read_format = GRPC_READ
        else:
            return False
        if self._in_flight >= IN_FLIGHT_MAX or len(body) > rules.body_bytes_max:
            return False
        request = self._context.run(self._parse, read_format, rules, exchange, body)
        if request is None or not self._core.is_batchable(request):
            return False
        self._in_flight += 1
        waiting = self._waiting[request.consistency]
        if not waiting:
            self._schedule(waiting)
        waiting.append(_Read(exchange, request, read_format, rules))
        return True

    def _parse(self, read_format: ReadFormat, rules: ReadRules, exchange: Exchange, body: bytes) -> Request | None:
        scope = exchange.scope
        settings = self._core.inspector.cached_http_settings()
        if settings is None or (settings.allowed_origins and b"origin" in dict(scope["headers"])):
            return None
        try:
            if rules.forwarded_for is not None:
                scope = {**scope, "client": rules.forwarded_for.resolve(scope["client"], scope["headers"])}
            request = read_format.parse(scope, body, self._interceptor.id_bytes(16).hex())
        except HoldfastError:
            return None
        if request is None:
            return None
        if settings.audited_headers:
            headers = select_audited_headers(scope["headers"], settings.audited_headers)
            request = msgspec.structs.replace(request, headers=headers)
        if request.timeout_s > rules.timeout_s:
            request = msgspec.structs.replace(request, timeout_s=rules.timeout_s)
        return request

    def _schedule(self, waiting: list[_Read]) -> None:
        task = self._loop.create_task(self._serve(waiting), context=self._context.copy())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _serve(self, waiting: list[_Read]) -> None:
        reads = waiting[:READS_MAX]
        del waiting[:READS_MAX]
        if waiting:
            self._schedule(waiting)  # in the next iteration, so that other work runs between batches
        self._on_batch()
        try:
            await self._respond([read for read in reads if not read.exchange.aborted])
        finally:
            self._in_flight -= len(reads)
            for read in reads:
                if not read.exchange.has_reply:
                    read.exchange.start()

    async def _respond(self, reads: Sequence[_Read]) -> None:
        if not reads:
            return
        calls = [(read.format.entry, read.request) for read in reads]
        outcomes = await self._interceptor.serve_batch(calls, self._core.read_batch)
        for index, outcome in outcomes.items():
            read = reads[index]
            if isinstance(outcome, Response):
                reply = read.format.encode(read.request, outcome)
            else:
                VAULT_MODE.set(await self._core.inspector.is_vault_mode())
                reply = read.format.encode_error(read.request, outcome)
            if read.rules.add_headers is not None:
                reply.headers = read.rules.add_headers(reply.status, reply.headers)
            read.exchange.respond(reply)
