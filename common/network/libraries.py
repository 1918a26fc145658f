"""Makes urllib3, which the clouds' SDKs use, and gRPC connect like everything else."""

import math
import socket
import ssl
from typing import Any
from urllib.parse import urlsplit

from urllib3.connection import HTTPConnection, HTTPSConnection
from urllib3.exceptions import ConnectTimeoutError, NewConnectionError
from urllib3.util import Timeout, resolve_cert_reqs

from holdfast.common.network.connect import find_reachable, open_socket

_URLLIB3_CONNECT = HTTPConnection._new_conn  # noqa: SLF001

_COMMON_OPTIONS = ((socket.IPPROTO_TCP, socket.TCP_NODELAY, 1), (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1))


def route_urllib3() -> None:
    """Replace how urllib3 connects in this process, which must be Holdfast's own. The SDKs have no setting for it."""
    HTTPConnection._new_conn = _connect  # type: ignore[method-assign]  # noqa: SLF001


def _connect(self: Any) -> socket.socket:
    if self.source_address or any(option not in _COMMON_OPTIONS for option in self.socket_options or ()):
        return _URLLIB3_CONNECT(self)  # a Python plugin's own settings, which the race would drop
    host = self._dns_host.strip("[]")
    timeout_s = Timeout.resolve_default_timeout(self.timeout) or math.inf
    is_direct_tls = isinstance(self, HTTPSConnection) and self.proxy is None and self.assert_hostname is not False
    verified = is_direct_tls and resolve_cert_reqs(self.cert_reqs) == ssl.CERT_REQUIRED
    try:
        return open_socket(host, self.port, verified=verified, timeout_s=timeout_s)
    except TimeoutError as error:
        raise ConnectTimeoutError(self, str(error)) from error
    except (OSError, ValueError) as error:
        raise NewConnectionError(self, str(error)) from error


def grpc_target(address: str, timeout_s: float) -> tuple[str, dict[str, str]]:
    """Return a numeric target for a short-lived TLS channel to host:port, and the options that verify the host's name.

    Raises as `open_socket` does.
    """
    parts = urlsplit(f"//{address}")
    host = parts.hostname or ""
    port = parts.port or 443
    found = find_reachable(host, port, verified=True, timeout_s=timeout_s)[0]
    if found == host:
        return address, {}
    return f"[{found}]:{port}" if ":" in found else f"{found}:{port}", {"grpc.ssl_target_name_override": host}
