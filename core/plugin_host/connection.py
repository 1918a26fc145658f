"""The go-plugin protocol with one process: the handshake, the broker, its output and its health.

All plugins share one user, so file permissions cannot separate their sockets. Instead, a socket is renamed once it
is bound, because /proc/net/unix shows only its first name. The plugin's socket moves to a directory that only the node
can enter. A socket of the node gets a random name in a directory that only the node can list.
"""

import asyncio
import contextlib
import itertools
import os
import re
import secrets
import shutil
import socket
import struct
import tempfile
import time
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from pathlib import Path
from typing import Any

import grpc
import structlog

from holdfast.common.file_kinds import is_socket, is_symlink
from holdfast.common.path_threads import run_for_path
from holdfast.core.plugin_host import rpc
from holdfast.core.plugin_host.catalog import Entry
from holdfast.core.plugin_host.process import Child, Executable, Settings
from holdfast.proto.errors import FailedPrecondition
from holdfast.proto.v1.go_plugin_pb2 import BrokerAddress, PluginOutput

START_S = 30.0
DRAIN_S = 10.0
"""How long a reload waits for the calls in progress."""
SHUTDOWN_S = 1.0
"""How long a process may take for its `shutdown_method`."""
HEALTH_INTERVAL_S, HEALTH_TIMEOUT_S = 5.0, 15.0
OUTPUT_BYTES_MAX, OUTPUT_WINDOW_S = 8 << 20, 10.0
"""A plugin that writes more than this within one window is killed."""
MESSAGE_BYTES_MAX = 64 << 20
_LOGGED_LINES_MAX, _LOGGED_LINE_BYTES_MAX = 1000, 4096

_HANDSHAKE = re.compile(rb"1\|([0-9]{1,4})\|unix\|([^|\0]+)\|grpc(\|.*)?\n")
_OPTIONS = (("grpc.max_receive_message_length", MESSAGE_BYTES_MAX),)
_COMMON_ENV = {"VAULT_PLUGIN_AUTOMTLS_ENABLED": "true", "VAULT_VERSION": "1.21.0"}
_BACKEND_ENV = {"VAULT_BACKEND_PLUGIN": "6669da05-b1c8-4f49-97d9-c8e5bed98e20", "PLUGIN_PROTOCOL_VERSIONS": "5"}
_DATABASE_ENV = {"VAULT_DATABASE_PLUGIN": "926a0820-aea2-be28-51d6-83cdf00e8edb", "PLUGIN_PROTOCOL_VERSIONS": "5,6"}

log = structlog.stdlib.get_logger(__name__)


class Connection:
    """A plugin process and the gRPC channel to it. It is never reused after it has closed.

    on_failure: called once if the process crashes, hangs or floods its output.
    """

    channel: grpc.aio.Channel
    protocol_version: int

    def __init__(self, settings: Settings, entry: Entry, on_failure: Callable[[], None]) -> None:
        self.entry = entry
        self.metadata = (("multiplex_id", secrets.token_hex(16)),)
        """Send it with every call."""
        self.closed = False
        self.shutdown_method = ""
        """A method without arguments that is called before the process is killed, unless it has failed."""
        self.calls = 0
        """The number of invocations of `call` that are in progress."""
        self._holds = 0
        self._client: rpc.Client | None = None
        self._client_lock = asyncio.Lock()
        self._settings = settings
        self._on_failure = on_failure
        self._child: Child | None = None
        self._resources = contextlib.AsyncExitStack()
        self._tasks: list[asyncio.Task[None]] = []
        self._broker: Any = None
        self._broker_lock = asyncio.Lock()
        self._broker_ids = itertools.count(1)
        self._window_end, self._window_bytes, self._window_lines = 0.0, 0, 0

    async def start(self, executable: Executable) -> None:
        """Start the process and connect to it. Raises FailedPrecondition. Call `cleanup` in any case."""
        try:
            async with asyncio.timeout(START_S):
                await self._start(executable)
        except TimeoutError, ValueError:
            raise FailedPrecondition(
                f"the plug-in {self.entry.name} exited or did not complete its handshake: check that it is a Vault"
                f" {self.entry.kind} plug-in for this platform that does not use the older plugin protocol (version 4"
                " or earlier), and set plugin_log_output to see its output"
            ) from None
        except OSError as error:
            raise FailedPrecondition(
                f"the plug-in {self.entry.name} cannot be started ({error.strerror or error}): check plugin_tmpdir,"
                " plugin_user and the node's resource limits"
            ) from None

    async def call(self, method: str, argument: bytes, timeout_s: float) -> bytes:
        """Call a unary method once. Raises RpcError. A plugin that does not respond in time is killed."""
        if self.closed:
            raise rpc.RpcError(grpc.StatusCode.UNAVAILABLE)
        self.calls += 1
        try:
            async with asyncio.timeout(timeout_s):
                client = self._client if self._client is not None and self._client.is_usable else await self._dial()
                return await client.call(method, argument)
        except TimeoutError:
            self.fail("a call timed out")
            raise rpc.RpcError(grpc.StatusCode.DEADLINE_EXCEEDED) from None
        finally:
            self.calls -= 1

    async def _dial(self) -> rpc.Client:
        async with self._client_lock:
            if self._client is None or not self._client.is_usable:
                connect = asyncio.get_running_loop().create_unix_connection
                try:  # the socket closes when the process ends
                    _, self._client = await connect(lambda: rpc.Client(self.metadata), str(self._private / "plugin"))
                except OSError:
                    raise rpc.RpcError(grpc.StatusCode.UNAVAILABLE) from None
            return self._client

    @property
    def is_busy(self) -> bool:
        """Whether a call is in progress, or a request holds the process."""
        return bool(self.calls or self._holds)

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """Make a reload wait for a request that may still call the process."""
        self._holds += 1
        try:
            yield
        finally:
            self._holds -= 1

    async def finish_calls(self, timeout_s: float = DRAIN_S) -> None:
        """Wait until the process is not busy, for at most `timeout_s`."""
        until = time.monotonic() + timeout_s
        while self.is_busy and time.monotonic() < until:  # noqa: ASYNC110 - an event would cost every call
            await asyncio.sleep(0.02)

    async def serve(self, handler: rpc.Handler) -> int:
        """Serve the plugin's callbacks until the connection closes, and return the broker ID by which it dials them."""
        async with self._broker_lock:
            service_id = next(self._broker_ids)
            bound, address = self._private / str(service_id), self._directory / secrets.token_hex(16)
            server = rpc.Server(handler)
            self._resources.push_async_callback(server.stop)
            listener = await asyncio.get_running_loop().create_unix_server(server.accept, str(bound))
            self._resources.callback(listener.close)
            bound.chmod(0o666)
            bound.rename(address)
            if self._broker is None:
                method = "/plugin.GRPCBroker/StartStream"
                self._broker = self.channel.stream_stream(method, BrokerAddress.SerializeToString)()
            await self._broker.write(BrokerAddress(service_id=service_id, network="unix", address=str(address)))
            return service_id

    def fail(self, reason: str) -> None:
        """Kill a plugin that misbehaves. The reason is logged, so it must not contain secrets."""
        if not self.closed:
            log.warning("plugin_failed", kind=self.entry.kind, plugin=self.entry.name, reason=reason)
            self.shutdown_method = ""
            self.close()
            self._on_failure()

    def close(self) -> None:
        """Accept no more calls. Kill the process, unless `cleanup` has yet to call its `shutdown_method`."""
        self.closed = True
        if self._child is not None and not self.shutdown_method:
            self._child.kill()

    async def cleanup(self) -> None:
        """End the process, wait for it, and release its sockets."""
        self.close()
        try:
            if self.shutdown_method and self._client is not None:
                with contextlib.suppress(TimeoutError, rpc.RpcError):
                    await asyncio.wait_for(self._client.call(self.shutdown_method, b""), SHUTDOWN_S)
        finally:
            self.shutdown_method = ""
            self.close()
        if self._client is not None:
            self._client.close()
        if self._child is not None:
            await asyncio.wait([self._child.exited])
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        async with self._broker_lock:
            await self._resources.aclose()
        self._child = None

    async def _start(self, executable: Executable) -> None:
        shared = await self._make_directories()
        env = {**_COMMON_ENV, **(_DATABASE_ENV if self.entry.kind == "database" else _BACKEND_ENV)}
        env |= {"PLUGIN_UNIX_SOCKET_DIR": str(shared), "TMPDIR": str(shared)}
        with contextlib.ExitStack() as child_ends:
            (stdout, out), (stderr, err) = await self._open_output(child_ends), await self._open_output(child_ends)
            if self.closed:
                raise ValueError("closed before the start")
            child = self._child = Child(self._settings, self.entry, executable, env, (out, err))
        self._spawn(self._drain(stderr))
        found = _HANDSHAKE.fullmatch(await stdout.readline())
        if found is None or (announced := Path(os.fsdecode(found[2]))).parent != shared:
            raise ValueError("invalid handshake")
        self.protocol_version = int(found[1])
        address = self._take_socket(announced, child.pid)
        options = (*_OPTIONS, ("grpc.default_authority", "localhost"), ("grpc.enable_http_proxy", 0))
        self.channel = grpc.aio.insecure_channel(f"unix:{address}", options)
        self._resources.push_async_callback(self.channel.close, None)
        child.exited.add_done_callback(lambda exited: self.fail(f"it exited with status {exited.result()}"))
        self._spawn(self._drain(stdout))
        self._spawn(self._drain_stream())
        self._spawn(self._watch_health())

    async def _make_directories(self) -> Path:
        """Create the directories of the sockets, and return the one in which the plugin can write."""
        key = ("plugin sockets", self._settings.tmpdir)
        create = partial(tempfile.mkdtemp, prefix="holdfast-", dir=self._settings.tmpdir)
        remove = partial(shutil.rmtree, ignore_errors=True)
        self._directory = Path(await run_for_path(key, create, undo=remove))
        self._resources.push_async_callback(run_for_path, key, partial(remove, self._directory))
        self._private, shared = self._directory / "node", self._directory / secrets.token_hex(8)
        self._private.mkdir(0o700)
        shared.mkdir(0o700)
        if self._settings.user is not None:
            os.chown(shared, -1, self._settings.user[1])
            shared.chmod(0o770)
            self._directory.chmod(0o711)
        return shared

    def _take_socket(self, announced: Path, pid: int) -> Path:
        """Move the plugin's socket out of reach of other plugins, and check that the plugin is what listens on it."""
        address = announced.rename(self._private / "plugin")
        if is_symlink(address) or not is_socket(address) or address.stat().st_nlink != 1:
            raise ValueError("not a socket")
        os.chown(address, os.geteuid(), -1)
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as probe:
            probe.connect(str(address))
            if struct.unpack("3i", probe.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))[0] != pid:
                raise ValueError("another process listens on the socket")
        return address

    async def _open_output(self, child_ends: contextlib.ExitStack) -> tuple[asyncio.StreamReader, int]:
        """Return a reader, and the descriptor for the process. Unlike a pipe, a socket is closed once by uvloop."""
        ours, theirs = socket.socketpair()
        child_ends.enter_context(theirs)
        reader, writer = await asyncio.open_unix_connection(sock=ours)
        self._resources.callback(writer.close)
        return reader, theirs.fileno()

    def _spawn(self, work: Coroutine[None, None, None]) -> None:
        self._tasks.append(asyncio.create_task(work))

    async def _drain(self, reader: asyncio.StreamReader) -> None:
        while data := await reader.read(1 << 16):
            self._on_output(data)
            await asyncio.sleep(0)

    async def _drain_stream(self) -> None:
        """Read what the plugin prints after its handshake. It would block otherwise."""
        method: Any = self.channel.unary_stream("/plugin.GRPCStdio/StreamStdio", None, PluginOutput.FromString)
        with contextlib.suppress(grpc.RpcError):
            async for output in method(b""):
                self._on_output(output.data)

    def _on_output(self, data: bytes) -> None:
        if (now := time.monotonic()) >= self._window_end:
            self._window_end, self._window_bytes, self._window_lines = now + OUTPUT_WINDOW_S, 0, 0
        self._window_bytes += len(data)
        if self._window_bytes > OUTPUT_BYTES_MAX:
            self.fail("it flooded its output")
        elif self._settings.log_output:
            for line in data.splitlines()[: _LOGGED_LINES_MAX - self._window_lines]:
                self._window_lines += 1
                text = line[:_LOGGED_LINE_BYTES_MAX].decode(errors="replace")
                log.info("plugin_output", kind=self.entry.kind, plugin=self.entry.name, line=text)

    async def _watch_health(self) -> None:
        check: Any = self.channel.unary_unary("/grpc.health.v1.Health/Check")
        while not self.closed:
            await asyncio.sleep(HEALTH_INTERVAL_S)
            try:
                await check(b"", timeout=HEALTH_TIMEOUT_S)
            except grpc.RpcError:
                self.fail("it did not answer a health check")
