"""The parameters that describe an LDAP server, shared by the `ldap` and `kerberos` auth methods."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from holdfast.auth.common.http_client import trust_of
from holdfast.auth.common.ldap_search import Directory
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    Integer,
    StorageView,
    Text,
)
from holdfast.core.plugin.diagnostics import Finding, revalidate, risk_findings
from holdfast.core.plugin.helpers.ldap import CONNECTION_FIELDS, check_feature_level, connection_settings
from holdfast.proto.errors import InvalidArgument

_SINCE_0_3: Mapping[str, Field] = {
    **CONNECTION_FIELDS,
    "use_token_groups": Boolean(
        "Read the user's security groups, including nested ones, from Active Directory's tokenGroups attribute."
        " groupdn, groupfilter and groupattr are then not used.",
        default=False,
    ),
    "anonymous_group_search": Boolean("Bind anonymously to search for groups.", default=False),
    "use_pre111_group_cn_behavior": Boolean(
        "Name a group by the CN of its DN only if the DN spells the attribute CN in upper case.", default=False
    ),
    "enable_samaccountname_login": Boolean(
        "With upndomain and binddn, also find users by sAMAccountName.", default=False
    ),
    "username_as_alias": Boolean(
        "Use the username as the entity alias. Rejected with a custom userfilter, which can match several names.",
        default=False,
    ),
}
"""The LDAP parameters that can be set only once the cluster's feature level is 0.3."""

_DIRECTORY: Mapping[str, Field] = {
    "url": Text(
        "LDAP server URL: ldaps://HOST, or ldap://HOST with starttls. Comma-separated URLs are tried in order.",
        required=True,
    ),
    "starttls": Boolean("Upgrade ldap:// connections with StartTLS before sending any request.", default=False),
    "certificate": Text(
        "PEM-encoded CA certificates that verify the LDAP server. Defaults to the system's CAs.", bytes_max=64 * 1024
    ),
    "binddn": Text("DN of the account that searches for users and groups. If empty, searches for users are anonymous."),
    "bindpass": Text("Password of the binddn account.", secret=True),
    "userdn": Text("Base DN under which to search for users."),
    "userattr": Text(
        "Attribute that holds the username and becomes the entity alias. Its values must be unique.",
        default="cn",
        pattern="[A-Za-z][A-Za-z0-9-]*",
        rule="an LDAP attribute name",
    ),
    "userfilter": Text(
        "Go template of the user search filter. It can use {{.UserAttr}} and {{.Username}}.", bytes_max=4096
    ),
    "discoverdn": Boolean("Find the user's DN with an anonymous search if binddn is not set.", default=False),
    "upndomain": Text("Active Directory UPN domain. Users bind as NAME@DOMAIN."),
    "groupdn": Text("Base DN under which to search for groups. If empty, users have no LDAP groups."),
    "groupfilter": Text(
        "Go template of the group search filter. It can use {{.UserDN}} and {{.Username}}.", bytes_max=4096
    ),
    "groupattr": Text(
        "Attribute that holds a group's name, or its DN as memberOf does. A DN's first CN is the name.",
        default="cn",
        pattern="[A-Za-z][A-Za-z0-9-]*",
        rule="an LDAP attribute name",
    ),
    "request_timeout": Duration("Timeout of LDAP requests. Values above 20 seconds count as 20 seconds.", default=10),
    "max_page_size": Integer(
        "Accepted for compatibility with Vault and ignored: group searches are not paged.", minimum=-1, default=0
    ),
    **_SINCE_0_3,
}
_REFUSED_SETTINGS = {
    "case_sensitive_names": "user and group names are always case-insensitive",
}
DIRECTORY: Mapping[str, Field] = {
    **_DIRECTORY,
    **{name: Boolean(f"Must be false: {reason}.") for name, reason in _REFUSED_SETTINGS.items()},
}


def retained_parameters(directory: Directory) -> dict[str, Any]:
    """Return the current values of the parameters that an update may omit."""
    return {name: getattr(directory, name) for name in _DIRECTORY if name not in ("bindpass", "client_tls_key")}


def directory_response(directory: Directory) -> dict[str, Any]:
    """Return the LDAP configuration as response fields. Vault's clients expect `userattr` in lower case."""
    return {**retained_parameters(directory), "userattr": directory.userattr.lower(), "deny_null_bind": True}


async def directory_from_request(view: StorageView, data: Mapping[str, Any], known: Directory | None) -> Directory:
    """Build the configuration that a request describes. known: the stored configuration. Raises InvalidArgument."""
    for name, reason in _REFUSED_SETTINGS.items():
        if data[name]:
            raise InvalidArgument(f"{name} cannot be true: {reason}", field=name)
    fields: dict[str, Any] = {name: data[name] for name in _DIRECTORY} | await connection_settings(view, data, known)
    if data["binddn"] and not data["bindpass"]:
        if known is None or (known.binddn, known.url) != (data["binddn"], data["url"]):
            raise InvalidArgument("bindpass is missing: send it whenever url or binddn changes", field="bindpass")
        fields["bindpass"] = known.bindpass
    trust_of(data["certificate"], "certificate")
    directory = Directory(**fields)
    directory.check()
    await check_feature_level(view, directory, _SINCE_0_3)
    return directory


def diagnose_directory(path: str, directory: Directory) -> Iterator[Finding]:
    """Yield the problems of a stored configuration."""
    yield from revalidate(path, Directory.check, directory)
    yield from risk_findings(path, directory.risks())
    if not directory.searches:
        yield Finding(
            path,
            "without binddn or discoverdn, a token is renewed even if its account has been disabled or deleted",
            "set binddn and bindpass, or limit tokens with token_max_ttl and do not set token_period",
        )
