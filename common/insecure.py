"""Insecure settings that Vault permits, such as ldap:// or a URL without TLS, and the node setting that forbids them.

By default, a write that stores such a setting succeeds with a warning. With `insecure_settings: forbid` in node.yaml,
the write is rejected, and the node refuses to use such a setting that is already stored. Connections are opened in
threads that have no request context, so the choice applies to the whole process, like the outbound proxy.
"""

import ipaddress
import os
from collections.abc import Iterable
from typing import NamedTuple
from urllib.parse import urlsplit

from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_VARIABLE = "_HOLDFAST_FORBID_INSECURE"

FORBIDDEN = "this node has insecure_settings: forbid"


class Risk(NamedTuple):
    """An insecure setting. Its text must not contain secrets.

    field: the parameter's name. problem: the setting and its effect. remedy: what the operator should do.
    """

    field: str
    problem: str
    remedy: str

    def __str__(self) -> str:
        return f"{self.problem}: {self.remedy}"


def export(*, forbid: bool) -> None:
    """Set whether this process and its children forbid insecure settings."""
    os.environ[_VARIABLE] = "1" if forbid else ""


def is_forbidden() -> bool:
    """Return whether this process forbids insecure settings."""
    return bool(os.environ.get(_VARIABLE))


def accept(risks: Iterable[Risk]) -> tuple[str, ...]:
    """Return the warnings for a write with these risks. Raises InvalidArgument if the node forbids them."""
    risks = tuple(risks)
    if risks and is_forbidden():
        raise InvalidArgument(f"{FORBIDDEN}; {'; '.join(map(str, risks))}", field=risks[0].field)
    return tuple(map(str, risks))


def enforce(risks: Iterable[Risk]) -> None:
    """Raise FailedPrecondition if the node is about to use a stored setting that it forbids."""
    if is_forbidden() and (problems := "; ".join(map(str, risks))):
        raise FailedPrecondition(f"{FORBIDDEN}; {problems}")


def is_loopback(host: str) -> bool:
    """Return whether a host is localhost or a loopback address."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def url_risks(field: str, *urls: str) -> list[Risk]:
    """Return a risk if any of a parameter's URLs uses plain HTTP to another machine."""
    if any(parts.scheme == "http" and not is_loopback(parts.hostname or "") for parts in map(urlsplit, urls)):
        problem = f"{field} does not use TLS, so a man-in-the-middle could read credentials and forge responses"
        return [Risk(field, problem, "use https://")]
    return []
