"""Writes and reads the configuration of an LDAP server, for the `ldap` and `kerberos` auth methods."""

from collections.abc import Iterator, Mapping
from typing import Any

import msgspec

from holdfast.auth.common.ldap_search import Directory
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.declared import parameters, response
from holdfast.core.plugin.diagnostics import Finding, revalidate, risk_findings
from holdfast.core.plugin.helpers.ldap import updated_endpoint
from holdfast.core.plugin.internal.inventory import from_response
from holdfast.proto.errors import InvalidArgument

DIRECTORY = parameters(Directory)


def directory_response(directory: Directory) -> dict[str, Any]:
    """Return the LDAP configuration as response fields. Vault's clients expect `url` and `userattr` in lower case."""
    data = response(directory)
    return data | {name: data[name].lower() for name in ("url", "userattr")}


def directory_from_request(ctx: HandlerContext, existing: Directory | None, *, adds_server: bool = False) -> Directory:
    """Apply a request to the stored configuration, if any. Raises InvalidArgument.

    adds_server: the request names a further server that would be sent the stored password.
    """
    directory = updated_endpoint(ctx, existing or Directory)
    if existing is None:
        return directory
    is_moved = adds_server or existing.url.lower() != directory.url.lower()
    if not is_moved and existing.binddn in ("", directory.binddn):
        return msgspec.structs.replace(directory, bindpass=ctx.data["bindpass"] or existing.bindpass)
    if existing.bindpass and directory.binddn and not ctx.data["bindpass"]:
        raise InvalidArgument(
            "bindpass is missing: send it whenever url, rotation_url or binddn changes", field="bindpass"
        )
    return msgspec.structs.replace(directory, bindpass=ctx.data["bindpass"] or "", next_bindpass="")


def rebuild_with_directory(kind: Any, data: Mapping[str, Any]) -> Any:
    """Load a record with a `directory` from a read's response, which omits the password and the client's key."""
    record = from_response(kind, data)
    bindpass = "unknown" if record.directory.binddn else ""
    directory = msgspec.structs.replace(record.directory, bindpass=bindpass, client_tls_cert="")
    return msgspec.structs.replace(record, directory=directory)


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
