"""Sends requests to Holdfast and Vault, from a chosen loopback address."""

import contextlib
import http.client
import json
import ssl
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from urllib.parse import quote

from support.differential.comparison import Response
from support.differential.servers import prepare_cluster
from support.histories.dice import ADDRESSES
from support.processes.running import Running, running_cluster
from support.servers.vault_server import TOKEN, vault_server

_TIMEOUT_S = 120


class Pair(NamedTuple):
    """Each product's value. In a request, a product gets its own."""

    holdfast: Any
    vault: Any

    def map(self, function: Callable[[Any], Any]) -> Pair:
        return Pair(function(self.holdfast), function(self.vault))

    def field(self, section: str, name: str) -> Pair:
        """Return a field of two responses."""
        return self.map(lambda response: response.body[section][name])


def succeeded(response: Response) -> bool:
    return response.status < 300


class Product:
    """A client of one server. `requests` would take more CPU time than the servers do."""

    def __init__(self, side: int, root_token: str, connect: Callable[..., http.client.HTTPConnection]) -> None:
        self._side = side
        self._root_token = root_token
        self._connections = {address: connect(source_address=(address, 0), timeout=_TIMEOUT_S) for address in ADDRESSES}

    def send(self, *request: Any, **options: Any) -> Response:
        """Return the response to a request. The arguments are those of `begin`."""
        return _receive(self.begin(*request, **options))

    def begin(
        self,
        method: str,
        path: str | Pair,
        body: dict[str, Any] | None = None,
        *,
        token: str | Pair | None = None,
        query: str | Pair = "",
        address: str = ADDRESSES[0],
    ) -> http.client.HTTPConnection:
        """Send a request without waiting for its response. token: replaces the root token; "" for none."""
        headers = {"X-Vault-Token": self._root_token if token is None else self._own(token)}
        content = body and json.dumps({name: self._own(value) for name, value in body.items()})
        url = f"/v1/{quote(self._own(path))}?{self._own(query)}".removesuffix("?")
        connection = self._connections[address]
        connection.request(method, url, content or None, headers)
        return connection

    def disconnect(self) -> None:
        """Close the connections. The next request opens a new one."""
        for connection in self._connections.values():
            connection.close()

    def _own(self, value: Any) -> Any:
        return value[self._side] if isinstance(value, Pair) else value


def _receive(connection: http.client.HTTPConnection) -> Response:
    response = connection.getresponse()
    return Response(response.status, json.loads(response.read() or "null"))


class Products:
    """Both servers. log: the writes of the current history, for a failure's message."""

    def __init__(self, holdfast: Product, vault: Product) -> None:
        self.holdfast = holdfast
        self.vault = vault
        self.log: list[str] = []

    def send(self, *request: Any, **options: Any) -> Pair:
        """Return both responses. The arguments are those of `Product.begin`."""
        return Pair(self.holdfast.begin(*request, **options), self.vault.begin(*request, **options)).map(_receive)

    def require(self, *request: Any) -> Pair:
        """Send a request that must succeed."""
        responses = self.send(*request)
        assert all(map(succeeded, responses)), (request, responses)
        return responses

    def write(self, path: str | Pair, /, **body: Any) -> Pair:
        """Send a write that must succeed."""
        self.note(path, body)
        return self.require("POST", path, body)

    def configure(self, path: str, body: dict[str, Any]) -> bool:
        """Write random settings, unless Vault rejects their combination. Return whether they were written."""
        if not succeeded(self.vault.send("POST", path, body)):
            return False
        self.note(path, body)
        response = self.holdfast.send("POST", path, body)
        assert succeeded(response), f"only Vault accepts the write to {path}: {response}"
        return True

    def delete(self, path: str | Pair) -> None:
        self.note("delete", path)
        self.require("DELETE", path)

    def note(self, *parts: Any) -> None:
        self.log.append(" ".join(str(_abridge(part)) for part in parts))

    def disconnect(self) -> None:
        self.holdfast.disconnect()
        self.vault.disconnect()


def _abridge(value: Any) -> Any:
    if isinstance(value, dict):
        return {name: _abridge(item) for name, item in value.items() if name not in ("certificate", "jwt")}
    return value.holdfast if isinstance(value, Pair) else value


@contextlib.contextmanager
def start_products() -> Iterator[Products]:
    """Run one Holdfast node in Vault mode, and Vault."""
    with (
        vault_server() as vault,
        running_cluster(1, prepare_cluster) as running,
        connect_products(running, vault.address, Pair(running.token, TOKEN)) as products,
    ):
        yield products


@contextlib.contextmanager
def connect_products(running: Running, vault_url: str, tokens: Pair) -> Iterator[Products]:
    """Yield the clients of two running servers."""
    context = ssl.create_default_context(cafile=running.cluster.ca_file)
    ours = running.cluster.nodes[0].api_address
    theirs = vault_url.removeprefix("http://")
    products = Products(
        Product(0, tokens.holdfast, lambda **options: http.client.HTTPSConnection(ours, context=context, **options)),
        Product(1, tokens.vault, lambda **options: http.client.HTTPConnection(theirs, **options)),
    )
    try:
        yield products
    finally:
        products.disconnect()
