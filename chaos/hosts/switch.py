"""A user-space layer-2 switch, run as a separate process: `python -m holdfast.chaos.hosts.switch SEED FILE`.

Each line on standard input is a `Message` and is acknowledged on standard output once it is applied. The switch reads
and writes raw Ethernet frames (AF_PACKET), identifies each endpoint by its configured MAC address, and forwards each
frame according to the state of its link. Received frames are also captured in FILE. The switch exits at end of input.
"""

import heapq
import itertools
import os
import select
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path

import msgspec

from holdfast.chaos.hosts.capture import ETH_P_ALL, Capture
from holdfast.chaos.hosts.contract import Link, LinkImpairment, LinkState
from holdfast.chaos.seeded_random import Random, seeded

# The link impairment model. It does no I/O: it takes the time and a random generator, and returns send times.

QUEUE_S_MAX = 1.0
"""A packet that would queue longer than this for bandwidth is dropped, as in a router."""

HEADERS = 14 + 20 + 20
"""The size of the Ethernet, IPv4 and TCP headers. They are never corrupted, so that the packet is still delivered."""


class ImpairedLink:
    """One direction of one link."""

    def __init__(self, quality: LinkImpairment, rng: Random) -> None:
        self.quality = quality
        self._rng = rng
        self._free_at_s = 0.0

    def pass_on(self, frame: bytes, now_s: float) -> list[tuple[float, bytes]]:
        """Return (send time, frame) for each copy to deliver, or an empty list if the frame is lost."""
        quality, rng = self.quality, self._rng
        if rng.random() < quality.loss:
            return []
        if rng.random() < quality.corrupt:
            frame = self._corrupted(frame)
        sent: list[tuple[float, bytes]] = []
        for _ in range(1 + (rng.random() < quality.duplicate)):
            at_s = self._through_bandwidth(len(frame), now_s)
            if at_s is None:
                continue
            if rng.random() >= quality.reorder:
                at_s += (quality.delay_ms + quality.jitter_ms * rng.random()) / 1000
            sent.append((at_s, frame))
        return sent

    def _through_bandwidth(self, size: int, now_s: float) -> float | None:
        if not self.quality.bandwidth_kbps:
            return now_s
        begins_s = max(now_s, self._free_at_s)
        if begins_s - now_s > QUEUE_S_MAX:
            return None
        self._free_at_s = begins_s + size * 8 / (self.quality.bandwidth_kbps * 1000)
        return self._free_at_s

    def _corrupted(self, frame: bytes) -> bytes:
        if len(frame) <= HEADERS:
            return frame
        damaged = bytearray(frame)
        damaged[self._rng.randrange(HEADERS, len(damaged))] ^= 1 << self._rng.randrange(8)
        return bytes(damaged)


PACKET_OUTGOING = 4
FRAMES_PER_BATCH = 64
RECEIVE_BUFFER = 4 * 1024 * 1024


class Port(msgspec.Struct, frozen=True):
    """A switch port: the endpoint's name, the switch-side interface and the endpoint's MAC address in hexadecimal."""

    end: str
    interface: str
    mac: str


class Message(msgspec.Struct, frozen=True):
    """A control message: ports to add, cut links as (source, target), and impaired links."""

    ports: list[Port] = []  # msgspec copies mutable defaults
    cut: list[tuple[str, str]] = []
    quality: list[tuple[str, str, LinkImpairment]] = []


def message(state: LinkState, ports: list[Port] | None = None) -> bytes:
    """Encode the network state as a control message line."""
    cut = [(link.source, link.target) for link in sorted(state.cut)]
    quality = [(link.source, link.target, quality) for link, quality in sorted(state.quality.items())]
    return msgspec.json.encode(Message(ports or [], cut, quality)) + b"\n"


class Switch:
    """Forwards Ethernet frames between ports."""

    def __init__(self, seed: int, now_s: Callable[[], float], capture: Capture) -> None:
        self._capture = capture
        self._seed = seed
        self._now_s = now_s
        self._sockets: dict[str, socket.socket] = {}
        self._by_fd: dict[int, str] = {}
        self._by_mac: dict[bytes, str] = {}
        self._cut: frozenset[Link] = frozenset()
        self._bad: dict[Link, ImpairedLink] = {}
        self._waiting: list[tuple[float, int, str, bytes]] = []
        self._numbers = itertools.count()

    def take(self, news: Message) -> list[int]:
        """Apply a control message and return the file descriptors of the new ports."""
        self._cut = frozenset(Link(*pair) for pair in news.cut)
        qualities = {Link(source, target): quality for source, target, quality in news.quality}
        unchanged = {link: bad for link, bad in self._bad.items() if qualities.get(link) == bad.quality}
        self._bad = {
            link: unchanged.get(link) or ImpairedLink(quality, seeded(self._seed, "link", *link))
            for link, quality in qualities.items()
        }
        return [self._add(port) for port in news.ports]

    def arrived(self, fd: int) -> None:
        """Read and forward the frames that are pending on a port."""
        source = self._by_fd[fd]
        for _ in range(FRAMES_PER_BATCH):
            try:
                frame, address = self._sockets[source].recvfrom(65536)
            except BlockingIOError, OSError:
                return
            if address[2] == PACKET_OUTGOING:  # sent by this switch
                continue
            self._capture.add(frame)
            destination = self._by_mac.get(frame[:6])
            for target in [destination] if destination is not None else self._sockets:
                if target != source:
                    self._pass_on(Link(source, target), frame)

    def send_due(self) -> float | None:
        """Send the frames that are due. Return the seconds until the next frame is due, or None if none is queued."""
        now_s = self._now_s()
        while self._waiting and self._waiting[0][0] <= now_s:
            _, _, target, frame = heapq.heappop(self._waiting)
            self._send(target, frame)
        return max(0.0, self._waiting[0][0] - now_s) if self._waiting else None

    def _add(self, port: Port) -> int:
        sock = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        sock.bind((port.interface, 0))
        sock.setblocking(False)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER)
        self._sockets[port.end] = sock
        self._by_fd[sock.fileno()] = port.end
        self._by_mac[bytes.fromhex(port.mac.replace(":", ""))] = port.end
        return sock.fileno()

    def _pass_on(self, link: Link, frame: bytes) -> None:
        if link in self._cut:
            return
        if (bad := self._bad.get(link)) is None:
            self._send(link.target, frame)
            return
        now_s = self._now_s()
        for at_s, copy in bad.pass_on(frame, now_s):
            if at_s <= now_s:
                self._send(link.target, copy)
            else:
                heapq.heappush(self._waiting, (at_s, next(self._numbers), link.target, copy))

    def _send(self, target: str, frame: bytes) -> None:
        try:
            self._sockets[target].send(frame)
        except OSError:  # the queue is full or the interface was removed: drop the frame, as a real network would
            return


def main(seed: int, file: Path) -> None:
    """Switch frames until standard input ends."""
    decoder = msgspec.json.Decoder(Message)
    switch = Switch(seed, time.monotonic, Capture(file))
    poll = select.epoll()
    poll.register(0, select.EPOLLIN)
    pending = b""
    while True:
        due_s = switch.send_due()
        for fd, _ in poll.poll(-1 if due_s is None else due_s):
            if fd != 0:
                switch.arrived(fd)
                continue
            if not (data := os.read(0, 1 << 20)):
                return
            *lines, pending = (pending + data).split(b"\n")
            for line in lines:
                for new in switch.take(decoder.decode(line)):
                    poll.register(new, select.EPOLLIN)
                os.write(1, b"ok\n")


if __name__ == "__main__":
    main(int(sys.argv[1]), Path(sys.argv[2]))
