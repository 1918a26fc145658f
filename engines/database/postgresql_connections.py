"""Connections to PostgreSQL: URL parsing, TLS, login and pooling."""

import asyncio
import contextlib
import functools
import itertools
import os
import re
import time
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote
from weakref import WeakKeyDictionary

import psycopg
from psycopg import conninfo, errors, pq

from holdfast.common.file_kinds import exists, is_directory, is_file
from holdfast.common.memory_file import memory_file
from holdfast.common.network.address_file import is_numeric
from holdfast.common.network.connect import find_reachable, is_too_old
from holdfast.common.network.race import KEEPALIVE_PROBES, KEEPALIVE_S
from holdfast.common.path_threads import call_for_path
from holdfast.common.tls import describe_failure
from holdfast.core.outbound.attempts import prefer_working
from holdfast.core.outbound.destinations import join_address
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import Deadline, LoginRejected, NothingDone
from holdfast.engines.database.attempts import login_attempt
from holdfast.engines.database.driver import PASSWORD, USERNAME, Target
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    Overloaded,
    Unavailable,
    Unreachable,
)

_PLACEHOLDER_TOKENS = {USERNAME: "holdfast-username", PASSWORD: "holdfast-password"}
"""Tokens that replace the placeholders while libpq parses a URL, so that the real values need no escaping."""

_FILE_TIMEOUT_S = 1.0

_FORBIDDEN_OPTIONS = ("service", "servicefile", "passfile")
"""Forbidden URL options: they name local files that could redirect the connection."""

FILE_OPTIONS = ("sslcert", "sslkey", "sslrootcert", "sslcrl", "sslcrldir")
"""URL options that name files on the node, which libpq only reads and parses as TLS material."""

_COPIED_OPTIONS = tuple(option for option in FILE_OPTIONS if option != "sslcrldir")
_COPY_BYTES_MAX = 16 * 1024 * 1024

PLAIN_OPTIONS = (
    *("host", "hostaddr", "port", "dbname", "user", "password", "options", "replication", "client_encoding"),
    *("application_name", "fallback_application_name", "target_session_attrs", "load_balance_hosts"),
    *("connect_timeout", "tcp_user_timeout", "keepalives", "keepalives_idle", "keepalives_interval"),
    *("keepalives_count", "min_protocol_version", "max_protocol_version", "require_auth", "requirepeer"),
    *("channel_binding", "scram_client_key", "scram_server_key", "gssencmode", "gssdelegation", "gsslib", "krbsrvname"),
    *("sslmode", "sslnegotiation", "sslcompression", "sslcertmode", "sslpassword", "sslsni"),
    *("ssl_min_protocol_version", "ssl_max_protocol_version"),
)
"""The other supported options. Any further one is rejected, since it may write a file, as `sslkeylogfile` does."""

_LIBPQ_OPTIONS = {option.keyword.decode() for option in pq.Conninfo.get_defaults()} | {*_FORBIDDEN_OPTIONS}

_GO_DRIVER_OPTIONS = (
    "default_query_exec_mode",
    "description_cache_capacity",
    "prefer_simple_protocol",
    "statement_cache_capacity",
    "statement_cache_mode",
)
"""URL options that tune the client library of Vault. They have no meaning here."""

_URL_OPTION = re.compile(r"([\w.]+)=([^&]*)&?")
_KEYWORD_OPTION = re.compile(r"([\w.]+)\s*=\s*('(?:[^'\\]|\\.)*'|\S*)")

_TLS_REASONS = (
    "certificate verify failed",
    "does not match host name",
    "server does not support SSL",
    "root certificate file",
)
"""Phrases of libpq that an error may repeat. The rest of its text can quote the connection URL."""

_IDLE_TIMEOUT_S = 5.0

_KEEPALIVE = {"keepalives_idle": KEEPALIVE_S, "keepalives_interval": KEEPALIVE_S, "keepalives_count": KEEPALIVE_PROBES}


class ConnectionPool:
    """A pool of recently used connections. Connecting costs more than creating a user."""

    def __init__(self) -> None:
        self._idle: dict[Target, dict[asyncio.Task[None], Any]] = {}
        """The idle connections, each under the task that measures its idle time."""
        self._opened_s: WeakKeyDictionary[Any, float] = WeakKeyDictionary()

    @contextlib.asynccontextmanager
    async def connection(
        self, target: Target, until: Deadline, *, reconnect: bool = False, primary: bool = False
    ) -> AsyncIterator[Any]:
        """Provide an idle connection, or a new one with `reconnect`. Close it on any exception. Raises NothingDone.

        primary: accept no standby.
        """
        connection = None if reconnect else await self._take(target)
        if primary and connection is not None:
            try:
                await _require_primary(connection)
            except NothingDone:
                connection = None
        if connection is None:
            connection = await connect(target, until, primary=primary)
            self._opened_s[connection] = time.monotonic()
        try:
            yield connection
        except BaseException:
            connection.pgconn.finish()
            raise
        # Unlike a timer, a task is cancelled when its event loop shuts down, which closes the connection too.
        expiry = asyncio.create_task(asyncio.sleep(_IDLE_TIMEOUT_S))
        expiry.add_done_callback(functools.partial(self._close_if_idle, target))
        self._idle.setdefault(target, {})[expiry] = connection

    async def _take(self, target: Target) -> Any:
        """Return a working connection with its session state reset, or None if the pool has none."""
        loop = asyncio.get_running_loop()
        while idle := self._idle.get(target):
            expiry, connection = idle.popitem()
            try:
                is_old = is_too_old(connection.info.host, self._opened_s[connection], target.age_max_s)
                if expiry.get_loop() is loop and not is_old:
                    expiry.cancel()
                    await connection.execute(b"DISCARD ALL")
                    return connection
            except errors.Error:
                pass  # the server has closed it
            except BaseException:
                connection.pgconn.finish()
                raise
            connection.pgconn.finish()
        return None

    def _close_if_idle(self, target: Target, expiry: asyncio.Task[None]) -> None:
        idle = self._idle.get(target, {})
        if (connection := idle.pop(expiry, None)) is not None:
            connection.pgconn.finish()
        if not idle:
            self._idle.pop(target, None)


async def connect(target: Target, until: Deadline, *, primary: bool = False, **overrides: str) -> Any:
    """Open a connection, trying each server and password. overrides: libpq parameters. Raises NothingDone."""
    parameters = _parse_for_login(target, "")
    with contextlib.ExitStack() as files:
        try:
            overrides |= files.enter_context(tls_files(target, parameters))
        except Unavailable as error:
            raise NothingDone(error) from None
        servers = prefer_working(_split_servers(parameters, primary=primary), _address)
        failures: list[NothingDone] = []
        for number, server in enumerate(servers):
            try:
                with login_attempt(_address(server), errors.ConnectionTimeout):
                    addresses = await locate(parameters | server, until, len(servers) - number)
                    connection = await _log_in(target, addresses | overrides, until, len(servers) - number)
                if primary:
                    await _require_primary(connection)
                return connection
            except NothingDone as nothing:
                failures.append(nothing)
    # A rejection says more than an unreachable server.
    raise min(failures, key=lambda failure: isinstance(failure.error, Unavailable))


def has_several_servers(target: Target) -> bool:
    """Return whether the URL lists more than one server. Raises InvalidArgument."""
    return "," in unquote(target.url) and len(_split_hosts(parse_url(target, ""))) > 1


async def _require_primary(connection: Any) -> None:
    """Close a connection and raise NothingDone, unless its server is a primary.

    This takes a query, because a connection pooler may repeat the status that an earlier server reported.
    """
    is_primary = False
    try:
        (is_primary,) = await (await connection.execute(b"SELECT NOT pg_catalog.pg_is_in_recovery()")).fetchone()
    except errors.Error as error:
        raise NothingDone(connection_error(error)) from None
    finally:
        if not is_primary:
            connection.pgconn.finish()
    if not is_primary:
        problem = "only a standby database responds: start the primary, or correct connection_url"
        raise NothingDone(Unavailable(problem, details=EXPLAINED))


@contextlib.contextmanager
def tls_files(target: Target, parameters: dict[str, Any]) -> Iterator[dict[str, str]]:
    """Provide the libpq parameters for the TLS material, which is in memory files. Raises Unavailable.

    parameters: those of the URL. Its files are copied, because libpq reads them on the event loop.
    """
    pems = {"sslrootcert": target.tls.ca, "sslcert": target.tls.certificate, "sslkey": target.tls.private_key}
    with contextlib.ExitStack() as files:
        paths = {option: files.enter_context(memory_file(pem.encode())) for option, pem in pems.items() if pem}
        for option in _COPIED_OPTIONS:
            name = parameters.get(option)
            if name and option not in paths and (option, name) != ("sslrootcert", "system"):
                paths[option] = _copy_file(option, name, files)
        yield paths


def _copy_file(option: str, name: str, files: contextlib.ExitStack) -> str:
    """Return the path of a copy that libpq accepts or rejects as it would the file."""

    def read() -> tuple[bytes, os.stat_result]:
        with Path(name).open("rb") as file:
            return file.read(_COPY_BYTES_MAX + 1), os.fstat(file.fileno())

    try:
        content, status = _call_for_file(option, name, read)
        if len(content) > _COPY_BYTES_MAX:
            return name
        path = files.enter_context(memory_file(content))
        is_private = not status.st_mode & (0o037 if status.st_uid == 0 else 0o077)  # libpq's rule for a key
        Path(path).chmod(0o600 if is_private else 0o644)
    except OSError:  # libpq decides whether it needs the file
        return name
    return path


async def locate(parameters: dict[str, Any], until: Deadline, servers_left: int = 1) -> dict[str, str]:
    """Return the address parameters, with each name's reachable addresses in `hostaddr`. Raises NothingDone.

    libpq takes no socket. It still verifies the certificate against `host`.
    """
    hosts = _split_hosts(parameters)
    if not any(map(_needs_lookup, hosts)):
        return _address_parameters(parameters)
    located: list[dict[str, str]] = []
    for host in hosts:
        if not _needs_lookup(host):
            located.append(host)
            continue
        try:
            find = functools.partial(
                find_reachable,
                host["host"],
                int(host.get("port") or os.environ.get("PGPORT") or 5432),
                verified=parameters.get("sslmode") == "verify-full",
                timeout_s=_connect_timeout_s(parameters, until, servers_left * len(hosts)),
                total_s=until.remaining_s(),
            )
            located += [host | {"hostaddr": address} for address in await run_in_thread(find)]
        except Overloaded as error:
            raise NothingDone(error) from None
        except (OSError, ValueError) as error:
            if host is hosts[-1] and not located:
                problem = f"cannot be reached ({describe_failure(error)}): check the host and port in connection_url"
                raise NothingDone(Unreachable(f"the database {problem}")) from None
    names = {name for host in located for name in host}  # an empty value would override libpq's variable
    return {name: ",".join(host.get(name, "") for host in located) for name in names}


def _needs_lookup(host: dict[str, str]) -> bool:
    name = host.get("host", "")
    if host.get("hostaddr", os.environ.get("PGHOSTADDR")):
        return False
    return bool(name) and not name.startswith(("/", "@")) and not is_numeric(name)


def _connect_timeout_s(parameters: dict[str, Any], until: Deadline, servers_left: int) -> int:
    timeout_s = max(1, int(until.remaining_s() / servers_left))
    return min(timeout_s, int(parameters.get("connect_timeout", 0)) or timeout_s)


async def _log_in(target: Target, overrides: dict[str, str], until: Deadline, servers_left: int) -> Any:
    for number, password in enumerate(target.passwords, 1):
        parameters: dict[str, Any] = {**_KEEPALIVE, **_parse_for_login(target, password), **overrides}
        parameters["connect_timeout"] = _connect_timeout_s(parameters, until, servers_left)
        try:
            return await psycopg.AsyncConnection.connect(**parameters, autocommit=True, prepare_threshold=None)
        except errors.Error as error:
            if number == len(target.passwords) or not _may_be_login_failure(error):
                kind = LoginRejected if _is_wrong_password(error) else NothingDone
                raise kind(connection_error(error)) from None
    raise NothingDone(FailedPrecondition("the connection has no password: write it to config/<name>"))


def _parse_for_login(target: Target, password: str) -> dict[str, Any]:
    try:
        return parse_url(target, password)
    except Unavailable as error:
        raise NothingDone(error) from None


def _split_servers(parameters: dict[str, Any], *, primary: bool) -> list[dict[str, str]]:
    """Return the address parameters of each server, or of all at once if the library has to choose among them."""
    is_balanced = parameters.get("load_balance_hosts") == "random"
    if not primary and (is_balanced or parameters.get("target_session_attrs") == "prefer-standby"):
        return [_address_parameters(parameters)]
    return _split_hosts(parameters) or [_address_parameters(parameters)]


def _address_parameters(parameters: dict[str, Any]) -> dict[str, str]:
    return {name: parameters[name] for name in ("host", "hostaddr", "port") if name in parameters}


def _split_hosts(parameters: dict[str, Any]) -> list[dict[str, str]]:
    combined = {name: value for name, value in _address_parameters(parameters).items() if value}
    columns = {name: value.split(",") for name, value in combined.items() if name != "port" or "," in value}
    if len({len(column) for column in columns.values()}) > 1:  # the library reports the mismatch
        return []
    return [combined | dict(zip(columns, row, strict=True)) for row in zip(*columns.values(), strict=True)]


def _address(server: dict[str, str]) -> str:
    hosts = (server.get("hostaddr") or server.get("host", "")).split(",")
    ports = itertools.cycle(server.get("port", "").split(","))
    return ",".join(join_address(host, next(ports) or 5432) for host in hosts)


def parse_url(target: Target, password: str) -> dict[str, Any]:
    """Parse the URL into libpq connection parameters. Raises InvalidArgument, or Unavailable if a file hangs."""
    url, values = target.url, {USERNAME: target.username, PASSWORD: password}
    for placeholder, mark in _PLACEHOLDER_TOKENS.items():
        url = url.replace(placeholder, mark)
    try:
        parameters = _to_parameters(url)
    except errors.Error:  # its message quotes the URL
        raise InvalidArgument(
            "connection_url is not a valid PostgreSQL URL: use"
            " postgresql://{{username}}:{{password}}@host:5432/database",
            field="connection_url",
        ) from None
    for name, value in parameters.items():
        for placeholder, mark in _PLACEHOLDER_TOKENS.items():
            value = str(value).replace(mark, values[placeholder])
        parameters[name] = value
    if not (parameters.get("host") or parameters.get("hostaddr")):
        raise InvalidArgument("connection_url names no host", field="connection_url")
    _check_host_access(parameters)
    if not re.fullmatch(r"[0-9]{1,9}", parameters.get("connect_timeout", "0")):
        raise InvalidArgument("connect_timeout in connection_url must be a number of seconds", field="connection_url")
    if target.tls.ca and parameters.setdefault("sslmode", "verify-full") in ("disable", "allow", "prefer"):
        raise InvalidArgument(
            "tls_ca is set, but sslmode in connection_url allows connections without TLS: use sslmode=verify-full",
            field="connection_url",
        )
    # Statements are sent as UTF-8. With a database's own SQL_ASCII, the library would also return names as bytes.
    if re.sub("[^a-z0-9]", "", parameters.get("client_encoding", "").lower()) in ("", "auto", "sqlascii"):
        parameters["client_encoding"] = "UTF8"
    return {"application_name": "holdfast", **parameters, "gssencmode": "disable"}


def _check_host_access(parameters: dict[str, Any]) -> None:
    """Raise InvalidArgument if a URL would make libpq write a file, load a library, or read what is not a TLS file."""
    for name, value in parameters.items():
        if name in _FORBIDDEN_OPTIONS:
            problem = f"must not contain {name}: put the connection settings in the URL, not in a file"
        elif name not in FILE_OPTIONS and name not in PLAIN_OPTIONS:
            problem = f"must not contain {name}, which Holdfast does not support: remove it"
        elif name == "sslkey" and ":" in value:
            problem = "must not name an OpenSSL engine in sslkey: send the key in the parameter private_key"
        elif name in FILE_OPTIONS and _call_for_file(name, value, functools.partial(_is_special_file, value)):
            problem = f"must name a regular file in {name}: correct it, or use tls_ca and tls_certificate_key"
        else:
            continue
        raise InvalidArgument(f"connection_url {problem}", field="connection_url")


def _call_for_file[T](option: str, name: str, function: Callable[[], T]) -> T:
    """Call a function in a file's own thread. Raises Unavailable if it hangs."""
    try:
        return call_for_path(("database file", name), function, _FILE_TIMEOUT_S)
    except TimeoutError:
        problem = f"the file in {option} of connection_url does not respond: check its file system on the node"
        raise Unavailable(problem, details=EXPLAINED) from None


def _is_special_file(name: str) -> bool:
    """Return whether reading a path could block the node, or reach another connection's key through its descriptor."""
    path = Path(name)
    for part in (path, path.parent):
        if Path(os.path.realpath(part)).parts[1:2] in (("proc",), ("sys",)):
            return True
    try:
        return exists(path) and not (is_file(path) or is_directory(path))
    except OSError:  # libpq cannot read it either
        return False


def _to_parameters(url: str) -> dict[str, Any]:
    """Parse a URL or a keyword string. As in Vault, unknown options are server settings, such as search_path."""
    with contextlib.suppress(errors.Error):
        return conninfo.conninfo_to_dict(url)
    is_url, settings = url.startswith(("postgres://", "postgresql://")), []

    def extract_setting(option: re.Match[str]) -> str:
        name, value = option.groups()
        if name == "database":  # the name of dbname in Vault's driver
            return option[0].replace(name, "dbname", 1)
        if name in _LIBPQ_OPTIONS or name.startswith("ssl"):  # a misspelled TLS option must not reach the server
            return option[0]
        if name not in _GO_DRIVER_OPTIONS:
            value = unquote(value.replace("+", " ")) if is_url else re.sub(r"\\(.)|^'|'$", r"\1", value)
            settings.append(f"-c {name}=" + re.sub(r"([\s\\])", r"\\\1", value))
        return ""

    if is_url:
        address, _, query = url.partition("?")
        url = f"{address}?{_URL_OPTION.sub(extract_setting, query)}".rstrip("?&")
    else:
        url = _KEYWORD_OPTION.sub(extract_setting, url)
    parameters: dict[str, Any] = conninfo.conninfo_to_dict(url)
    if settings:
        parameters["options"] = " ".join([parameters.get("options", ""), *settings]).strip()
    return parameters


def _may_be_login_failure(error: Any) -> bool:
    """Return whether a connection error may be an authentication failure, so that the next password should be tried.

    The library reports no error code while connecting, and the server's message may be in any language, so every
    connection failure other than a timeout counts.
    """
    return "connection to server" in str(error) and not isinstance(error, errors.ConnectionTimeout)


def _is_wrong_password(error: Any) -> bool:
    """Return whether the server certainly rejected the password, and not the node's address or the database."""
    return "password authentication failed" in str(error)


def connection_error(error: Any) -> HoldfastError:
    """Translate an error of the library without quoting the URL."""
    text = str(error)
    if isinstance(error, errors.ConnectionTimeout):
        return Unreachable("the database does not respond: check the host and port in connection_url, and the firewall")
    reason = next((f" ({reason})" for reason in _TLS_REASONS if reason in text), "")
    if reason or "SSL" in text:
        return FailedPrecondition(
            f"the TLS handshake with the database failed{reason}: check sslmode in connection_url"
        )
    if "FATAL" in text and ("password" in text or "authentication" in text):
        return FailedPrecondition("the database rejected the username or password")
    if "FATAL" in text:
        return FailedPrecondition("the database rejected the connection: check its log and connection_url")
    return Unreachable(
        "the database cannot be reached: check the host and port in connection_url and that the server is running"
    )
