"""Validates the parameters of join requests: node ids, hosts, addresses and keys."""

import binascii
import ipaddress
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, ClassVar

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import Texts
from holdfast.proto.errors import InvalidArgument
from holdfast.server.config import NODE_ID_PATTERN, NODE_ID_RULE, Address, parse_address
from holdfast.server.join import join_token

HOSTS_MAX = 16

LOOPBACK_REMEDY = (
    "First give the leader addresses that other machines can reach: see docs/operations/members.md#change-an-address."
    " If you use a tunnel, start it first"
)


def node_id_of(text: str, *, field: str = "node_id", empty_ok: bool = False) -> str:
    """Validate and return a node id. empty_ok: whether it may be empty. Raises InvalidArgument."""
    if not text and empty_ok:
        return ""
    if not NODE_ID_PATTERN.fullmatch(text) or text == "ca":
        raise InvalidArgument(f'{field} is not a valid node id: use {NODE_ID_RULE}, and not "ca"', field=field)
    return text


@dataclass(frozen=True, kw_only=True)
class Hosts(Texts):
    """Host names and IP addresses."""

    count_max: int = HOSTS_MAX
    kind: ClassVar[str] = "list of hosts"

    def read(self, value: Any, name: str) -> Any:
        """Parse the value into a tuple of hosts. Raises InvalidArgument."""
        try:
            return tuple(
                parse_address(f"[{text}]:1" if ":" in text else f"{text}:1").host for text in super().read(value, name)
            )
        except ValueError:
            raise InvalidArgument(f"an item of {name} is neither a host name nor an IP address", field=name) from None


def secret_of(data: Mapping[str, Any]) -> bytes:
    """Return the join token's secret from the request. Raises InvalidArgument."""
    try:
        secret = bytes.fromhex(data["secret"])
    except ValueError:
        secret = b""
    if len(secret) != join_token.SECRET_BYTES:
        raise InvalidArgument("the secret of a join token is 64 hexadecimal digits", field="secret")
    return secret


def public_key_of(data: Mapping[str, Any]) -> ec.EllipticCurvePublicKey:
    """Return the CSR's public key after verifying the CSR's signature. Raises InvalidArgument."""
    try:
        request = x509.load_der_x509_csr(decode_padded(data["certificate_request"]))
        genuine, key = request.is_signature_valid, request.public_key()
    except ValueError, TypeError, binascii.Error:
        raise InvalidArgument("cannot parse the CSR", field="certificate_request") from None
    if not genuine or not isinstance(key, ec.EllipticCurvePublicKey) or not isinstance(key.curve, ec.SECP256R1):
        raise InvalidArgument("the CSR is not signed with a P-256 key", field="certificate_request")
    return key


def address_of(data: Mapping[str, Any], field: str) -> Address:
    """Parse an address that other machines can connect to. Raises InvalidArgument."""
    try:
        address = parse_address(data[field])
    except ValueError as error:
        raise InvalidArgument(f"{field}: {error}", field=field) from None
    if address.unspecified:
        raise InvalidArgument(f"{field} is not an address that other machines can connect to", field=field)
    return address


def is_ip(host: str) -> bool:
    """Whether a host is an IP address."""
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def as_compared(host: str) -> str:
    """Normalize a host for comparison: lower-case a name, strip its trailing dot, and unwrap an IPv4-mapped address."""
    if is_ip(host):
        address = ipaddress.ip_address(host)
        mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
        return str(mapped or address)
    return host.rstrip(".").lower()


def is_loopback(host: str) -> bool:
    """Return whether a host is localhost or a loopback address."""
    return as_compared(host) == "localhost" or (is_ip(host) and ipaddress.ip_address(host).is_loopback)


def has_loopback_host(address: str) -> bool:
    """Return whether a text is host:port with a loopback host."""
    try:
        return is_loopback(parse_address(address).host)
    except ValueError:
        return False
