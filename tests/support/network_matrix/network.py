"""Two name servers, a firewall, a proxy and two CAs, in namespaces that have only loopback.

Each cell has its own name and addresses, from which relays lead to servers on 127.0.0.1. An impairment affects only one
name, so cells can run concurrently.
"""

import asyncio
import contextlib
import functools
import socket
import ssl
import subprocess
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any

import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
from support.pytest_plugins.prerequisites import require

LOOPBACK = "127.0.0.1"
DEAD = "10.9.0.1"
DEAD_IPV6 = "2001:db8::9"
DIRECT = "direct.test"
"""The domain in NO_PROXY."""
PROXIED = "proxied.test"
PROXY_PORT = 3128
FORGET_S = 35
"""When the firewall forgets an idle connection. Go's HTTP clients send keepalives after 30 s."""

_NAME_SERVERS = ("127.0.0.53", "127.0.0.54")
_RULES = f"""table inet matrix {{ chain input {{ type filter hook input priority 0
    ip daddr {DEAD} drop
    ip6 daddr {DEAD_IPV6} drop
    ip daddr 10.3.0.0/16 ct state invalid drop
}}
}}
"""


def _run(command: str, stdin: str = "") -> None:
    program, *arguments = command.split()
    subprocess.run([require(program), *arguments], input=stdin.encode(), check=True, capture_output=True)


class Authority:
    """A CA, and its certificate for all names."""

    def __init__(self, stem: Path) -> None:
        self.file = f"{stem}.crt"
        self._leaf = (f"{stem}-server.crt", f"{stem}-server.key")
        create = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        _run(f"{create} -subj /CN={stem.name} -out {self.file} -keyout {stem}.key -addext keyUsage=keyCertSign")
        _run(
            f"{create} -subj /CN=server -out {self._leaf[0]} -keyout {self._leaf[1]} -CA {self.file} -CAkey {stem}.key"
            f" -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:*.{DIRECT},DNS:*.{PROXIED},IP:{LOOPBACK}"
        )
        self.pem = Path(self.file).read_text()

    def context(self, *protocols: str) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(*self._leaf)
        context.set_alpn_protocols(protocols)
        return context


class _Datagrams(asyncio.DatagramProtocol):
    def __init__(self, handle: Callable[[bytes, Callable[[bytes], None]], None]) -> None:
        self._handle = handle

    def connection_made(self, transport: Any) -> None:
        self._transport = transport

    def datagram_received(self, data: bytes, sender: Any) -> None:
        self._handle(data, lambda reply: self._transport.sendto(reply, sender))


async def serve_datagrams(host: str, port: int, handle: Callable[[bytes, Callable[[bytes], None]], None]) -> Any:
    """Pass each datagram to a function, with a function that replies. Return the transport."""
    return (await asyncio.get_running_loop().create_datagram_endpoint(lambda: _Datagrams(handle), (host, port)))[0]


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, count: Callable[[], Any] = int) -> None:
    with contextlib.closing(writer), contextlib.suppress(OSError):
        while data := await reader.read(65_536):
            count()
            writer.write(data)
            await writer.drain()


class Host:
    """A name, and the three addresses at which its servers respond."""

    def __init__(self, number: int, domain: str) -> None:
        self.name = f"host-{number}.{domain}"
        self.usual, self.new, self.firewalled = (f"10.{net}.{number // 250}.{number % 250 + 1}" for net in (1, 2, 3))
        self.received: Counter[str] = Counter()
        """How often each address has received data."""
        self._clients: dict[asyncio.StreamWriter, object] = {}
        """With its task, to which the event loop has only a weak reference."""
        self.repair()

    def repair(self) -> None:
        """End all impairments."""
        self.addresses = [self.usual]
        self.has_dead_name_server = False
        self.has_dns_outage = False
        self.is_behind_proxy = False

    def disconnect(self) -> None:
        for client in self._clients:
            client.transport.abort()

    async def expose(
        self, port: int, tls: ssl.SSLContext | None = None, *, is_postgresql: bool = False, inner_tls: Any = None
    ) -> str:
        """Relay a TCP port, and return NAME:PORT. tls: terminated here. inner_tls: for a server that requires it."""

        async def relay(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            self._clients[writer] = asyncio.current_task()
            count = functools.partial(self.received.update, writer.get_extra_info("sockname")[:1])
            with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
                if tls and is_postgresql:
                    await reader.readexactly(8)  # SSLRequest
                    writer.write(b"S")
                    await writer.start_tls(tls)
                responses, server = await asyncio.open_connection(LOOPBACK, port, ssl=inner_tls)
                await asyncio.gather(_copy(reader, server, count), _copy(responses, writer))
            del self._clients[writer]

        for address in (self.usual, self.new, self.firewalled):
            await asyncio.start_server(relay, address, port, ssl=None if is_postgresql else tls)
        return f"{self.name}:{port}"

    async def expose_udp(self, port: int) -> str:
        """Relay a UDP port, for one client at a time."""
        replies: list[Callable[[bytes], None]] = []
        server = await serve_datagrams(LOOPBACK, 0, lambda data, _: replies[0](data))

        def relay(address: str, data: bytes, reply: Callable[[bytes], None]) -> None:
            self.received[address] += 1
            replies[:] = [reply]
            server.sendto(data, (LOOPBACK, port))

        for address in (self.usual, self.new, self.firewalled):
            await serve_datagrams(address, port, functools.partial(relay, address))
        return f"{self.name}:{port}"


class Network:
    """private_ca: trusted only where it is configured. system_ca: trusted through the environment."""

    def __init__(self, directory: Path) -> None:
        assert [name for _, name in socket.if_nameindex()] == ["lo"], "the matrix needs its own namespaces"
        self._hosts: dict[str, Host] = {}
        self.private_ca = Authority(directory / "private-ca")
        self.system_ca = Authority(directory / "system-ca")
        (directory / "resolv.conf").write_text("".join(f"nameserver {address}\n" for address in _NAME_SERVERS))
        _run(f"mount --bind {directory}/resolv.conf /etc/resolv.conf")
        _run("ip link set lo up")
        _run("ip route add local 10.0.0.0/8 dev lo")
        _run(f"ip address add {DEAD_IPV6} dev lo nodad")
        _run("ip address add 192.0.2.1 dev lo")  # or AI_ADDRCONFIG would hide IPv4
        _run("nft -f -", _RULES)
        Path("/proc/sys/net/netfilter/nf_conntrack_tcp_loose").write_text("0")
        Path("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established").write_text(str(FORGET_S))

    async def start(self) -> None:
        for address in _NAME_SERVERS:
            await serve_datagrams(address, 53, functools.partial(self._answer, address))
        await asyncio.start_server(self._tunnel, LOOPBACK, PROXY_PORT)

    def add_host(self, domain: str) -> Host:
        host = Host(len(self._hosts), domain)
        self._hosts[host.name] = host
        return host

    def _answer(self, server: str, query: bytes, reply: Callable[[bytes], None]) -> None:
        response = dns.message.make_response(dns.message.from_wire(query), recursion_available=True)
        [question] = response.question
        host = self._hosts.get(question.name.to_text(omit_final_dot=True).lower())
        kind = dns.rdatatype.to_text(question.rdtype)
        if host is None:
            response.set_rcode(dns.rcode.NXDOMAIN)
        elif host.has_dns_outage or (host.has_dead_name_server and server == _NAME_SERVERS[0]):
            return
        elif found := [address for address in host.addresses if kind == ("AAAA" if ":" in address else "A")]:
            response.answer.append(dns.rrset.from_text_list(question.name, 5, "IN", kind, found))
        reply(response.to_wire(want_shuffle=False))

    async def _tunnel(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.closing(writer), contextlib.suppress(OSError, EOFError):
            name, _, port = (await reader.readuntil(b"\r\n\r\n")).decode().split()[1].rpartition(":")
            if name not in self._hosts or not self._hosts[name].is_behind_proxy:
                writer.write(b"HTTP/1.1 403 Forbidden\r\n\r\n")
                return
            responses, server = await asyncio.open_connection(self._hosts[name].usual, int(port))
            writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
            await asyncio.gather(_copy(reader, server), _copy(responses, writer))
