"""The address and TLS settings of an LDAP server, and opening a connection to it.

Connections use ldap3, from the `ldap` extra, which is imported on first use.
"""

import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Annotated, Any

import msgspec

from holdfast.common.insecure import Risk, is_loopback
from holdfast.common.network.connect import tls_handshake
from holdfast.common.network.errors import failed_step
from holdfast.common.tls import describe_failure, load_client_certificate
from holdfast.core.outbound import attempts
from holdfast.core.outbound.destinations import Outcome, url_address
from holdfast.core.outbound.failures import transport_error
from holdfast.core.outbound.sockets import open_for_caller
from holdfast.core.outbound.tls_contexts import TlsSettings, create_context, shared_context
from holdfast.core.plugin.declared import Written, no_effect, updated
from holdfast.core.plugin.fields import Boolean, Duration, Text
from holdfast.core.plugin.forms import Defaulted
from holdfast.core.plugin.helpers.http_json import split, trust_of
from holdfast.core.plugin.internal.contract import HandlerContext
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import InvalidArgument, NotAttempted, Rejected, Unavailable, Unreachable

_TLS_VERSIONS = ("tls10", "tls11", "tls12", "tls13")

_DEREFERENCE = {"never": "NEVER", "searching": "SEARCH", "finding": "FINDING_BASE", "always": "ALWAYS"}
"""ldap3's name for each value of dereference_aliases."""

_URL = re.compile(r"[^,/]*//[^,/]*/[^,]*(?:,[ \w-]+=[^,]*)*|[^,]+")
"""One of several comma-separated URLs. Its path may be a DN, which has commas too."""

USERS = "({{.UserAttr}}={{.Username}})"
GROUPS = "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))"
"""The default user and group filters."""

VAULT_DEFAULTS: Mapping[str, Any] = {
    "request_timeout": 90,
    "tls_max_version": "tls12",
    "userfilter": USERS,
    "groupfilter": GROUPS,
}
"""The defaults of a new configuration that differ on Vault's API."""


_OUTAGE_RESULTS = (51, 52, 80)
"""The result codes busy, unavailable and other, which is an internal error (RFC 4511)."""


class LdapEndpoint(msgspec.Struct, frozen=True, kw_only=True):
    """An LDAP endpoint.

    The defaults in this class apply to stored records that lack a field. `updated_endpoint` has those that differ for
    a new configuration.
    """

    url: Annotated[
        str,
        Text("LDAP server URL: ldaps://HOST, or ldap://HOST with starttls. Comma-separated URLs are tried in order."),
    ] = "ldap://127.0.0.1"
    starttls: Annotated[
        bool, Boolean("Upgrade ldap:// connections with StartTLS before sending any request.", label="StartTLS")
    ] = False
    certificate: Annotated[
        str,
        Text(
            "PEM-encoded CA certificates that verify the LDAP server. Defaults to the system's CAs.",
            bytes_max=64 * 1024,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    request_timeout: Annotated[
        int,
        Duration(
            "Timeout of an LDAP request. A login waits at most 20 seconds, and a secrets engine 10.", null_value=90
        ),
    ] = 10
    connection_timeout: Annotated[
        int, Duration("Timeout for connecting, if shorter than request_timeout.", null_value=30)
    ] = 30
    tls_min_version: Annotated[
        str,
        Defaulted(
            "Minimum TLS version. Versions below TLS 1.2 are never used.", choices=_TLS_VERSIONS, fallback="tls12"
        ),
    ] = "tls12"
    tls_max_version: Annotated[
        str, Defaulted("Maximum TLS version: tls12 or tls13.", choices=_TLS_VERSIONS, fallback="tls13")
    ] = "tls13"
    client_tls_cert: Annotated[
        str,
        Text(
            "PEM-encoded client certificate to present to the LDAP server.",
            bytes_max=64 * 1024,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    client_tls_key: Annotated[
        str,
        Text(
            "PEM-encoded private key of client_tls_cert. It is never returned.",
            bytes_max=16 * 1024,
            secret=True,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    dereference_aliases: Annotated[
        str,
        Defaulted(
            "When searches follow LDAP alias entries. Defaults to never.", choices=tuple(_DEREFERENCE), fallback="never"
        ),
    ] = "always"
    insecure_tls: Annotated[
        bool, Boolean("Do not verify the LDAP server's certificate (insecure).", null_value=False)
    ] = False
    deny_null_bind: Annotated[bool, Boolean(no_effect("an empty password is always rejected"))] = True
    written: Written = ()

    def connect_timeout_s(self, request_timeout_s: int) -> int:
        """Return the timeout for connecting, given the effective timeout of a request."""
        return min(self.connection_timeout or request_timeout_s, request_timeout_s)

    @property
    def alias_mode(self) -> str:
        """The `dereference_aliases` argument of ldap3's searches."""
        return _DEREFERENCE[self.dereference_aliases]

    def tls_context(self) -> ssl.SSLContext:
        """Return the TLS context, which must not be changed. Raises OSError."""
        settings = TlsSettings(
            self.certificate,
            verifies=not self.insecure_tls,
            minimum_version=ssl.TLSVersion.TLSv1_3 if self.tls_min_version == "tls13" else None,
            maximum_version=ssl.TLSVersion.TLSv1_2 if self.tls_max_version == "tls12" else None,
        )
        if not self.client_tls_cert:
            return shared_context(settings)
        context = create_context(settings)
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
        return [url.strip() for url in _URL.findall(self.url) if url.strip()]

    def preferred_urls(self) -> list[str]:
        """Return the URLs in the order in which to try them."""
        return attempts.prefer_working(self.urls(), url_address)


def updated_endpoint[E: "LdapEndpoint"](ctx: HandlerContext, before: E | type[E]) -> E:
    """Return a configuration with a request's parameters applied. Raises InvalidArgument.

    before: the stored configuration, or its class.
    The stored client key is retained as long as there is a client certificate.
    """
    sent = {name: value for name, value in ctx.data.items() if value is not None}
    if isinstance(before, type):
        sent = {"dereference_aliases": "never", **(VAULT_DEFAULTS if ctx.vault_api else {}), **sent}
    key = sent.pop("client_tls_key", "")
    after = updated(before, sent)
    key = key or (after.client_tls_key if after.client_tls_cert else "")
    after = msgspec.structs.replace(after, client_tls_key=key)
    after.check()
    trust_of(after.certificate, "certificate")
    return after


@contextmanager
def connected(
    endpoint: LdapEndpoint, url: str, timeout_s: int, *, binds_user_first: bool = False, **options: Any
) -> Iterator[Any]:
    """Provide an open ldap3 connection to one server. Raises OSError, or whatever ldap3 raises.

    The server's breaker observes the connection until the first response, so a slow search cannot open it.
    binds_user_first: that response may wait for the user's second factor. options: for `ldap3.Connection`.
    """
    from holdfast.core.plugin.helpers.ldap_library import (
        NONE,
        Connection,
        LDAPCommunicationError,
        LDAPException,
        Server,
    )

    connect_s: float = endpoint.connect_timeout_s(timeout_s)
    patience_s = min(endpoint.connect_timeout_s(endpoint.request_timeout or timeout_s), attempts.PATIENCE_S)
    if url != endpoint.preferred_urls()[-1]:  # leave time for the other servers
        connect_s = min(connect_s, patience_s)
    origin = f"{split(url, 'url').scheme}://{url_address(url)}"  # ldap3 takes any other part for the host or port
    connection = Connection(
        Server(origin, get_info=NONE, connect_timeout=attempts.cap_timeout(connect_s)),
        receive_timeout=timeout_s,
        raise_exceptions=True,
        auto_referrals=False,
        auto_range=False,
        check_names=False,
        collect_usage=True,
        **options,
    )

    def classify(error: Exception) -> Outcome:
        if connection.usage.messages_received:
            return Outcome.RESPONDED
        is_transport = attempts.is_caused_by(error, LDAPCommunicationError) or isinstance(error, OSError)
        return Outcome.FAILED if is_transport else Outcome.ABANDONED

    try:
        with attempts.Attempt(url_address(url), classify, patience_s) as attempt:
            open_connection(connection, endpoint)
            if binds_user_first:
                attempt.patience_s = timeout_s
                attempt.may_wait_for_user = True
            yield connection
    finally:
        stream = connection.socket
        with suppress(LDAPException, OSError):
            connection.unbind()
        if stream is not None:  # ldap3 leaves the socket open after a failed connection attempt
            stream.close()


def translate_failure(error: Exception) -> Unavailable:
    """Return the error for what `connected`, or a request on its connection, has raised."""
    from holdfast.core.plugin.helpers.ldap_library import (
        LDAPCommunicationError,
        LDAPOperationResult,
        LDAPResponseTimeoutError,
    )

    is_timeout = attempts.is_caused_by(error, TimeoutError)
    reason = failed_step(error) or ("timed out" if is_timeout else describe_failure(error))
    if isinstance(error, LDAPOperationResult):
        if error.result in _OUTAGE_RESULTS:
            return Unreachable(f"the LDAP server cannot serve requests now ({reason}): retry later")
        return Rejected(f"the LDAP server rejected a request ({reason}): check the configuration and binddn's rights")
    if attempts.is_caused_by(error, (LDAPCommunicationError, LDAPResponseTimeoutError, OSError)):
        return transport_error(error, f"the LDAP server cannot be reached: {reason}")
    return NotAttempted(f"the LDAP request cannot be sent ({reason}): check the configuration")


def _attach(connection: Any, stream: socket.socket) -> None:
    """Open an ldap3 connection over a socket, instead of letting it connect."""
    connection.strategy.no_real_dsa = True
    connection.open(read_server_info=False)
    connection.strategy.no_real_dsa = False
    stream.settimeout(connection.receive_timeout)
    connection.socket = stream
    connection.closed = False
    connection.listening = True


def open_connection(connection: Any, endpoint: LdapEndpoint) -> None:
    """Open an ldap3 connection, with TLS if the URL or `starttls` asks for it.

    Raises OSError if connecting or the handshake fails, and otherwise whatever ldap3 raises."""
    from holdfast.core.plugin.helpers.ldap_library import LDAPException, Tls

    failures: list[OSError] = []

    class VerifyingTls(Tls):
        """ldap3's own host name check depends on the Python version: from 3.12 it ignores IP addresses."""

        def wrap_socket(self, connection: Any, do_handshake: bool = False) -> None:  # noqa: ARG002, FBT001
            try:
                context = endpoint.tls_context()
                with tls_handshake():
                    connection.socket = context.wrap_socket(connection.socket, server_hostname=connection.server.host)
            except OSError as error:
                failures.append(error)
                raise

    server = connection.server
    server.tls = VerifyingTls()
    stream = open_for_caller(
        server.host,
        server.port,
        verified=(server.ssl or endpoint.starttls) and not endpoint.insecure_tls,
        timeout_s=server.connect_timeout or endpoint.connection_timeout,
    )
    _attach(connection, stream)
    try:
        if server.ssl:
            server.tls.wrap_socket(connection)
        elif endpoint.starttls:
            connection.start_tls()
    except LDAPException:
        if failures:  # ldap3 replaces the error with one that has lost the reason
            raise failures[-1] from None
        raise
