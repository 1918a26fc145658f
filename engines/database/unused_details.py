"""The connection parameters that no driver uses. As in Vault, a read returns them in `connection_details`."""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common.insecure import Risk
from holdfast.core.mounts.misspelled_parameters import check_unknown
from holdfast.core.plugin import Field
from holdfast.proto.errors import InvalidArgument

_BYTES_MAX = 64 * 1024

_OMITTED = ("name", "service_account_json")
"""The parameters that Vault does not return."""

_CREDENTIAL_NAME = re.compile(r"pass|pwd|secret|token|key|cred(?!entials_rotate)|auth|json|pem|dsn", re.IGNORECASE)
_CREDENTIAL_TEXT = re.compile(
    r"PRIVATE KEY|(?:pass|pwd|secret|token|key)\w{0,16}\\?\"?\s?[=:]|:[^:@\s]+@", re.IGNORECASE
)

_TLS_NAME = re.compile(r"tls|ssl|x509|cert|verify|encrypt|(?:^|_)ca(?:_|$)", re.IGNORECASE)
_RELAXING_NAME = re.compile("insecure|skip", re.IGNORECASE)


def risks(details: Mapping[str, Any]) -> list[Risk]:
    """Return a risk if a parameter seems to ask for TLS or verification. Vault ignores such a parameter too."""
    if not any(_requests_tls(name, value) for name, value in details.items()):
        return []
    problem = "an unknown parameter looks like a TLS setting, but has no effect"  # its name may be a secret
    remedy = "set it to an empty string, and use tls_ca, tls_certificate_key or an option in connection_url"
    return [Risk("other_details", problem, remedy)]


def check_unused(details: Mapping[str, Any], declared: Mapping[str, Field]) -> None:
    """Raise InvalidArgument for a parameter that the driver would ignore although it plainly should have an effect."""
    check_unknown({name: value for name, value in details.items() if name not in declared}, declared)
    if any(_requests_tls(name, value) for name, value in details.items()):
        raise InvalidArgument(
            "a parameter looks like a TLS setting, but this driver has no such parameter: put sslmode or tls in"
            " connection_url, and certificates in tls_ca and tls_certificate_key",
            field="other_details",
        )


def _requests_tls(name: str, value: Any) -> bool:
    is_set = bool(value) and str(value).lower() not in ("0", "false", "disable", "disabled")
    return is_set and bool(_TLS_NAME.search(name)) and not _RELAXING_NAME.search(name)


def storable(details: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters that a read may return: none whose name or value looks like a credential."""
    return {name: value for name, value in details.items() if name not in _OMITTED and _is_storable(name, value)}


def check_size(details: Mapping[str, Any]) -> None:
    """Raise InvalidArgument if the details that a connection has accumulated are too large."""
    if len(msgspec.msgpack.encode(details)) > _BYTES_MAX:
        raise InvalidArgument(
            f"the connection's unknown parameters are over {_BYTES_MAX} bytes long: set them to empty strings",
            field="other_details",
        )


def _is_storable(name: str, value: Any) -> bool:
    try:
        msgspec.msgpack.encode({name: value})
        text = msgspec.json.encode(value).decode()
    except TypeError, ValueError, OverflowError, RecursionError:
        return False
    if not value or isinstance(value, bool):
        return True
    return len(text) <= _BYTES_MAX and not (_CREDENTIAL_NAME.search(name) or _CREDENTIAL_TEXT.search(text))
