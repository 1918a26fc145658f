"""A server's address, as Vault's command reads it. Does no I/O."""

from typing import NamedTuple
from urllib.parse import urlsplit

from holdfast.client.config import DEFAULT_ADDRESS, HTTPS_PORT, parse_address
from holdfast.client.local_errors import LocalError
from holdfast.client.system import require_unix

_DEFAULT_PORTS = {"https": HTTPS_PORT, "http": 80}
_UNIX = "unix://"


class Address(NamedTuple):
    """Where requests go."""

    origin: str
    """`scheme://host:port`."""
    prefix: str = ""
    """The path before `/v1/`."""
    socket_path: str = ""
    """The Unix socket to connect to instead of the origin's host."""


def parse_vault_address(text: str) -> Address:
    """Parse the value of VAULT_ADDR or `-address`. Without a scheme, it uses TLS and port 8200. Raises LocalError."""
    if text.startswith(_UNIX):
        require_unix("an address with unix://")
        return Address("http://localhost:80", socket_path=text.removeprefix(_UNIX))
    if "," in text:
        raise LocalError("the address must be one URL. Only `holdfast` takes a list.", field="addresses")
    if "://" not in text:
        return Address(f"https://{parse_address(text or DEFAULT_ADDRESS)}")
    try:
        parts = urlsplit(text)
        port = _DEFAULT_PORTS[parts.scheme]
    except KeyError, ValueError:
        raise LocalError("the address must be a URL with https://, http:// or unix://.", field="addresses") from None
    return Address(f"{parts.scheme}://{parse_address(parts.netloc.rpartition('@')[2], port)}", parts.path.rstrip("/"))
