"""The gRPC client and server for plugins, against grpc.aio and against a peer that breaks the protocol."""

import asyncio
import contextlib
import random
import socket
import tempfile

import grpc
import pytest
from hyperframe import frame

from holdfast.core.plugin_host import framing, rpc

SIZES = [0, 1, *range(16_378, 16_381), *range(65_529, 65_532), 3_000_000]
MESSAGE = "é, 100%\n"
HEADERS = framing.encode_headers([(":path", "/test/Hang")])


async def handle(method, argument):
    if method == "/test/Fail":
        raise rpc.RpcError(grpc.StatusCode.NOT_FOUND, MESSAGE)
    if method == "/test/Hang":
        await asyncio.Event().wait()
    return method.encode() + argument


@pytest.fixture
def address():
    with tempfile.TemporaryDirectory() as folder:
        yield f"{folder}/socket"


@contextlib.asynccontextmanager
async def serving(address):
    server = rpc.Server(handle)
    async with asyncio.timeout(60), await asyncio.get_running_loop().create_unix_server(server.accept, address):
        try:
            yield server
        finally:
            await server.stop()


async def check_echoes(call):
    """Make more calls than may be open at once, to more methods than fit in the header table."""
    rng = random.Random(1)
    cases = [(f"/test/{rng.randrange(100):040}", rng.randbytes(size)) for size in [*SIZES, *range(300)]]
    results = await asyncio.gather(*(call(*case) for case in cases))
    assert results == [method.encode() + argument for method, argument in cases]


async def test_server_serves_grpc_aio(address):
    async with serving(address), grpc.aio.insecure_channel(f"unix:{address}") as channel:
        with pytest.raises(grpc.aio.AioRpcError) as caught:
            await channel.unary_unary("/test/Fail")(b"", metadata=[("continued", "x" * 30_000)])
        assert (caught.value.code(), caught.value.details()) == (grpc.StatusCode.NOT_FOUND, MESSAGE)
        await check_echoes(lambda method, argument: channel.unary_unary(method)(argument))


class Handlers(grpc.GenericRpcHandler):
    def service(self, details):
        async def serve(argument, context):
            try:
                return await handle(details.method, argument)
            except rpc.RpcError as error:
                await context.abort(error.code, error.message)

        return grpc.unary_unary_rpc_method_handler(serve)


async def test_client_calls_grpc_aio(address):
    server = grpc.aio.server(handlers=[Handlers()])
    server.add_insecure_port(f"unix:{address}")
    await server.start()
    _, client = await asyncio.get_running_loop().create_unix_connection(lambda: rpc.Client(()), address)
    try:
        cancelled, interrupted = (asyncio.create_task(client.call("/test/Hang", b"")) for _ in range(2))
        with pytest.raises(rpc.RpcError) as caught:
            await client.call("/test/Fail", b"")
        assert (caught.value.code, caught.value.message) == (grpc.StatusCode.NOT_FOUND, MESSAGE)
        cancelled.cancel()
        await check_echoes(client.call)
    finally:
        client.close()
        await server.stop(None)
    with pytest.raises(rpc.RpcError, match="UNAVAILABLE"):
        await interrupted


def opened(stream_id):
    return frame.HeadersFrame(stream_id, HEADERS, flags=["END_HEADERS"]).serialize()


def requested(stream_id):
    return opened(stream_id) + frame.DataFrame(stream_id, bytes(5), flags=["END_STREAM"]).serialize()


VIOLATIONS = {
    "streams": b"".join(opened(2 * number + 1) for number in range(framing.STREAMS_MAX + 1)),
    "body": opened(1) + frame.DataFrame(1, bytes(16_000)).serialize() * 2,
    "frame": opened(1) + frame.DataFrame(1, bytes(16_385)).serialize(),
    "headers": frame.HeadersFrame(1).serialize() + frame.ContinuationFrame(1, bytes(16_000)).serialize() * 5,
    "repeated": requested(1) * 2,
}


@pytest.mark.parametrize("violation", VIOLATIONS)
async def test_violation_closes_the_socket(address, monkeypatch, violation):
    monkeypatch.setattr(framing, "RECEIVED_BYTES_MAX", 20_000)
    async with serving(address) as server:
        reader, writer = await asyncio.open_unix_connection(address)
        with contextlib.closing(writer), contextlib.suppress(ConnectionError):
            writer.write(framing.PREFACE + VIOLATIONS[violation])
            await reader.read()
        assert not server.sockets


async def test_cancelled_calls_count_against_the_limit(address):
    calls = b"".join(requested(number) + frame.RstStreamFrame(number).serialize() for number in range(1, 1200, 2))
    async with serving(address) as server:
        reader, writer = await asyncio.open_unix_connection(address)
        with contextlib.closing(writer):
            writer.write(framing.PREFACE + calls)
            await reader.readuntil(b"too%20many%20calls")
        assert len(server._tasks) == 2 * framing.STREAMS_MAX


async def test_corrupted_frames_raise_nothing():
    rng, server = random.Random(1), rpc.Server(handle)
    control = frame.SettingsFrame(0, {4: 9}), frame.PingFrame(0), frame.WindowUpdateFrame(1, 9), frame.RstStreamFrame(1)
    valid = requested(1) + b"".join(one.serialize() for one in control) + requested(3)
    for _ in range(500):
        data = bytes(rng.choice((rng.randrange(10), rng.randrange(256))) if rng.random() < 0.02 else b for b in valid)
        ours, theirs = socket.socketpair()
        with theirs:
            _, endpoint = await asyncio.get_running_loop().create_unix_connection(server.accept, sock=ours)
            endpoint.data_received(framing.PREFACE + data)
            await server.stop()
    await asyncio.sleep(0)
    assert not server.sockets


async def test_window_updates_of_one_read_are_applied_together():
    loop, (ours, theirs) = asyncio.get_running_loop(), socket.socketpair()
    _, client = await loop.create_unix_connection(lambda: rpc.Client(()), sock=ours)
    reader, writer = await asyncio.open_unix_connection(sock=theirs)
    with contextlib.closing(writer):
        client.data_received(frame.SettingsFrame(0, {frame.SettingsFrame.INITIAL_WINDOW_SIZE: 0}).serialize())
        call = asyncio.create_task(client.call("/test/Echo", b"one frame"))
        await reader.readuntil(b"/test/Echo")
        client.data_received(frame.WindowUpdateFrame(1, 1).serialize() * 100)
        await asyncio.sleep(0)
        client.close()
        assert b"one frame" in await reader.read()
    await asyncio.gather(call, return_exceptions=True)
