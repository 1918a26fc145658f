"""What a row declares, and what one cell of the matrix can use."""

import asyncio
import contextlib
import ssl
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from support.network_matrix.network import Authority, Host, Network
from support.network_matrix.nodes import CallFailed, Node, retry
from support.network_matrix.web import HTTP_PORT, HTTPS_PORT, Web

Call = Callable[[], Awaitable[Any]]


@dataclass(frozen=True, kw_only=True)
class Row:
    """A kind of connection."""

    set_up: Callable[[Cell], Awaitable[Call]]
    """Returns a repeatable call that needs the connection."""
    uses_proxy: bool = False
    is_in_vault: bool = True
    """False if Vault's free edition lacks it, or cannot be pointed at a mock."""
    is_udp: bool = False
    has_tls: bool = True
    remembers_addresses: bool = True
    is_sequential: bool = False
    """Whether its cells would disturb each other."""
    is_permanent: bool = False
    """Whether the name is in a node's file. It is then set up once, and each cell breaks its connections."""


@dataclass
class World:
    """Everything that the cells share."""

    directory: Path
    network: Network
    web: Web
    stack: contextlib.ExitStack
    _started: dict[str, asyncio.Future[Any]] = field(default_factory=dict)

    async def once(self, name: str, start: Call) -> Any:
        if name not in self._started:
            self._started[name] = asyncio.ensure_future(start())
        return await self._started[name]

    async def server(self, name: str, run: Callable[[Path], Any]) -> Any:
        """Enter a server's context manager on first use."""
        (directory := self.directory / name).mkdir(exist_ok=True)
        return await self.once(name, lambda: asyncio.to_thread(self.stack.enter_context, run(directory)))


@dataclass(kw_only=True)
class Cell:
    """One product's connection of one kind."""

    world: World
    product: str
    host: Host
    uses_tls: bool
    dialer: Node | None = None
    """The node to restart during a DNS outage."""

    @property
    def ca(self) -> Authority:
        return self.world.network.private_ca

    @property
    def tls(self) -> ssl.SSLContext | None:
        return self.ca.context() if self.uses_tls else None

    def new_node(self, *host: str) -> Node:
        return Node(self.product, self.world.network, self.world.directory, *host)

    async def node(self, name: str, **settings: Any) -> Node:
        """Return an unsealed node, which the cells that ask for the same name share."""

        async def start() -> Node:
            node = self.new_node()
            await node.start(**settings)
            await node.initialize()
            return node

        return await self.world.once(f"{self.product} {name}", start)

    async def url(self, *, has_ca_setting: bool = True) -> str:
        """Return the URL of the HTTP server."""
        if not self.uses_tls:
            await self.host.expose(HTTP_PORT)
            return f"http://{self.host.name}"
        authority = self.ca if has_ca_setting else self.world.network.system_ca
        return f"https://{await self.host.expose(HTTPS_PORT, authority.context())}"

    async def wait_for_text(self, text: str, timeout_s: float) -> None:
        """Wait until the HTTP server or the log receiver has received a text."""

        async def check() -> None:
            if text.encode() not in self.world.web.received:
                raise CallFailed("the server received nothing")

        await retry(check, timeout_s, 0.2)
