"""A core behind two real listeners, of which only one has the batched read path, and clients that compare them."""

import asyncio
import contextlib
import dataclasses
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import h2.config
import h2.connection
import h2.events
from support.node.core_node import CoreNode

from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.gateways.batched_reads import BatchedReads
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.grpc.frames import frame
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.kv_service import KvService
from holdfast.gateways.grpc.reads import GET_PATH
from holdfast.gateways.grpc.rpc import methods_of
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.gateways.listener import Gateways, Listener
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.v1 import kv_pb2
from holdfast.storage.cache import RecordCache

PROTOCOLS = "http/1.1", "h2", "grpc"


class Result(NamedTuple):
    """All that a read shows to its client, the audit log and the metrics."""

    headers: list[tuple[bytes, bytes]]
    body: bytes
    audit: list[bytes]
    metrics: list[tuple[str, str]]

    @property
    def succeeded(self) -> bool:
        return [outcome for _, outcome in self.metrics] == ["OK"]


class Device:
    """An audit device that stores entries while `open` is set."""

    name = "device"

    def __init__(self) -> None:
        self.entries: list[bytes] = []
        self.fails = False
        self.reached = asyncio.Event()
        self.open = asyncio.Event()
        self.open.set()

    async def record(self, entry: bytes) -> None:
        self.reached.set()
        await self.open.wait()
        if self.fails:
            raise OSError("disk full")
        self.entries.append(re.sub(rb'"remote_port":\d+', b'"remote_port":1', entry))


class ReadFront:
    """general_calls: the number of requests that have reached the ASGI application."""

    def __init__(self, settings: dict[str, Any], engines: Sequence[Any]) -> None:
        self.device = Device()
        self.general_calls = 0
        self.metrics: list[tuple[str, str]] = []
        self.statuses: defaultdict[int, int] = defaultdict(int)
        self.authorized: list[Any] = []
        self.node = CoreNode(
            audit=AuditBroker([self.device], deadline_s=600),
            rate_limiter=RateLimiter(runtime=Runtime(monotonic=lambda: self.node.time)),
            on_authorized=lambda token, _now: self.authorized.append(token),
            engines=engines,
        )
        core = self.node.core
        self.read_batch = mock.Mock(wraps=core.read_batch)
        unused: Any = None
        self.interceptor = Interceptor(meter=self, runtime=dataclasses.replace(self.node.runtime, random_bytes=bytes))
        kv = KvService(core.handle, core.authenticate, core.read_all, unused)
        self._gateways = Gateways(
            grpc=GrpcGateway(self.interceptor, methods_of(kv_pb2.DESCRIPTOR.services_by_name["KvService"], kv)),
            vault=VaultGateway(
                self.interceptor,
                core.handle,
                core.authenticate,
                unused,
                lambda: "http://leader.test",
                core.inspector.resolve,
            ),
            azure=unused,
            aws=unused,
            get_settings=core.inspector.get_http_settings,
            is_vault_mode=core.inspector.is_vault_mode,
        )
        self.batched, self.general = (
            Listener(
                self._serve,
                address=("127.0.0.1", 0),
                cert_file=Path(),
                key_file=Path(),
                settings=ListenerSettings(bind="", tls_disable=True, **settings),
                reads=reads,
                statuses=self.statuses,
            )
            for reads in (BatchedReads(self.read_batch, core.inspector, self.interceptor), None)
        )

    def call_done(self, method: str, outcome: str, seconds: float) -> None:
        self.metrics.append((method, outcome))

    async def _serve(self, *call: Any) -> None:
        self.general_calls += 1
        await self._gateways(*call)

    async def read(self, protocol: str, name: str, headers: dict[str, str], listener: Listener | None = None) -> Result:
        """Read a secret of `secret/`. `headers["token"]` is sent under the protocol's name."""
        self.device.entries.clear()
        self.metrics.clear()
        token_header = "x-holdfast-token" if protocol == "grpc" else "x-vault-token"
        fields = [(token_header if key == "token" else key, value) for key, value in headers.items()]
        reader, writer = await asyncio.open_connection("127.0.0.1", (listener or self.batched).port)
        with contextlib.closing(writer):
            if protocol == "http/1.1":
                writer.write(encode_get(name, [*fields, ("connection", "close")]))
                head, _, body = (await reader.read()).partition(b"\r\n\r\n")
                received = [line.partition(b": ")[::2] for line in head.split(b"\r\n")]
            else:
                received, body = await _exchange_h2(reader, writer, name, fields, is_grpc=protocol == "grpc")
        received = [(key, b"" if key == b"date" else value) for key, value in received]
        return Result(received, body, self.device.entries[:], self.metrics[:])

    async def read_uncached(self, protocol: str, name: str, headers: dict[str, str]) -> Result:
        """Read by the general path, which evaluates everything."""
        with without_caches():
            return await self.read(protocol, name, headers, self.general)


def without_caches() -> Any:
    """Bypass the record cache, and leave its contents as they are."""
    return mock.patch.multiple(RecordCache, find=_nothing, value=_nothing, keep=_nothing)


def _nothing(*_: Any) -> None:
    return None


def encode_get(name: str, fields: Sequence[tuple[str, str]]) -> bytes:
    lines = [f"GET /v1/secret/data/{name} HTTP/1.1", "host: node", *map(": ".join, fields), "\r\n"]
    return "\r\n".join(lines).encode()


async def _exchange_h2(reader: Any, writer: Any, name: str, fields: list, *, is_grpc: bool) -> tuple[list, bytes]:
    client = h2.connection.H2Connection(h2.config.H2Configuration(client_side=True))
    client.initiate_connection()
    start = [(":scheme", "http"), (":authority", "node")]
    if is_grpc:
        path, _, version = name.partition("?version=")
        client.send_headers(
            1, [*start, (":method", "POST"), (":path", GET_PATH), ("content-type", "application/grpc"), *fields]
        )
        client.send_data(1, frame(kv_pb2.GetRequest(path=path, version=int(version or 0)).SerializeToString()), True)
    else:
        client.send_headers(1, [*start, (":method", "GET"), (":path", f"/v1/secret/data/{name}"), *fields], True)
    writer.write(client.data_to_send())
    headers, body = [], b""
    while data := await reader.read(65536):
        for event in client.receive_data(data):
            if isinstance(event, h2.events.ResponseReceived | h2.events.TrailersReceived):
                headers += event.headers
            elif isinstance(event, h2.events.DataReceived):
                body += event.data
            elif isinstance(event, h2.events.StreamEnded):
                return headers, body
            assert not isinstance(event, h2.events.StreamReset)
    raise AssertionError("the connection closed before the response ended")


@contextlib.asynccontextmanager
async def read_front(engines: Sequence[Any] = (), **settings: Any) -> AsyncIterator[ReadFront]:
    front = ReadFront(settings, engines)
    await front.node.bootstrap()
    async with contextlib.AsyncExitStack() as stack:
        for listener in (front.batched, front.general):
            await listener.start()
            stack.push_async_callback(listener.stop)
        yield front
