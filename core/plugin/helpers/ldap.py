"""The address and TLS settings of an LDAP server, and opening a connection to it.

Connections use ldap3, from the `ldap` extra, which is imported on first use.
"""

from __future__ import annotations

import ssl
from typing import Any

import msgspec

from holdfast.common.tls import client_context
from holdfast.core.plugin.helpers.http_json import LOOPBACK, split
from holdfast.proto.errors import InvalidArgument


class LdapEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """An LDAP endpoint.

    url: one URL, or several separated by commas and tried in order.
    certificate: the trusted CA certificates in PEM; empty for the system's.
    request_timeout: in seconds.
    """

    url: str
    starttls: bool = False
    certificate: str = ""
    request_timeout: int = 10

    def check(self) -> None:
        """Raise InvalidArgument for an invalid URL, or for one that would send passwords unencrypted."""
        for url in self.urls():
            parts = split(url, "url")
            is_loopback = parts.hostname in LOOPBACK
            if parts.scheme not in ("ldap", "ldaps") or not parts.hostname:
                raise InvalidArgument("url must be an LDAP URL, such as ldaps://ldap.example.com", field="url")
            if parts.scheme == "ldap" and not self.starttls and not is_loopback:
                raise InvalidArgument("url is not encrypted: use ldaps://, or set starttls=true", field="url")

    def urls(self) -> list[str]:
        """Return the individual URLs."""
        return [url.strip() for url in self.url.split(",") if url.strip()]


def open_connection(connection: Any, endpoint: LdapEndpoint) -> None:
    """Open an ldap3 connection, with TLS if the URL or `starttls` asks for it.

    Raises ssl.SSLError if the handshake fails, and otherwise whatever ldap3 raises."""
    import ldap3
    from ldap3.core.exceptions import LDAPException

    failures: list[ssl.SSLError] = []

    class Tls(ldap3.Tls):
        """ldap3's own host name check depends on the Python version: from 3.12 it ignores IP addresses."""

        def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:  # noqa: ARG002, FBT001
            try:
                context = client_context(cadata=endpoint.certificate or None)
                connection.socket = context.wrap_socket(connection.socket, server_hostname=connection.server.host)
            except ssl.SSLError as error:
                failures.append(error)
                raise

    connection.server.tls = Tls()
    try:
        connection.open()
        if endpoint.starttls and not connection.server.ssl:
            connection.start_tls()
    except LDAPException:
        if failures:  # ldap3 replaces the error with one that has lost the reason
            raise failures[-1] from None
        raise
