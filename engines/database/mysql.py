"""The MySQL and MariaDB driver. It runs PyMySQL, which is pure Python and has read and write timeouts, in threads."""

from __future__ import annotations

import contextlib
import re
import ssl
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import parse_qs

import pymysql
from pymysql.constants import CLIENT

from holdfast.common.tls import client_context, describe_failure
from holdfast.core.plugin.acting import ACT_S, Deadline, NothingDone, Threads
from holdfast.engines.database.driver import PASSWORD, USERNAME, Target
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

_URL = re.compile(r"(?P<user>[^:]*):(?P<password>.*)@tcp\((?P<address>[^()]+)\)/(?P<database>[^?]*)(?:\?(?P<more>.*))?")

_LOGIN_ERRORS = (1044, 1045, 1698)

_NO_EFFECT_ERRORS = (1044, 1045, 1064, 1142, 1227, 1396, 1819)
"""Error numbers that guarantee that the statement had no effect: permissions, syntax, unknown user, weak password.
After any other error, including a lost connection, the statement may have taken effect.
"""

_SESSION = f"SET SESSION wait_timeout = {ACT_S:.0f}, lock_wait_timeout = {ACT_S:.0f}"
"""Makes the server close the session of an unresponsive node, so that its statements cannot take effect later."""


class MysqlDriver:
    """The Driver for MySQL. Account statements commit immediately, so a later failure does not roll them back."""

    username_template = (
        '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time)'
        " | truncate 32 }}"
    )
    renewal = ""
    rotation = "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"

    def __init__(self) -> None:
        self._threads = Threads("mysql")

    def check(self, target: Target) -> None:
        _parameters(target)

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        await self._threads(_run, target, texts, until)

    async def drop(
        self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        return await self._threads(_drop, target, users, until)


DRIVER = MysqlDriver()


def _drop(target: Target, users: Mapping[str, Sequence[str]], until: Deadline) -> Mapping[str, HoldfastError | None]:
    outcomes: dict[str, HoldfastError | None] = {}
    with contextlib.closing(_connect(target, until)) as connection, connection.cursor() as cursor:
        try:
            cursor.execute(_SESSION)
            cursor.execute("SELECT user, host FROM mysql.user WHERE user IN %s", (list(users),))
            drop_statements: dict[str, list[str]] = {}
            for account in cursor.fetchall():
                drop_statements.setdefault(account[0], []).append(cursor.mogrify("DROP USER IF EXISTS %s@%s", account))
        except pymysql.Error as error:
            raise _statement_error(error) from None
        for name, statements in users.items():
            try:
                for text in (statements or drop_statements[name]) if name in drop_statements else ():
                    until.remaining_s()
                    cursor.execute(text)
                    while cursor.nextset():
                        pass
                outcomes[name] = None
            except Unavailable:
                if outcomes:
                    break
                raise
            except pymysql.Error as error:
                outcomes[name] = _statement_error(error)
                if not connection.open:
                    break
    return outcomes


def _run(target: Target, texts: Sequence[str], until: Deadline) -> None:
    with contextlib.closing(_connect(target, until)) as connection, connection.cursor() as cursor:
        may_have_applied = False  # whether a statement took effect, or may have
        try:
            cursor.execute(_SESSION)
            for text in texts:
                until.remaining_s()
                try:
                    cursor.execute(text)
                except pymysql.Error as error:
                    may_have_applied = may_have_applied or _error_number(error) not in _NO_EFFECT_ERRORS
                    raise
                may_have_applied = True
                while cursor.nextset():
                    pass
        except pymysql.Error as error:
            raise _statement_error(error) if may_have_applied else NothingDone(_statement_error(error)) from None


def _connect(target: Target, until: Deadline) -> Any:
    """Open a connection, trying each password. Raises NothingDone."""
    parameters = _parameters(target)
    failure: HoldfastError = FailedPrecondition("the connection has no password: write it to config/<name>")
    for password in target.passwords:
        remaining_s = max(1, int(until.remaining_s()))
        limits = {"connect_timeout": remaining_s, "read_timeout": remaining_s, "write_timeout": remaining_s}
        login_password = parameters["password"].replace(PASSWORD, password)
        try:
            return pymysql.connect(**{**parameters, **limits, "password": login_password})
        except pymysql.Error as error:
            refused = bool(error.args) and error.args[0] in _LOGIN_ERRORS
            failure = _connection_error(error, refused=refused)
            if not refused:
                break
    raise NothingDone(failure)


def _parameters(target: Target) -> dict[str, Any]:
    """Parse the DSN into PyMySQL arguments, leaving the password placeholder in place. Raises InvalidArgument."""
    dsn = _URL.fullmatch(target.url)
    if dsn is None:
        raise InvalidArgument(
            "connection_url is not a valid MySQL DSN: use {{username}}:{{password}}@tcp(host:3306)/",
            field="connection_url",
        )
    host, _, port = dsn["address"].rpartition(":") if ":" in dsn["address"] else (dsn["address"], "", "3306")
    options = {name: values[-1] for name, values in parse_qs(dsn["more"] or "").items()}
    tls = options.pop("tls", "")
    if options or tls not in ("", "false", "true", "skip-verify", "preferred") or not port.isdecimal():
        raise InvalidArgument(
            "connection_url supports only the option tls, with true, skip-verify, preferred or false, and a"
            " numeric port",
            field="connection_url",
        )
    return {
        "host": host.strip("[]"),
        "port": int(port),
        "user": dsn["user"].replace(USERNAME, target.username),
        "password": dsn["password"],
        "database": dsn["database"] or None,
        "charset": "utf8mb4",
        "autocommit": True,
        "client_flag": CLIENT.MULTI_STATEMENTS,  # the server splits the statements
        "ssl_disabled": tls == "false",
        "ssl": _tls(verified=tls == "true") if tls in ("true", "skip-verify") else None,  # None: opportunistic
        "local_infile": False,
    }


def _tls(*, verified: bool) -> ssl.SSLContext:
    context = client_context()
    if not verified:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _connection_error(error: Any, *, refused: bool) -> HoldfastError:
    if refused:
        return FailedPrecondition("the database rejected the username or password")
    name = describe_failure(error)
    return Unavailable(
        f"the database cannot be reached ({name}): check the address in connection_url and that the server is running"
    )


def _error_number(error: Any) -> int:
    return error.args[0] if error.args and isinstance(error.args[0], int) else 0


def _statement_error(error: Any) -> HoldfastError:
    """Translate a statement's error, using only its number because the message may quote the statement."""
    number = _error_number(error)
    if number in (0, 1205, 2006, 2013):
        return Unavailable(f"the database aborted the operation (error {number}): check its log, then retry")
    return FailedPrecondition(f"the database rejected a statement (error {number}): check the role's statements")
