"""Connections to MySQL and MariaDB: DSN parsing, TLS and login. Every call blocks."""

import re
import ssl
from typing import Any, NamedTuple
from urllib.parse import parse_qsl

import pymysql
from pymysql.constants import CLIENT, CR

from holdfast.common.tls import describe_failure, tls_reason
from holdfast.core.outbound.destinations import join_address
from holdfast.core.outbound.sockets import open_for_caller
from holdfast.core.outbound.tls_contexts import TlsSettings, create_context, shared_context
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, LoginRejected, NothingDone
from holdfast.engines.database.attempts import login_attempt
from holdfast.engines.database.driver import PASSWORD, USERNAME, Target
from holdfast.engines.database.tls import load_client_certificate
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unreachable

_DSN = re.compile(
    r"(?P<user>[^:]*):(?P<password>.*)@(?:tcp[46]?)?\((?P<address>[^()]+)\)/(?P<database>[^?]*)(?:\?(?P<more>.*))?"
)

_IGNORED_OPTION = re.compile(
    r"(charset|collation|timeout|readTimeout|writeTimeout|parseTime|loc|interpolateParams|multiStatements|compress"
    r"|columnsWithAlias|clientFoundRows|checkConnLiveness|maxAllowedPacket|rejectReadOnly|connectionAttributes)=.*"
    r"|(autocommit|allow(Native|Cleartext)Passwords)=(true|1)"
    r"|allow(AllFiles|OldPasswords|FallbackToPlaintext)=(false|0)"
)
"""Options of Vault's client library that change nothing here: connections use UTF-8 and the request's deadline."""

_SESSION_VARIABLE = re.compile(r"(?!ssl|tls)[a-z]+(_[a-z0-9]+)+")
"""As in Vault, other options set session variables, such as sql_log_bin. A misspelled TLS option is rejected."""

_WRONG_PASSWORD = 1045
_LOGIN_ERRORS = (1044, _WRONG_PASSWORD, 1698)

_TIMEOUTS = f"wait_timeout = {SIDE_EFFECT_S:.0f}, lock_wait_timeout = {SIDE_EFFECT_S:.0f}"
"""Makes the server close the session of an unresponsive node, so that its statements cannot take effect later."""


class Dsn(NamedTuple):
    """A parsed connection URL. password: may contain the placeholder. tls: the effective value of that option."""

    host: str
    port: int
    user: str
    password: str
    database: str
    tls: str
    variables: tuple[str, ...]

    def __repr__(self) -> str:
        return "<Dsn>"


class _Connection(pymysql.Connection):  # type: ignore[misc]
    """For optional TLS, which verifies nothing, PyMySQL would load the system's CAs for each connection."""

    def _create_ssl_ctx(self, sslp: ssl.SSLContext | dict[str, Any]) -> ssl.SSLContext:
        if isinstance(sslp, ssl.SSLContext):
            return sslp
        assert not sslp, "mandatory TLS has its own context"
        return shared_context(TlsSettings(verifies=False))


def parse_dsn(target: Target) -> Dsn:
    """Parse a target's URL. Raises InvalidArgument."""
    dsn = _DSN.fullmatch(target.url)
    if dsn is None:
        raise InvalidArgument(
            "connection_url is not a valid MySQL DSN: use {{username}}:{{password}}@tcp(host:3306)/",
            field="connection_url",
        )
    host, _, port = dsn["address"].rpartition(":") if ":" in dsn["address"] else (dsn["address"], "", "3306")
    if not re.fullmatch(r"[0-9]{1,5}", port) or int(port) > 65_535:
        raise InvalidArgument("the port in connection_url is not a valid port number", field="connection_url")
    tls, variables = "", []
    for name, value in parse_qsl(dsn["more"] or ""):
        if name == "tls" and value in ("false", "true", "skip-verify", "preferred"):
            tls = value
        elif _SESSION_VARIABLE.fullmatch(name):
            variables.append(f"{name} = {value}")
        elif not _IGNORED_OPTION.fullmatch(f"{name}={value}"):
            raise InvalidArgument(
                "connection_url has an unsupported option: tls must be true, skip-verify, preferred or false, and"
                " certificates belong in the parameters tls_ca and tls_certificate_key",
                field="connection_url",
            )
    if target.tls.ca or target.tls.certificate or target.tls.server_name:  # as in Vault, these override the URL
        tls = "skip-verify" if target.tls.skip_verify else "true"
    user = dsn["user"].replace(USERNAME, target.username)
    return Dsn(host.strip("[]"), int(port), user, dsn["password"], dsn["database"], tls, tuple(variables))


def connect(target: Target, until: Deadline) -> Any:
    """Open a connection, trying each password. Raises NothingDone."""
    dsn = parse_dsn(target)
    failure = NothingDone(FailedPrecondition("the connection has no password: write it to config/<name>"))
    with login_attempt(join_address(dsn.host, dsn.port)):
        for password in _encode_passwords(dsn, target):
            try:
                return _log_in(dsn, target, password, max(1, int(until.remaining_s())))
            except (pymysql.Error, OSError) as error:
                kind = LoginRejected if error_number(error) == _WRONG_PASSWORD else NothingDone
                failure = kind(_connection_error(error))
                if error_number(error) not in _LOGIN_ERRORS:
                    raise failure from None
        raise failure


def connect_as(target: Target, user: str, password: str, until: Deadline) -> Any:
    """Open a connection as another user, without the URL's database and variables. Raises pymysql.Error or OSError."""
    dsn = parse_dsn(target)._replace(user=user, database="", variables=())
    return _log_in(dsn, target, password.encode(), max(1, int(until.remaining_s())))


def error_number(error: Exception) -> int:
    """Return the MySQL error number of an exception, or 0."""
    return error.args[0] if isinstance(error, pymysql.Error) and error.args and isinstance(error.args[0], int) else 0


def _encode_passwords(dsn: Dsn, target: Target) -> list[bytes]:
    """Return the passwords to try: in UTF-8, then in Latin-1, which Holdfast 0.2 and earlier used."""
    passwords = [dsn.password.replace(PASSWORD, password) for password in target.passwords]
    latin = [password.encode("latin-1") for password in passwords if max(password, default="") <= "\xff"]
    return list(dict.fromkeys([*(password.encode() for password in passwords), *latin]))


def _log_in(dsn: Dsn, target: Target, password: bytes, timeout_s: int) -> Any:
    connection = _Connection(
        host=target.tls.server_name or dsn.host,  # used only to verify the certificate, because the socket is ours
        user=dsn.user,
        password=password,
        database=dsn.database or None,
        charset="utf8mb4",
        autocommit=True,
        client_flag=CLIENT.MULTI_STATEMENTS,
        init_command=f"SET SESSION {', '.join([*dsn.variables, _TIMEOUTS])}",
        ssl_disabled=dsn.tls == "false",
        ssl=_tls_context(dsn, target),
        local_infile=False,
        read_timeout=timeout_s,
        write_timeout=timeout_s,
        defer_connect=True,
    )
    stream = open_for_caller(dsn.host, dsn.port, verified=dsn.tls == "true", timeout_s=timeout_s)
    try:
        connection.connect(stream)
    except BaseException:
        stream.close()
        raise
    return connection


def _tls_context(dsn: Dsn, target: Target) -> ssl.SSLContext | None:
    """Return the context for mandatory TLS, or None if TLS is optional or disabled."""
    if dsn.tls not in ("true", "skip-verify"):
        return None
    settings = TlsSettings(target.tls.ca, verifies=dsn.tls == "true")
    if not (target.tls.certificate or target.tls.private_key):
        return shared_context(settings)
    context = create_context(settings)
    load_client_certificate(context, target.tls)
    return context


def _connection_error(error: Exception) -> HoldfastError:
    number = error_number(error)
    if number in _LOGIN_ERRORS:
        return FailedPrecondition("the database rejected the username or password")
    if reason := "the server does not support TLS" if number == CR.CR_SSL_CONNECTION_ERROR else tls_reason(error):
        return FailedPrecondition(
            f"the TLS handshake with the database failed ({reason}): check tls_ca, tls_server_name and"
            " tls_certificate_key"
        )
    if number and not CR.CR_ERROR_FIRST <= number < 3000 and number not in (1040, 1053):  # 1040, 1053: full, stopping
        return FailedPrecondition(f"the database rejected the connection (error {number}): check connection_url")
    return Unreachable(
        f"the database cannot be reached ({describe_failure(error)}): check the address in connection_url and that the"
        " server is running"
    )
