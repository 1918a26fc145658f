"""MySQL and MariaDB, by PyMySQL in threads: it is plain Python, and keeps time limits on every read and write."""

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

_REFUSED_LOGINS = (1044, 1045, 1698)

_IN_VAIN = (1044, 1045, 1064, 1142, 1227, 1396, 1819)
"""Refusals of a statement that did nothing: rights, syntax, no such user, a weak password. After any other error, a
broken connection among them, it may have taken effect."""

_SESSION = f"SET SESSION wait_timeout = {ACT_S:.0f}, lock_wait_timeout = {ACT_S:.0f}"
"""The server ends a session whose node fell silent, so that nothing of it takes effect later."""


class MysqlDriver:
    """See Driver. A statement that changes users takes effect at once, whatever becomes of the next."""

    username_template = (
        '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time)'
        " | truncate 32 }}"
    )
    renewal = ""
    rotation = "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"

    def __init__(self) -> None:
        self._threads = Threads("mysql")

    def check(self, target: Target) -> None:
        """See Driver."""
        _parameters(target)

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        """See Driver."""
        await self._threads(_run, target, texts, until)

    async def drop(
        self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """See Driver."""
        return await self._threads(_drop, target, users, until)


DRIVER = MysqlDriver()


def _drop(target: Target, users: Mapping[str, Sequence[str]], until: Deadline) -> Mapping[str, HoldfastError | None]:
    outcomes: dict[str, HoldfastError | None] = {}
    with contextlib.closing(_connected(target, until)) as connection, connection.cursor() as cursor:
        try:
            cursor.execute(_SESSION)
            cursor.execute("SELECT user, host FROM mysql.user WHERE user IN %s", (list(users),))
            there: dict[str, list[str]] = {}
            for found in cursor.fetchall():
                there.setdefault(found[0], []).append(cursor.mogrify("DROP USER IF EXISTS %s@%s", found))
        except pymysql.Error as error:
            raise _refusal(error) from None
        for name, own in users.items():
            try:
                for text in (own or there[name]) if name in there else ():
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
                outcomes[name] = _refusal(error)
                if not connection.open:
                    break
    return outcomes


def _run(target: Target, texts: Sequence[str], until: Deadline) -> None:
    with contextlib.closing(_connected(target, until)) as connection, connection.cursor() as cursor:
        unsure = False  # whether a statement took effect, or may have
        try:
            cursor.execute(_SESSION)
            for text in texts:
                until.remaining_s()
                try:
                    cursor.execute(text)
                except pymysql.Error as error:
                    unsure = unsure or _number(error) not in _IN_VAIN
                    raise
                unsure = True
                while cursor.nextset():
                    pass
        except pymysql.Error as error:
            raise _refusal(error) if unsure else NothingDone(_refusal(error)) from None


def _connected(target: Target, until: Deadline) -> Any:
    """A connection. Raises NothingDone."""
    parameters = _parameters(target)
    failure: HoldfastError = FailedPrecondition("the connection has no password: write it to config/<name>")
    for password in target.passwords:
        left_s = max(1, int(until.remaining_s()))
        limits = {"connect_timeout": left_s, "read_timeout": left_s, "write_timeout": left_s}
        given = parameters["password"].replace(PASSWORD, password)
        try:
            return pymysql.connect(**{**parameters, **limits, "password": given})
        except pymysql.Error as error:
            refused = bool(error.args) and error.args[0] in _REFUSED_LOGINS
            failure = _unreached(error, refused=refused)
            if not refused:
                break
    raise NothingDone(failure)


def _parameters(target: Target) -> dict[str, Any]:
    """What the library is given, but for the password. Raises InvalidArgument."""
    found = _URL.fullmatch(target.url)
    if found is None:
        raise InvalidArgument(
            "connection_url is not a valid MySQL DSN: use {{username}}:{{password}}@tcp(host:3306)/",
            field="connection_url",
        )
    host, _, port = found["address"].rpartition(":") if ":" in found["address"] else (found["address"], "", "3306")
    more = {name: values[-1] for name, values in parse_qs(found["more"] or "").items()}
    tls = more.pop("tls", "")
    if more or tls not in ("", "false", "true", "skip-verify", "preferred") or not port.isdecimal():
        raise InvalidArgument(
            "connection_url supports only the option tls, with true, skip-verify, preferred or false, and a"
            " numeric port",
            field="connection_url",
        )
    return {
        "host": host.strip("[]"),
        "port": int(port),
        "user": found["user"].replace(USERNAME, target.username),
        "password": found["password"],
        "database": found["database"] or None,
        "charset": "utf8mb4",
        "autocommit": True,
        "client_flag": CLIENT.MULTI_STATEMENTS,  # the server splits them
        "ssl_disabled": tls == "false",
        "ssl": _tls(verified=tls == "true") if tls in ("true", "skip-verify") else None,  # else where the server can
        "local_infile": False,
    }


def _tls(*, verified: bool) -> ssl.SSLContext:
    context = client_context()
    if not verified:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


def _unreached(error: Any, *, refused: bool) -> HoldfastError:
    if refused:
        return FailedPrecondition("the database rejected the username or password")
    name = describe_failure(error)
    return Unavailable(
        f"the database cannot be reached ({name}): check the address in connection_url and that the server is running"
    )


def _number(error: Any) -> int:
    return error.args[0] if error.args and isinstance(error.args[0], int) else 0


def _refusal(error: Any) -> HoldfastError:
    """Of a statement. The number says what it is; the text may quote the statement."""
    number = _number(error)
    if number in (0, 1205, 2006, 2013):
        return Unavailable(f"the database aborted the operation (error {number}): check its log, then retry")
    return FailedPrecondition(f"the database rejected a statement (error {number}): check the role's statements")
