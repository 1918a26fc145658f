"""Connections in memory below the product's `PeerNetwork`, whose sessions, admission and redialling are real."""

import asyncio
import contextvars
import itertools
import random
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from types import SimpleNamespace
from typing import Any
from unittest import mock

from support.virtual.replication_sim.environment import CLUSTER_NAME
from support.virtual.replication_sim.simulated_node import SimulatedHost

from holdfast.cluster.peer import network, session
from holdfast.cluster.peer.dialer import Dialer
from holdfast.cluster.peer.tls import Contexts, Kind
from holdfast.server.assembly import machine

LATENCY_S = 0.001
DEAD_PEER_S = 2.0
"""How long TCP takes to notice that nothing arrives any more."""


class Stream:
    """One end of an authenticated connection: the part of `asyncio.Transport` that a session uses."""

    other: Stream

    def __init__(self, port: Port, peer: str, kind: Kind, protocol: asyncio.Protocol) -> None:
        self.port = port
        self.peer = peer
        self._protocol = protocol
        self._arriving: deque[Callable[[], None]] = deque()
        self._is_open = True
        self._information = {
            "peername": (peer, 0),
            "peercert": {"subject": ((("commonName", peer),),)},
            "ssl_object": SimpleNamespace(selected_alpn_protocol=lambda: kind.value),
        }
        self.is_broken = False
        """Whether what this end sends is lost."""
        port.streams[self] = None

    def get_extra_info(self, name: str) -> Any:
        return self._information.get(name)

    def write(self, data: bytes) -> None:
        if self._is_open and not self.is_broken:
            self.other.deliver(partial(self.other.receive, bytes(data)))

    def close(self) -> None:
        if self._is_open:
            self._is_open = False
            del self.port.streams[self]
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None, context=self.port.context)
            if not self.is_broken:
                self.other.deliver(self.other.close)

    abort = close

    def receive(self, data: bytes) -> None:
        if self._is_open:
            self._protocol.data_received(data)

    def deliver(self, event: Callable[[], None]) -> None:
        """Run an event in this end's process, after the earlier ones. Timers of one instant have no fixed order."""
        self._arriving.append(event)
        asyncio.get_running_loop().call_later(LATENCY_S, lambda: self._arriving.popleft()(), context=self.port.context)

    def break_link(self) -> None:
        self.is_broken = True
        asyncio.get_running_loop().call_later(DEAD_PEER_S, self.close, context=self.port.context)


class Port:
    """Replaces the `Listener` of one process, and owns all its connections."""

    handshakes = 0

    def __init__(self, streams: Streams, bind: str, *, make_session: Callable[[int], Any], **_options: object) -> None:
        self._ports = streams.ports
        self._make_session = make_session
        self._sequence = itertools.count(1)
        self.address = bind
        self.name = CLUSTER_NAME.get()
        self.context = contextvars.copy_context()
        self.streams: dict[Stream, None] = {}

    async def start(self) -> None:
        self._ports[self.name] = self

    async def stop(self) -> None:
        self.close()

    def close(self) -> None:
        if self._ports.get(self.name) is self:
            del self._ports[self.name]
        for stream in list(self.streams):
            stream.close()

    def accept(self, caller: Port, kind: Kind, protocol: asyncio.Protocol) -> Stream:
        """Connect a caller's protocol to a new session, and return the caller's end."""
        accepted = self._make_session(next(self._sequence))
        near, far = Stream(caller, self.name, kind, protocol), Stream(self, caller.name, kind, accepted)
        near.other, far.other = far, near
        far.deliver(partial(accepted.connection_made, far))
        protocol.connection_made(near)
        return near


class StreamNetwork(network.PeerNetwork):
    """Adds the methods by which a `Cluster` switches its node on and off."""

    def open_sessions(self) -> None:
        """Do nothing: the node dials its peers."""

    def close_sessions(self) -> None:
        self._listener.close()


class Streams:
    """The connections between all nodes. A node's host name is its ID."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng
        self.ports: dict[str, Port] = {}
        self._isolated: frozenset[str] = frozenset()

    def isolate(self, *names: str) -> None:
        """Separate these nodes from the others. Without names, heal the partition."""
        self._isolated = frozenset(names)
        for port in self.ports.values():
            for stream in port.streams:
                if not self._connects(port.name, stream.peer):
                    stream.break_link()

    def _connects(self, first: str, second: str) -> bool:
        return (first in self._isolated) == (second in self._isolated)

    async def _connect(self, dialer: Dialer, host: str) -> str:
        """Replace the TCP handshake, which succeeds even if the listening process is paused."""
        await asyncio.sleep(LATENCY_S * self._rng.uniform(1, 3))
        if not self._connects(CLUSTER_NAME.get(), host):
            await asyncio.sleep(dialer._limits.connect_timeout_s)
            raise TimeoutError
        if host not in self.ports:
            raise ConnectionRefusedError
        return host

    async def _authenticate(self, create: Callable[[], Any], *, sock: str, ssl: Kind, **_options: object) -> Any:
        """Replace the TLS handshake, which needs the other process to run."""
        name, port = CLUSTER_NAME.get(), self.ports[sock]
        responded = asyncio.Event()
        asyncio.get_running_loop().call_later(2 * LATENCY_S, responded.set, context=port.context)
        await responded.wait()
        if name not in self.ports or self.ports.get(sock) is not port or not self._connects(name, sock):
            raise ConnectionResetError
        protocol = create()
        return port.accept(self.ports[name], ssl, protocol), protocol

    @contextmanager
    def installed(self) -> Iterator[None]:
        """Give every node that starts in the block the product's peer network, on these connections."""
        contexts = Contexts(None, {kind: kind for kind in Kind}, 0.0)
        replacements = (
            (SimulatedHost, "connect_peers", machine.Machine.connect_peers),
            (machine, "PeerNetwork", partial(StreamNetwork, jitter=self._rng.random)),
            (network, "Listener", partial(Port, self)),
            (network, "load_contexts", lambda *_arguments, **_options: contexts),
            (network, "time", SimpleNamespace(monotonic=asyncio.get_running_loop().time)),
            (session, "tune", lambda _socket, _limits: None),
            (session, "trust_anchor", lambda _transport: ""),
            (Dialer, "_connect", lambda dialer, host, _port: self._connect(dialer, host)),
            (asyncio.get_running_loop(), "create_connection", self._authenticate),
        )
        with ExitStack() as stack:
            for owner, name, value in replacements:
                stack.enter_context(mock.patch.object(owner, name, value))
            yield
