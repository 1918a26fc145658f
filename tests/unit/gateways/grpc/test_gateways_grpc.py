"""The real gRPC server with grpcio's client: frames, deadlines, cancellation, streams and errors."""

import asyncio
import math
import ssl
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2
from grpc_reflection.v1alpha import reflection_pb2
from support.node.gateway import Served, served

from holdfast.gateways.common.call import Call
from holdfast.gateways.common.limits import RECEIVED_BYTES_MAX
from holdfast.gateways.grpc.reflection import Reflection
from holdfast.gateways.grpc.rpc import methods_of, rpc, streaming_rpc
from holdfast.proto.errors import FailedPrecondition, NotFound
from holdfast.proto.v1 import snapshot_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["SnapshotService"]
LIST, SAVE, RESTORE = (f"/{SERVICE.full_name}/{name}" for name in ("ListSnapshots", "SaveSnapshot", "RestoreSnapshot"))


class Snapshots:
    """A stub of a service that has every kind of method. The token selects the response."""

    def __init__(self) -> None:
        self.begun = asyncio.Event()
        self.cancelled = asyncio.Event()
        self.sent = 0

    async def _hang(self) -> None:
        self.begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            self.cancelled.set()

    @rpc
    async def ListSnapshots(self, message: pb.ListSnapshotsRequest, call: Call) -> pb.ListSnapshotsResponse:
        if call.token == "hang":
            await self._hang()
        if call.token == "missing":
            raise NotFound("no 100 % match", details={"a": "b"})
        if call.token == "broken":
            raise RuntimeError("hfs.secret")
        return pb.ListSnapshotsResponse(
            target=call.token, snapshots=[pb.StoredSnapshot(name=n) for n in call.certificates]
        )

    @streaming_rpc(lasts_s=math.inf)
    async def SaveSnapshot(self, message: pb.SaveSnapshotRequest, call: Call) -> AsyncIterator[pb.SaveSnapshotResponse]:
        for number in range(3):
            yield pb.SaveSnapshotResponse(offset=number, data=b"x" * 100_000)
        while call.token == "endless":
            self.sent += 1
            yield pb.SaveSnapshotResponse(data=b"x" * 500_000)
        if call.token == "hang":
            await self._hang()
        if call.token == "missing":
            raise FailedPrecondition("in the middle")

    @streaming_rpc(lasts_s=60.0)
    async def RestoreSnapshot(
        self, messages: AsyncIterator[pb.RestoreSnapshotRequest], call: Call
    ) -> pb.RestoreSnapshotResponse:
        return pb.RestoreSnapshotResponse(index=sum([len(message.data.data) async for message in messages]))

    @streaming_rpc(lasts_s=60.0)
    async def LoadSnapshot(
        self, messages: AsyncIterator[pb.LoadSnapshotRequest], call: Call
    ) -> pb.LoadSnapshotResponse:
        raise NotFound("these tests do not load snapshots")


@asynccontextmanager
async def serving(folder: Path, **limits: int) -> AsyncIterator[tuple[Served, grpc.aio.Channel, Snapshots]]:
    snapshots = Snapshots()
    methods = {**methods_of(SERVICE, snapshots), **Reflection([SERVICE.full_name]).methods}
    async with asyncio.timeout(60), served(folder, methods, **limits) as front, front.channel() as channel:
        yield front, channel, snapshots


def ask(channel: grpc.aio.Channel, token: str = "", message: bytes = b"", path: str = LIST, **options: Any) -> Any:
    return channel.unary_unary(path)(message, metadata=[("x-holdfast-token", token)] if token else [], **options)


async def refusal(call: Awaitable[Any]) -> tuple[grpc.StatusCode, str, str]:
    """The code, the message, and the reason in the details."""
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    trailers = dict(caught.value.trailing_metadata() or ())
    info = error_details_pb2.ErrorInfo()
    details = status_pb2.Status.FromString(trailers["grpc-status-details-bin"])
    assert details.details[0].Unpack(info)
    return caught.value.code(), caught.value.details() or "", info.reason


async def test_errors_have_code_message_and_reason_and_an_unexpected_one_reveals_nothing(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, channel, _):
        assert await refusal(ask(channel, "missing")) == (grpc.StatusCode.NOT_FOUND, "no 100 % match", "NOT_FOUND")
        code, message, _reason = await refusal(ask(channel, "broken"))
        assert code is grpc.StatusCode.INTERNAL
        assert "hfs" not in message
        unknown = await refusal(ask(channel, path="/holdfast.v1.SnapshotService/Nothing"))
        assert unknown[0] is grpc.StatusCode.UNIMPLEMENTED
        assert (await refusal(ask(channel, message=b"\xff\xff")))[0] is grpc.StatusCode.INVALID_ARGUMENT
        outcomes = [outcome for _, outcome in front.meter.done]
        assert outcomes == ["NOT_FOUND", "INTERNAL"]


async def test_a_call_that_a_proxy_sends_in_http1_is_rejected_before_it_runs(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, _, __):
        context = ssl.create_default_context(cadata=front.ca.decode())
        reader, writer = await asyncio.open_connection("localhost", front.listener.port, ssl=context)
        head = f"POST {LIST} HTTP/1.1\r\nHost: a\r\nContent-Type: application/grpc\r\nContent-Length: 5\r\n\r\n"
        writer.write(head.encode() + bytes(5))
        status_line = await reader.readline()
        writer.close()
        await writer.wait_closed()
        assert (status_line.split()[1], front.meter.done) == (b"505", [])


async def test_one_mebibyte_message_passes_and_oversized_one_is_rejected(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_, channel, __):
        filler = pb.SaveSnapshotResponse(data=b"x" * (1 << 20)).SerializeToString()
        for compression in (None, grpc.Compression.Gzip, grpc.Compression.Deflate):
            assert await ask(channel, "here", filler, compression=compression) == b"\x12\x04here"
            code, message, reason = await refusal(
                ask(channel, message=b"x" * (RECEIVED_BYTES_MAX + 1), compression=compression)
            )
            assert (code, reason) == (grpc.StatusCode.RESOURCE_EXHAUSTED, "INVALID_ARGUMENT")  # which is final
            assert str(RECEIVED_BYTES_MAX) in message


async def test_partial_messages_use_bounded_memory(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, channel, _):
        front.interceptor.budget.incoming.limit.capacity = 100_000
        filler = pb.SaveSnapshotResponse(data=b"x" * (1 << 20)).SerializeToString()
        for begin in (lambda: ask(channel, "x", filler), lambda: channel.unary_stream(SAVE)(filler).read()):
            code, message, _reason = await refusal(begin())  # one at a time, or the other would hold bytes
            assert (code, "incoming requests is full" in message) == (grpc.StatusCode.RESOURCE_EXHAUSTED, True)
            assert front.interceptor.budget.total.held.total == 0
        assert await ask(channel, "x") == b"\x12\x01x"


async def test_deadline_or_client_cancellation_stops_work(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_, channel, snapshots):
        while not snapshots.begun.is_set():  # on a busy machine the call may time out before this point
            with pytest.raises(grpc.aio.AioRpcError) as caught:
                await ask(channel, "hang", timeout=0.2)
            assert caught.value.code() is grpc.StatusCode.DEADLINE_EXCEEDED
        await snapshots.cancelled.wait()
        for path in (LIST, SAVE):
            snapshots.begun.clear()
            snapshots.cancelled.clear()
            call = channel.unary_stream(path)(b"", metadata=[("x-holdfast-token", "hang")])
            reading = asyncio.create_task(_all(call))
            await snapshots.begun.wait()
            call.cancel()
            await snapshots.cancelled.wait()
            reading.cancel()  # grpcio does not always stop the reader of a cancelled call
            await asyncio.wait({reading})


async def test_a_call_that_ignores_its_deadline_is_ended_by_the_interceptor(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, channel, snapshots):
        # the client's real deadline is later than the one that it sends
        code, _, reason = await refusal(
            channel.unary_unary(LIST)(b"", metadata=[("x-holdfast-token", "hang"), ("grpc-timeout", "1m")])
        )
        assert (code, reason) == (grpc.StatusCode.DEADLINE_EXCEEDED, "OUTCOME_UNKNOWN")
        assert snapshots.cancelled.is_set()
        assert front.interceptor.in_flight == 0


async def _all(call: Any) -> list[bytes]:
    return [message async for message in call]


async def test_bidirectional_stream_ends_on_error(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_, channel, __):
        answers = await _all(channel.unary_stream(SAVE)(b""))
        assert [pb.SaveSnapshotResponse.FromString(answer).offset for answer in answers] == [0, 1, 2]
        call = channel.unary_stream(SAVE)(b"", metadata=[("x-holdfast-token", "missing")])
        assert (await refusal(_all(call)))[:2] == (grpc.StatusCode.FAILED_PRECONDITION, "in the middle")

        part = pb.RestoreSnapshotRequest(data=pb.RestorePart(data=b"x" * 500_000)).SerializeToString()
        done = await channel.stream_unary(RESTORE)(iter([part] * 20))
        assert pb.RestoreSnapshotResponse.FromString(done).index == 10_000_000
        assert pb.RestoreSnapshotResponse.FromString(await channel.stream_unary(RESTORE)(iter([]))).index == 0


async def test_requests_above_cap_are_rejected_with_retry_hint(tmp_path: Path) -> None:
    async with serving(tmp_path, in_flight_max=1) as (_, channel, snapshots):
        hanging = ask(channel, "hang")
        await snapshots.begun.wait()
        assert (await refusal(ask(channel)))[0] is grpc.StatusCode.RESOURCE_EXHAUSTED
        hanging.cancel()
        await snapshots.cancelled.wait()


async def test_shutdown_drains_calls_and_closes_open_streams(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, channel, snapshots):
        stream = channel.unary_stream(SAVE)(b"", metadata=[("x-holdfast-token", "hang")])
        reading = asyncio.create_task(_all(stream))
        await snapshots.begun.wait()
        snapshots.begun.clear()
        hanging = asyncio.create_task(refusal(ask(channel, "hang")))
        await snapshots.begun.wait()
        front.listener.close()
        draining = asyncio.create_task(front.interceptor.drain(60))
        assert (await refusal(reading))[0] is grpc.StatusCode.UNAVAILABLE
        assert not hanging.done()
        await front.interceptor.drain(0)  # the drain period is over
        assert (await hanging)[2] == "OUTCOME_UNKNOWN"
        await draining


async def test_reflection_lists_services_methods_and_fields_in_both_versions(tmp_path: Path) -> None:
    async with serving(tmp_path) as (_, channel, __):
        names = [
            SERVICE.full_name,
            f"{SERVICE.full_name}.SaveSnapshot",
            "holdfast.v1.StoredSnapshot.name",
            "grpc.reflection.v1.ServerReflection",
            "holdfast.v1.SnapshotService.Nothing",
        ]
        asked = [reflection_pb2.ServerReflectionRequest(file_containing_symbol=name) for name in names]
        asked.append(reflection_pb2.ServerReflectionRequest(list_services=""))
        for version in ("v1", "v1alpha"):
            path = f"/grpc.reflection.{version}.ServerReflection/ServerReflectionInfo"
            raw = await _all(channel.stream_stream(path)(iter([one.SerializeToString() for one in asked])))
            answers = [reflection_pb2.ServerReflectionResponse.FromString(one) for one in raw]
            kinds = [answer.WhichOneof("message_response") for answer in answers]
            assert kinds == ["file_descriptor_response"] * 4 + ["error_response", "list_services_response"]
            assert SERVICE.full_name in [one.name for one in answers[-1].list_services_response.service]


async def test_stalled_client_blocks_only_its_own_stream(tmp_path: Path) -> None:
    async with serving(tmp_path) as (front, channel, snapshots):
        unread = channel.unary_stream(SAVE)(b"", metadata=[("x-holdfast-token", "endless")])
        await unread.read()
        async with front.channel() as other:
            assert [len(await ask(other, "x")) for _ in range(300)] == [3] * 300
        assert snapshots.sent < 300, "the stream waits for its reader"
        unread.cancel()


async def test_call_without_message_holds_no_slot_and_times_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holdfast.gateways.listener.STALL_S", 0.5)
    async with serving(tmp_path, in_flight_max=1) as (_, channel, __):
        silent = [channel.stream_unary(LIST)() for _ in range(3)]
        assert len(await ask(channel, "x")) == 3
        for call in silent:
            with pytest.raises(grpc.aio.AioRpcError):
                await call
