"""The address and TLS settings of an LDAP server, and opening a connection to it.

Connections use ldap3, from the `ldap` extra, which is imported on first use.
"""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from holdfast.common.insecure import Risk, is_loopback
from holdfast.common.tls import client_context, load_client_certificate
from holdfast.core.plugin.contract import StorageView
from holdfast.core.plugin.fields import Boolean, Field, Text
from holdfast.core.plugin.helpers.http_json import split
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.feature_level import FeatureLevel

_TLS_VERSIONS = ("tls10", "tls11", "tls12", "tls13")

_DEREFERENCE = {"never": "NEVER", "searching": "SEARCH", "finding": "FINDING_BASE", "always": "ALWAYS"}
"""ldap3's name for each value of dereference_aliases."""

CONNECTION_FIELDS: Mapping[str, Field] = {
    "tls_min_version": Text(
        "Minimum TLS version. Versions below TLS 1.2 are never used.", choices=_TLS_VERSIONS, default="tls12"
    ),
    "tls_max_version": Text("Maximum TLS version: tls12 or tls13.", choices=_TLS_VERSIONS, default="tls13"),
    "client_tls_cert": Text("PEM-encoded client certificate to present to the LDAP server.", bytes_max=64 * 1024),
    "client_tls_key": Text(
        "PEM-encoded private key of client_tls_cert. It is never returned.", bytes_max=16 * 1024, secret=True
    ),
    "insecure_tls": Boolean("Do not verify the LDAP server's certificate (insecure).", default=False),
    "dereference_aliases": Text(
        "When searches follow LDAP alias entries. Defaults to never.", choices=tuple(_DEREFERENCE)
    ),
}
"""The connection parameters of the LDAP secrets engine and auth methods. They need every node to run 0.3 or later."""


class LdapEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """An LDAP endpoint.

    url: one URL, or several separated by commas and tried in order.
    certificate: the trusted CA certificates in PEM; empty for the system's.
    request_timeout: in seconds.
    `CONNECTION_FIELDS` describes the other fields. The defaults in this class apply to stored records that lack those
    fields, and may differ from the defaults for a new configuration.
    """

    url: str
    starttls: bool = False
    certificate: str = ""
    request_timeout: int = 10
    tls_min_version: str = "tls12"
    tls_max_version: str = "tls13"
    client_tls_cert: str = ""
    client_tls_key: str = ""
    dereference_aliases: str = "always"
    insecure_tls: bool = False

    @property
    def alias_mode(self) -> str:
        """The `dereference_aliases` argument of ldap3's searches."""
        return _DEREFERENCE[self.dereference_aliases]

    def tls_context(self) -> ssl.SSLContext:
        """Create the TLS context. Raises OSError."""
        context = client_context(cadata=self.certificate or None)
        if self.insecure_tls:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        if self.tls_min_version == "tls13":
            context.minimum_version = ssl.TLSVersion.TLSv1_3
        if self.tls_max_version == "tls12":
            context.maximum_version = ssl.TLSVersion.TLSv1_2
        if self.client_tls_cert:
            load_client_certificate(context, self.client_tls_cert, self.client_tls_key)
        return context

    def check(self) -> None:
        """Raise InvalidArgument for invalid settings."""
        for url in self.urls():
            parts = split(url, "url")
            if parts.scheme not in ("ldap", "ldaps") or not parts.hostname:
                raise InvalidArgument("url must be an LDAP URL, such as ldaps://ldap.example.com", field="url")
        if self.tls_max_version < max(self.tls_min_version, "tls12"):
            raise InvalidArgument("tls_max_version must be at least tls12 and tls_min_version", field="tls_max_version")
        if self.client_tls_cert or self.client_tls_key:
            try:
                load_client_certificate(
                    ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), self.client_tls_cert, self.client_tls_key
                )
            except OSError:
                raise InvalidArgument(
                    "client_tls_cert and client_tls_key must be a PEM certificate and its unencrypted private key",
                    field="client_tls_key",
                ) from None

    def risks(self) -> list[Risk]:
        """Return the settings that expose passwords to a man-in-the-middle."""
        risks, effect = [], "so a man-in-the-middle could read passwords"
        remote = [parts for url in self.urls() if not is_loopback((parts := split(url, "url")).hostname or "")]
        if not self.starttls and any(parts.scheme == "ldap" for parts in remote):
            risks.append(Risk("url", f"url is not encrypted, {effect}", "use ldaps://, or set starttls=true"))
        if self.insecure_tls:
            remedy = "set certificate to the directory's CA, and insecure_tls=false"
            risks.append(Risk("insecure_tls", f"insecure_tls disables certificate verification, {effect}", remedy))
        return risks

    def urls(self) -> list[str]:
        """Return the individual URLs."""
        return [url.strip() for url in self.url.split(",") if url.strip()]


async def connection_settings(
    view: StorageView, data: Mapping[str, Any], before: LdapEndpoint | None
) -> dict[str, Any]:
    """Return the values of `CONNECTION_FIELDS` to store for a configuration write.

    before: the stored configuration, if any. If the request sends a client certificate but no key, the stored key is
        retained. If it sends neither, the stored key is removed.
    """
    settings = {name: data[name] or field.default for name, field in CONNECTION_FIELDS.items()}
    if before is not None and settings["client_tls_key"] in ("", before.client_tls_key):
        settings["client_tls_key"] = before.client_tls_key if settings["client_tls_cert"] else ""
    if not settings["dereference_aliases"]:
        settings["dereference_aliases"] = "never" if await view.feature_level() >= FeatureLevel.V0_3 else "always"
    return settings


async def check_feature_level(view: StorageView, endpoint: LdapEndpoint, names: Iterable[str]) -> None:
    """Raise FailedPrecondition if one of the named settings is in use while an older node could ignore it."""
    defaults = {field.name: field.default for field in msgspec.structs.fields(endpoint)}
    for name in names:
        if getattr(endpoint, name) != defaults[name]:
            (await view.feature_level()).require(FeatureLevel.V0_3, name)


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
                context = endpoint.tls_context()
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
