"""Connections to MongoDB: URL parsing, TLS and login. Connecting blocks.

PyMongo never sees the configured URL, because its parser opens the files that a URL names, and some of its login
mechanisms use the node's cloud or Kerberos identity. It receives only the hosts and the options in PASSED_OPTIONS.
"""

import contextlib
import math
import re
import socket
import ssl
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple
from urllib.parse import quote, unquote, unquote_plus

import pymongo
from pymongo import _csot, pool_shared
from pymongo.errors import (
    ConfigurationError,
    ConnectionFailure,
    OperationFailure,
    PyMongoError,
    ServerSelectionTimeoutError,
)
from pymongo.pool_options import PoolOptions
from pymongo.synchronous.pool import Pool
from pymongo.uri_parser import parse_uri

from holdfast.common.memory_file import memory_file
from holdfast.common.network.connect import open_socket, verifies_name
from holdfast.common.network.errors import failed_step
from holdfast.common.tls import apply_defaults, describe_failure
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, LoginRejected, NothingDone
from holdfast.engines.database.attempts import login_attempt
from holdfast.engines.database.driver import PASSWORD, USERNAME, Target
from holdfast.engines.database.mongodb_statements import ADMIN, check_database
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unreachable

Client = pymongo.MongoClient[dict[str, Any]]

X509 = "MONGODB-X509"

_URL = re.compile(
    r"mongodb(?P<srv>\+srv)?://(?:(?P<user>[^:/@]*)(?::(?P<password>[^/@]*))?@)?"
    r"(?P<hosts>[^/?@]+)(?:/(?P<database>[^?]*))?(?:\?(?P<options>.*))?"
)
_HOST = re.compile(r"(?:[\w.-]+(?<!\.sock)|\[[0-9a-f:.]+\])(?::(?P<port>\d{1,5}))?", re.ASCII)
"""PyMongo treats a host that ends in .sock as the path of a Unix socket."""

_BOOLEAN = "true|false"
PASSED_OPTIONS: Mapping[str, str] = {
    "authmechanism": f"SCRAM-SHA-1|SCRAM-SHA-256|PLAIN|{X509}",
    "authsource": ".+",
    "replicaset": ".+",
    "directconnection": _BOOLEAN,
    "loadbalanced": _BOOLEAN,
    "srvservicename": "[A-Za-z0-9-]+",
    "appname": ".{1,128}",
    "tls": _BOOLEAN,
    "tlsinsecure": _BOOLEAN,
}
"""The URL options that take effect, with a pattern for their values."""

_ALIASES = {"ssl": "tls", "sslinsecure": "tlsinsecure"}

_SECURITY_OPTION = re.compile("tls|ssl|auth|gssapi|proxy|file|cert|pass")
_IGNORED_SECURITY_OPTIONS = ("tlsallowinvalidcertificates", "tlsallowinvalidhostnames", "tlsdisableocspendpointcheck")
"""Other options only tune a client and are ignored, but one that concerns security is rejected unless listed here."""

_AUTHENTICATION_FAILED = 18


class Url(NamedTuple):
    """A parsed connection URL, with the connection's TLS parameters applied."""

    is_srv: bool
    hosts: list[str]
    user: str
    password: str
    """Percent-encoded, and may contain the placeholder. Empty if the login uses no password."""
    database: str
    options: dict[str, str]
    names_tls_mode: bool
    """Whether the URL or a parameter decides on TLS, as opposed to the default, which is none."""

    @property
    def verifies_server(self) -> bool:
        return self.options["tls"] == "true" and self.options.get("tlsinsecure") != "true"

    def __repr__(self) -> str:
        return "<Url>"


class Connection(NamedTuple):
    """A client that has logged in."""

    client: Client
    database: str
    """The URL's database, which holds the users of static roles."""
    auth_database: str
    """The database that holds the connection's own user."""


class _TcpPool(Pool):
    """Never connects to a Unix socket of the node, which a server could advertise as a member of its replica set."""

    def connect(self, *args: Any, **kwargs: Any) -> Any:
        if self.address[0].endswith(".sock"):
            raise ConnectionFailure("the member's address is a Unix socket")
        return super().connect(*args, **kwargs)


def _open_socket(address: tuple[str, int | None], options: PoolOptions) -> socket.socket:
    """Connect for PyMongo, which takes no socket, and would give the first address all the time."""
    if address[0].endswith(".sock"):  # only a plugin's own client: `_TcpPool` rejects it
        return _library_connection(address, options)
    remaining_s = _csot.remaining()
    return open_socket(
        address[0],
        address[1] or 27017,
        verified=verifies_name(options._ssl_context),  # type: ignore[arg-type]  # noqa: SLF001
        timeout_s=options.connect_timeout or SIDE_EFFECT_S,
        total_s=math.inf if remaining_s is None else remaining_s,
    )


_library_connection = pool_shared._create_connection  # noqa: SLF001
pool_shared._create_connection = _open_socket  # noqa: SLF001


def parse_url(target: Target) -> Url:
    """Parse a target's URL without any I/O. Raises InvalidArgument."""
    found = _URL.fullmatch(target.url)
    if found is None:
        raise _invalid("is not a MongoDB URL: use mongodb://{{username}}:{{password}}@host:27017/admin")
    hosts, options = found["hosts"].lower().split(","), _parse_options(found["options"] or "")
    if not all((host := _HOST.fullmatch(text)) and 0 < int(host["port"] or 1) < 65_536 for text in hosts):
        raise _invalid("has an invalid host: use a host name or an IP address, with an optional port")
    has_tls_option = "tls" in options
    options.setdefault("tls", "true" if found["srv"] else "false")
    if target.tls.ca or target.tls.certificate:  # as in Vault, these override the URL
        options |= {"tls": "true", "tlsinsecure": "false"}
    if options["tls"] == "false" or options.get("tlsinsecure") == "false":
        options.pop("tlsinsecure", None)
    user, password = unquote((found["user"] or "").replace(USERNAME, target.username)), found["password"] or ""
    if target.tls.certificate:
        options |= {"authmechanism": X509, "authsource": "$external"}
        user, password = target.username, ""
    elif options.get("authmechanism") == X509:
        raise _invalid(f"selects {X509}, which needs tls_certificate_key")
    database = unquote(found["database"] or "")
    for name in filter(None, (database, options.get("authsource"))):
        check_database(name, "connection_url")
    return Url(bool(found["srv"]), hosts, user, password, database, options, has_tls_option or options["tls"] == "true")


def static_user_url(target: Target) -> str:
    """Return the URL for the login of a static role's user, who is in the URL's database."""
    separator = "&" if "?" in target.url else "?"
    return f"{target.url}{separator}authSource={quote(parse_url(target).database or ADMIN)}"


def _parse_options(query: str) -> dict[str, str]:
    options: dict[str, str] = {}
    for pair in filter(None, re.split("[&;]", query)):
        name, _, value = map(unquote_plus, pair.partition("="))
        name = _ALIASES.get(name.lower(), name.lower())
        if (name, value.lower()) == ("connect", "direct"):
            name, value = "directconnection", "true"
        if name in PASSED_OPTIONS:
            if not re.fullmatch(PASSED_OPTIONS[name], value):
                raise _invalid(f"has an unsupported value for {name}: it must match {PASSED_OPTIONS[name]}")
            if name == "tls" and options.get(name, value) != value:
                raise _invalid("both enables and disables TLS: remove one of the options")
            options[name] = value
        elif _SECURITY_OPTION.search(name) and name not in _IGNORED_SECURITY_OPTIONS:
            raise _invalid(
                "has an unsupported TLS or login option: it cannot use the node's files or identity, so send"
                " certificates in tls_ca and tls_certificate_key"
            )
    return options


def _invalid(problem: str) -> InvalidArgument:
    return InvalidArgument(f"connection_url {problem}", field="connection_url")


@contextlib.contextmanager
def connect(target: Target, until: Deadline) -> Iterator[Connection]:
    """Log in to the primary, trying each password. Raises NothingDone."""
    url = parse_url(target)
    with contextlib.ExitStack() as stack:
        with login_attempt(",".join(url.hosts), ServerSelectionTimeoutError):  # PyMongo selects the member
            try:
                connection = _log_in(url, target, until, stack)
            except (PyMongoError, OSError, ValueError) as error:
                raise NothingDone(_connection_error(error)) from None
        yield connection


def _log_in(url: Url, target: Target, until: Deadline, stack: contextlib.ExitStack) -> Connection:
    hosts, options = _resolve(url, until)
    options.setdefault(
        "authsource", url.database or ("$external" if options.get("authmechanism") == "PLAIN" else ADMIN)
    )
    if url.verifies_server:
        options["tlsdisableocspendpointcheck"] = True
    identity = "\n".join(dict.fromkeys((target.tls.certificate, target.tls.private_key)))
    for name, pem in (("tlscafile", target.tls.ca), ("tlscertificatekeyfile", target.tls.certificate and identity)):
        if pem:
            options[name] = stack.enter_context(memory_file(pem.encode()))
    for password in _passwords(url, target):
        login: dict[str, Any] = {"username": url.user or None, "password": password or None}
        client = stack.enter_context(
            Client(hosts, connect=False, _pool_class=_TcpPool, serverMonitoringMode="poll", **login, **options)
        )
        # PyMongo takes no TLS context. Without our flags, tls_ca could not be an intermediate CA.
        context: Any = client.options.pool_options._ssl_context  # noqa: SLF001
        if isinstance(context, ssl.SSLContext):
            apply_defaults(context)
        try:
            with pymongo.timeout(until.remaining_s() * 2 / 3):
                client.admin.command("ping")
        except ServerSelectionTimeoutError as error:
            members = client.topology_description.server_descriptions().values()
            error.__context__ = next((each.error for each in members if failed_step(each.error)), None)
            raise
        except OperationFailure as error:
            if error.code != _AUTHENTICATION_FAILED:
                raise
        else:
            return Connection(client, url.database or ADMIN, options["authsource"])
    raise LoginRejected(FailedPrecondition("the database rejected the username, password or client certificate"))


def _resolve(url: Url, until: Deadline) -> tuple[list[str], dict[str, Any]]:
    """Return the seed hosts and the options, including those in the DNS records of a mongodb+srv URL."""
    options = dict(url.options)
    service = options.pop("srvservicename", None)
    if not url.is_srv:
        return url.hosts, options
    found = parse_uri(
        f"mongodb+srv://{','.join(url.hosts)}/", connect_timeout=until.remaining_s() / 4, srv_service_name=service
    )
    hosts = [f"{host}:{port}".lower() for host, port in found["nodelist"]]
    if not all(map(_HOST.fullmatch, hosts)):
        raise NothingDone(_invalid("has an SRV record with an invalid host name: correct the record"))
    return hosts, {name.lower(): value for name, value in found["options"].items()} | options


def _passwords(url: Url, target: Target) -> list[str]:
    """Return the passwords to try. Vault inserts one into the URL as it is, so its users percent-encode it."""
    decoded = [unquote(url.password.replace(PASSWORD, password)) for password in target.passwords]
    literal = [unquote(url.password).replace(PASSWORD, password) for password in target.passwords]
    # SCRAM rejects the characters that decoding can produce from a literal password.
    return list(dict.fromkeys([*literal, *(text for text in decoded if text.isprintable() and "\ufffd" not in text)]))


def _connection_error(error: Exception) -> HoldfastError:
    if isinstance(error, OperationFailure):
        return FailedPrecondition(f"the database rejected the connection (error {error.code}): check connection_url")
    if isinstance(error, ConfigurationError | ValueError):
        return FailedPrecondition(
            "the connection settings cannot be used: check the credentials, options and DNS records of connection_url,"
            " and the server's version"
        )
    return Unreachable(
        f"the database cannot be reached ({describe_failure(error)}): check the address in connection_url, the TLS"
        " settings and tls_ca, and that the server has a primary"
    )
