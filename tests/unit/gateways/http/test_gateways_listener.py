"""The real client listener: connection limits and certificates."""

import asyncio
import resource
import socket
import ssl
import struct
from pathlib import Path

from structlog.testing import capture_logs
from support.node.gateway import Served, served

from holdfast.gateways.common.call import Call
from holdfast.gateways.common.limits import METADATA_BYTES_MAX, RECEIVED_BYTES_MAX
from holdfast.gateways.grpc.rpc import methods_of, rpc
from holdfast.proto.v1 import replica_pb2 as pb
from holdfast.server.certificates.pki import create_ca, issue_node, renew_node

SERVICE = pb.DESCRIPTOR.services_by_name["ReplicaService"]
PATH = "/holdfast.v1.ReplicaService/ReplicaState"
ANSWER = pb.ReplicaStateResponse(node_id="x").SerializeToString()


async def connected(front: Served, protocol: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    context = ssl.create_default_context(cadata=front.ca.decode())
    context.set_alpn_protocols([protocol])
    return await asyncio.open_connection("localhost", front.listener.port, ssl=context)


async def test_listener_recovers_from_file_descriptor_exhaustion(tmp_path: Path) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    async with asyncio.timeout(60), served(tmp_path, {}) as front:
        clients = [socket.socket() for _ in range(3)]
        for client in clients:
            client.setblocking(False)
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, hard))
        try:
            with capture_logs() as logs:
                for client in clients:
                    await asyncio.get_running_loop().sock_connect(client, ("127.0.0.1", front.listener.port))
                while "client_port_failed" not in [line["event"] for line in logs]:  # noqa: ASYNC110
                    await asyncio.sleep(0)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
            for client in clients:
                client.close()
        _, writer = await connected(front, "h2")
        writer.close()


async def test_incomplete_call_holds_little_memory(tmp_path: Path) -> None:
    async with asyncio.timeout(30), served(tmp_path, {}) as front:
        reader, writer = await connected(front, "http/1.1")
        fields = b"".join(b"x-%d: %b\r\n" % (number, b"x" * 15_000) for number in range(3))
        writer.write(b"GET /v1/x HTTP/1.1\r\nhost: localhost\r\n" + fields + b"\r\n")
        assert b" 431 " in await reader.readline()
        writer.close()

        reader, writer = await connected(front, "h2")
        writer.write(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0]))  # empty SETTINGS
        head = await reader.readexactly(9)
        stated = dict(struct.iter_unpack(">HI", await reader.readexactly(int.from_bytes(head[:3], "big"))))
        initial_window, header_list = stated[4], stated[6]  # RFC 9113, section 6.5.2
        assert (initial_window, header_list) == (RECEIVED_BYTES_MAX, METADATA_BYTES_MAX)
        writer.close()


async def test_certificate_reload_applies_to_new_connections_without_dropping_calls(tmp_path: Path) -> None:
    held = asyncio.Event()

    class Slow:
        @rpc
        async def ReplicaState(self, message: pb.ReplicaStateRequest, call: Call) -> pb.ReplicaStateResponse:
            if call.token:
                await held.wait()
            return pb.ReplicaStateResponse(node_id="x")

    methods = methods_of(SERVICE, Slow())
    async with asyncio.timeout(60), served(tmp_path, methods) as front, front.channel() as channel:
        first = await shown(front)
        ask = channel.unary_unary(PATH)
        slow = asyncio.ensure_future(ask(b"", metadata=[("x-holdfast-token", "t")]))
        assert await ask(b"") == ANSWER
        renew_node(tmp_path, "node-1")
        front.listener.reload_certificate()
        assert await shown(front) != first
        assert [await ask(b"") for _ in range(20)] == [ANSWER] * 20
        assert not slow.done()
        held.set()
        assert await slow == ANSWER


def test_a_grpc_call_carries_the_client_certificate_if_there_is_one(tmp_path: Path) -> None:
    class CertificateEchoService:
        @rpc
        async def ReplicaState(self, message: pb.ReplicaStateRequest, call: Call) -> pb.ReplicaStateResponse:
            return pb.ReplicaStateResponse(node_id="".join(call.certificates))

    async def told(front: Served, folder: Path) -> str:
        key, chain = (folder / "node-1.key").read_bytes(), (folder / "node-1.crt").read_bytes()
        async with front.channel(private_key=key, certificate_chain=chain) as channel:
            return pb.ReplicaStateResponse.FromString(await channel.unary_unary(PATH)(b"")).node_id

    async def main() -> None:
        ours, theirs = tmp_path / "ours", tmp_path / "theirs"
        for folder in (ours, theirs):
            folder.mkdir(mode=0o700)
        create_ca(theirs, "others")
        leaf = issue_node(theirs, "node-1").cert_file.read_text()
        async with asyncio.timeout(60), served(ours, methods_of(SERVICE, CertificateEchoService())) as front:
            assert (await told(front, theirs)).strip() == leaf.strip()
            async with front.channel() as channel:
                assert await channel.unary_unary(PATH)(b"") == b""

    asyncio.run(main())


async def shown(front: Served) -> bytes:
    """The certificate that a new connection sees."""
    context = ssl.create_default_context(cadata=front.ca.decode())
    context.set_alpn_protocols(["h2"])
    _, writer = await asyncio.open_connection(
        "127.0.0.1", front.listener.port, ssl=context, server_hostname="localhost"
    )
    certificate: bytes = writer.get_extra_info("ssl_object").getpeercert(binary_form=True)
    writer.close()
    return certificate
