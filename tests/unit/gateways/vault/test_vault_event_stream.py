"""Events that wait are written together, because each write through a worker is a round trip."""

import asyncio

from support.node.subscriptions import WAIT_S, event_node, grant, next_event

from holdfast.core.mounts.resolved_route import ResolvedRoute
from holdfast.core.request import Operation
from holdfast.gateways.asgi import Event
from holdfast.gateways.common.call import Call
from holdfast.gateways.vault.events import EventStreams
from holdfast.gateways.vault.requests import VaultRequest
from holdfast.gateways.vault.websocket import WebSocket

HANDSHAKE = [
    (b"connection", b"Upgrade"),
    (b"upgrade", b"websocket"),
    (b"sec-websocket-key", b"A" * 22 + b"=="),
    (b"sec-websocket-version", b"13"),
]


class Peer:
    """The other end of a socket. A write returns only while `reads` is set."""

    def __init__(self) -> None:
        self.bodies = asyncio.Queue[bytes]()
        self.reads = asyncio.Event()
        self.socket = WebSocket({"headers": HANDSHAKE}, asyncio.Queue[Event]().get, self._send)

    async def _send(self, event: Event) -> None:
        if "body" in event:
            self.bodies.put_nowait(event["body"])
            await self.reads.wait()


async def test_waiting_events_are_sent_in_one_write() -> None:
    peer = Peer()
    path = "sys/events/subscribe/kv*"
    parsed = VaultRequest(operation=Operation.READ, path=path, route=ResolvedRoute(), data={"json": True})
    async with asyncio.timeout(WAIT_S), event_node() as node, node.subscribe() as witness:
        call = Call(id="id", token=await node.subscriber(grant("secret/*")), remote_address="127.0.0.1:1")
        stream = asyncio.create_task(EventStreams(node.watches, "node").serve(parsed, peer.socket, call))
        await peer.bodies.get()
        for number in range(20):
            await node.write(f"secret/data/{number}", {"data": {"a": "b"}})
            await next_event(witness)
        peer.reads.set()
        body = await peer.bodies.get()
        stream.cancel()
        await asyncio.wait([stream])
    assert body.count(b'"kv-v2/data-write"') == 20


async def test_writes_do_not_overlap() -> None:
    peer = Peer()
    flushes = asyncio.gather(peer.socket.flush(), peer.socket.flush())
    await peer.bodies.get()
    assert peer.bodies.empty()
    peer.reads.set()
    await flushes
