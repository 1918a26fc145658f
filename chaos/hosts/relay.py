"""The TCP relay of the `proxy` host, run as a separate process: `python -m holdfast.chaos.hosts.relay FILE`.

Each line on standard input carries the full state and is acknowledged on standard output once it is applied. Data on
a cut link stalls; a new connection over that link is accepted but gets no response, as if packets were dropped.
Relayed data is also captured in FILE. The relay exits at end of input.
"""

import asyncio
import contextlib
import functools
import os
import socket
import sys
from pathlib import Path
from typing import NamedTuple

import msgspec

from holdfast.chaos.hosts.capture import Capture
from holdfast.chaos.hosts.contract import CLIENTS, Link
from holdfast.chaos.seeded_random import seeded

LOOPBACK = "127.0.0.1"
CHUNK = 64 * 1024


class Message(msgspec.Struct, frozen=True):
    """A control message for the relay.

    ports: for each new node, pairs of (relay port, node port).
    pids: the process id of each node.
    cut: the cut links, as (source, target).
    slow: the slow links, as (source, target, delay ms, jitter ms, kilobits per second).
    """

    ports: dict[str, list[tuple[int, int]]] = {}  # msgspec copies mutable defaults
    pids: dict[str, int] = {}
    cut: list[tuple[str, str]] = []
    slow: list[tuple[str, str, float, float, float]] = []


class LinkDelay(NamedTuple):
    """The delay, jitter and bandwidth limit of a link."""

    delay_ms: float
    jitter_ms: float
    bandwidth_kbps: float


class Relay:
    """Proxies connections to the nodes."""

    def __init__(self, capture: Capture) -> None:
        self._capture = capture
        self._pids: dict[str, int] = {}
        self._cut: set[Link] = set()
        self._slow: dict[Link, LinkDelay] = {}
        self._changed = asyncio.Condition()
        self._rng = seeded(0, "relay")
        self._tasks: set[asyncio.Task[None]] = set()

    async def take(self, news: Message) -> None:
        """Apply a control message."""
        async with self._changed:
            self._pids = dict(news.pids)
            self._cut = {Link(*pair) for pair in news.cut}
            self._slow = {Link(source, target): LinkDelay(*rest) for source, target, *rest in news.slow}
            self._changed.notify_all()
        for node_id, pairs in news.ports.items():
            for listen, target in pairs:
                await asyncio.start_server(functools.partial(self._accepted, node_id, target), LOOPBACK, listen)

    async def _accepted(
        self, node_id: str, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        task = asyncio.current_task()
        assert task is not None
        self._tasks.add(task)
        try:
            ports = writer.get_extra_info("peername")[1], writer.get_extra_info("sockname")[1]
            source = await asyncio.to_thread(self._owner, *ports)
            if source is None:
                return
            forward_link, reverse_link = Link(source, node_id), Link(node_id, source)
            await self._passable(forward_link)
            await self._passable(reverse_link)
            node_reader, node_writer = await asyncio.open_connection(LOOPBACK, port)
            try:
                pumps = [
                    asyncio.create_task(self._pump(reader, node_writer, forward_link)),
                    asyncio.create_task(self._pump(node_reader, writer, reverse_link)),
                ]
                await asyncio.wait(pumps, return_when=asyncio.FIRST_COMPLETED)
                for pump in pumps:
                    pump.cancel()
                await asyncio.gather(*pumps, return_exceptions=True)
            finally:
                node_writer.close()
        except OSError:
            return
        finally:
            self._tasks.discard(task)
            writer.close()

    async def _pump(self, source: asyncio.StreamReader, sink: asyncio.StreamWriter, link: Link) -> None:
        """Forward one direction of a connection, delaying each chunk as the link specifies.

        Reading continues while earlier chunks wait in a queue, so the delays of consecutive chunks overlap instead of
        adding up. All data read is delivered before returning, unless the receiver has disconnected.
        """
        queue: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(maxsize=256)
        loop = asyncio.get_running_loop()

        async def send() -> None:
            while True:
                due_s, data = await queue.get()
                if not data:
                    return
                await asyncio.sleep(max(0.0, due_s - loop.time()))
                await self._passable(link)
                sink.write(data)
                await sink.drain()

        sender = asyncio.create_task(send())
        free_s = 0.0
        try:
            while data := await source.read(CHUNK):
                self._capture.add(data)
                slow = self._slow.get(link)
                due_s = loop.time()
                if slow is not None:
                    if slow.bandwidth_kbps:
                        free_s = max(free_s, due_s) + len(data) * 8 / (slow.bandwidth_kbps * 1000)
                        due_s = free_s
                    due_s += (slow.delay_ms + slow.jitter_ms * self._rng.random()) / 1000
                await queue.put((due_s, data))
                if sender.done():
                    return
            await queue.put((0.0, b""))
            await sender
        except OSError:
            return
        finally:
            sender.cancel()
            await asyncio.gather(sender, return_exceptions=True)

    async def _passable(self, link: Link) -> None:
        if link in self._cut:
            async with self._changed:
                await self._changed.wait_for(lambda: link not in self._cut)

    def _owner(self, source_port: int, relay_port: int) -> str | None:
        """Return the node id or CLIENTS that opened the connection between these ports, or None if it is closed."""
        inode = _inode(source_port, relay_port)
        if inode is None:
            return None
        socket_name = f"socket:[{inode}]"
        for node_id, pid in list(self._pids.items()):
            with contextlib.suppress(OSError):
                for descriptor in Path(f"/proc/{pid}/fd").iterdir():
                    with contextlib.suppress(OSError):
                        if os.readlink(descriptor) == socket_name:
                            return node_id
        return CLIENTS


def _inode(local_port: int, remote_port: int) -> str | None:
    """Return the inode of the loopback socket that connects these ports. gRPC connects from IPv6 sockets.

    The local port alone is ambiguous: the kernel gives the same port to connections with different destinations.
    """
    local, remote = (f"{socket.htonl(0x7F000001):08X}:{port:04X}" for port in (local_port, remote_port))
    for table in ("/proc/net/tcp", "/proc/net/tcp6"):
        with contextlib.suppress(FileNotFoundError), open(table, encoding="ascii") as file:
            for line in file:
                fields = line.split()
                if fields[1].endswith(local) and fields[2].endswith(remote) and fields[9] != "0":
                    return fields[9]
    return None


async def main(file: Path) -> None:
    """Relay until standard input ends."""
    relay = Relay(Capture(file))
    decoder = msgspec.json.Decoder(Message)
    reader = asyncio.StreamReader(limit=1 << 22)
    loop = asyncio.get_running_loop()
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    while line := await reader.readline():
        await relay.take(decoder.decode(line))
        os.write(1, b"ok\n")


if __name__ == "__main__":
    asyncio.run(main(Path(sys.argv[1])))
