"""The parameters that describe an LDAP server, shared by the `ldap` and `kerberos` auth methods."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.auth.common.http_client import trust_of
from holdfast.auth.common.ldap_search import Directory
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    Integer,
    Text,
)
from holdfast.proto.errors import InvalidArgument

_DIRECTORY: Mapping[str, Field] = {
    "url": Text(
        "ldaps://HOST, or ldap://HOST with starttls; several, separated by commas, are tried in turn.", required=True
    ),
    "starttls": Boolean("Whether a connection to ldap:// is encrypted before anything is said.", default=False),
    "certificate": Text("Whom to trust, in PEM; the system's authorities when empty.", bytes_max=64 * 1024),
    "binddn": Text("Who searches; nobody in particular when empty."),
    "bindpass": Text("Their password.", secret=True),
    "userdn": Text("Below which people are."),
    "userattr": Text(
        "The attribute that is the user name and the entity alias; it must be unique.",
        default="cn",
        pattern="[A-Za-z][A-Za-z0-9-]*",
        rule="an attribute",
    ),
    "userfilter": Text("What finds somebody, with {{.UserAttr}} and {{.Username}}.", bytes_max=4096),
    "discoverdn": Boolean("Whether people are searched for also without binddn.", default=False),
    "upndomain": Text("The domain of Active Directory, for logins as NAME@DOMAIN."),
    "groupdn": Text("Below which groups are; without it nobody is in one."),
    "groupfilter": Text("What finds somebody's groups, with {{.UserDN}} and {{.Username}}.", bytes_max=4096),
    "groupattr": Text(
        "The attribute that is a group's name.", default="cn", pattern="[A-Za-z][A-Za-z0-9-]*", rule="an attribute"
    ),
    "request_timeout": Duration("How long to wait for the directory; 20 s at most.", default=10),
    "max_page_size": Integer("Taken for Vault's clients: somebody's groups come in one page.", minimum=-1, default=0),
}
_REFUSED_SETTINGS = {
    "case_sensitive_names": "upper case counts as lower case in names",
    "insecure_tls": "whoever is between would learn every password",
}
DIRECTORY: Mapping[str, Field] = {
    **_DIRECTORY,
    **{name: Boolean(f"Must be false: {reason}.") for name, reason in _REFUSED_SETTINGS.items()},
}


def directory_stays(directory: Directory) -> dict[str, Any]:
    """What a request need not send again."""
    return {name: getattr(directory, name) for name in _DIRECTORY if name != "bindpass"}


def directory_shown(directory: Directory) -> dict[str, Any]:
    """As it is answered. Attributes have no case, and Vault's clients expect this one as Vault writes it."""
    return {**directory_stays(directory), "userattr": directory.userattr.lower(), "deny_null_bind": True}


def directory_of(data: Mapping[str, Any], known: Directory | None) -> Directory:
    """The directory that a request describes. known: the one before. Raises InvalidArgument."""
    for name, reason in _REFUSED_SETTINGS.items():
        if data[name]:
            raise InvalidArgument(f"{name} cannot be true: {reason}", field=name)
    given: dict[str, Any] = {name: data[name] for name in _DIRECTORY}
    if data["binddn"] and not data["bindpass"]:
        if known is None or (known.binddn, known.url) != (data["binddn"], data["url"]):
            raise InvalidArgument("bindpass is missing: send it whenever url or binddn changes", field="bindpass")
        given["bindpass"] = known.bindpass  # who changes something else need not know it
    trust_of(data["certificate"], "certificate")
    directory = Directory(**given)
    directory.check()
    return directory
