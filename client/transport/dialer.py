"""Opens the client's connections that do not use gRPC, and selects the port of an address that has none."""

import contextlib
import socket
import ssl
import time

from holdfast.client.config import ClientConfig
from holdfast.client.transport.proxies import find_route
from holdfast.common.http import Connection, HttpError, Limits, Response, TimedOut, UntrustedCertificate
from holdfast.common.network.connect import verifies_name

VAULT_MODE_HEADER = "X-Holdfast-Vault-Mode"

FIRST_PORT_S = 2.0
"""How long port 8200 may be silent before port 443 is probed."""

_PROBE_S = 5.0
_VERSION_MARK = b"+holdfast."


class Dialer:
    """Connects to the targets of a configuration, through their proxy. Its methods block, and raise HttpError."""

    def __init__(self, config: ClientConfig, tls: ssl.SSLContext | None) -> None:
        self._config = config
        self._tls = tls

    def open_socket(self, target: str, timeout_s: float) -> socket.socket:
        """Return a socket to the server, with TLS unless the address has http://."""
        with self._connection(self.select_port(target, timeout_s)) as connection:
            connection.connect(timeout_s)
            return connection.detach()

    def read_health(self, target: str, *, connect_s: float, total_s: float) -> Response:
        """Request sys/health without a token."""
        with self._connection(self._config.locate(target)) as connection:
            connection.connect(connect_s)
            limits = Limits(total_s=total_s, bytes_max=4096, truncate=True)
            headers = {VAULT_MODE_HEADER: "?"}
            return connection.request("GET", "/v1/sys/health?standbyok=true", limits=limits, headers=headers)

    def select_port(self, target: str, timeout_s: float) -> str:
        """Return the target's `host:port`. While neither port responds, this raises the error of 8200."""
        if not self._config.needs_port(target):
            return self._config.locate(target)
        expires_s = time.monotonic() + timeout_s
        ports = self._config.ports
        assert ports is not None
        try:
            self._handshake(target, min(FIRST_PORT_S, timeout_s / 3))
        except HttpError as error:
            if self._finds_holdfast(ports.fallback, min(_PROBE_S, timeout_s / 3)):
                return ports.select(ports.fallback)
            if not isinstance(error, TimedOut):
                raise
            self._handshake(target, expires_s - time.monotonic())
        return ports.select(target)

    def _handshake(self, address: str, timeout_s: float) -> None:
        # A server with the wrong certificate has responded too. The call reports that error.
        with self._connection(address) as connection, contextlib.suppress(UntrustedCertificate):
            connection.connect(timeout_s)

    def _finds_holdfast(self, address: str, timeout_s: float) -> bool:
        if not verifies_name(self._tls):
            return False
        try:
            return is_holdfast(self.read_health(address, connect_s=timeout_s, total_s=timeout_s))
        except HttpError:
            return False

    def _connection(self, address: str) -> Connection:
        url = self._config.url(address)
        proxy = find_route(url, self._config.proxy_url).proxy
        return Connection(url, tls=self._tls, server_name=self._config.tls_server_name, proxy=proxy, tunnel=True)


def is_holdfast(health: Response) -> bool:
    """Return whether a response of `Dialer.read_health` comes from a Holdfast node."""
    return _VERSION_MARK in health.body or VAULT_MODE_HEADER in health.headers
