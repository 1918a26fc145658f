"""The MySQL and MariaDB driver. It runs PyMySQL, which is pure Python and has read and write timeouts, in threads."""

import contextlib
from collections.abc import Mapping, Sequence
from typing import Any

import pymysql

from holdfast.common.insecure import is_loopback
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import Deadline, NothingDone, Threads
from holdfast.engines.database import mysql_lockout as lockout
from holdfast.engines.database.driver import Revocation, Target, report_open_sessions
from holdfast.engines.database.mysql_connections import connect, error_number, parse_dsn
from holdfast.engines.database.statements import split_statements
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

_NO_EFFECT_ERRORS = (1044, 1045, 1064, 1142, 1227, 1396, 1819)
"""Error numbers that guarantee that the statement had no effect: permissions, syntax, unknown user, weak password.
After any other error, including a lost connection, the statement may have taken effect.
"""

_NO_GRANT_ERRORS = (1141, 1147, 1403)
"""The MySQL errors for revoking a privilege that does not exist, as after an attempt that stopped partway."""

_NO_ACCOUNT_ERRORS = (1133, 1269, 1396, 1962, 3162, 3523)

_QUOTED = (
    r"""'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*"|`[^`]*`|(?:--\s|#)[^\n]*|/\*.*?\*/"""
    r"|(?i:\bBEGIN\s+NOT\s+ATOMIC\b.*\bEND\b|\bIF\b[^;]*\bTHEN\b.*\bEND\s+IF\b)"
)
"""Matches SQL text in which a semicolon ends no statement: strings, comments and MariaDB's compound statements."""


class MysqlDriver:
    """The Driver for MySQL. Account statements commit immediately, so a later failure does not roll them back."""

    renewal = ""
    rotation = "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{password}}'"

    def __init__(self, username_template: str) -> None:
        self.username_template = username_template
        self._threads = Threads()

    def check(self, target: Target) -> None:
        parse_dsn(target)

    def lacks_tls_mode(self, target: Target) -> bool:
        dsn = parse_dsn(target)
        return not (dsn.tls or is_loopback(dsn.host))

    def verifies_server(self, target: Target) -> bool:
        return parse_dsn(target).tls == "true"

    def hash_password(self, password: str) -> str:  # noqa: ARG002
        raise InvalidArgument(
            "password_authentication=scram-sha-256 applies only to PostgreSQL", field="password_authentication"
        )

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        await self._threads(_run, target, texts, until)

    async def drop(
        self, target: Target, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        return await self._threads(_drop, target, users, until)


DRIVER = MysqlDriver(
    '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 10) (.RoleName | truncate 10) (random 20) (unix_time)'
    " | truncate 32 }}"
)
LEGACY_DRIVER = MysqlDriver('{{ printf "v-%s-%s" (.RoleName | truncate 4) (random 20) | truncate 16 }}')
"""The MySQL driver for servers that limit user names to 16 characters."""


def _drop(target: Target, users: Mapping[str, Revocation], until: Deadline) -> Mapping[str, HoldfastError | None]:
    outcomes: dict[str, HoldfastError | None] = {}
    with contextlib.closing(connect(target, until)) as connection, connection.cursor() as cursor:
        try:
            lockout.kill_sessions(cursor, users)  # first, because a session can hold locks on the account tables
            accounts = lockout.lock_accounts(cursor, users)
            connected = lockout.kill_sessions(cursor, users, await_logins=True)
            if not lockout.can_see_sessions(cursor):
                for name, revocation in users.items():
                    if not lockout.kill_sessions_as_user(cursor, target, name, accounts.get(name, ()), until):
                        report_open_sessions("PROCESS and CONNECTION_ADMIN")  # only logged: there may be no sessions
                        revocation.report_unseen_sessions()
            absent = {name for name in users if not accounts.get(name)}
            unconfirmed = absent if absent and _is_read_only(cursor) else set()
        except pymysql.Error as error:
            raise _statement_error(error) from None
        for name, revocation in users.items():
            if name in unconfirmed:
                outcomes[name] = Unavailable(
                    "the user was not found at a read-only server, which may be a lagging replica: point"
                    " connection_url at the primary",
                    details=EXPLAINED,
                )
                continue
            try:
                _clean_up(cursor, name, revocation.statements, accounts.get(name), until)
                outcomes[name] = report_open_sessions("CONNECTION_ADMIN") if name in connected else None
            except Unavailable:  # the deadline has passed
                if outcomes:
                    break
                raise
            except FailedPrecondition as error:
                outcomes[name] = error
            except pymysql.Error as error:
                outcomes[name] = _statement_error(error)
                if not connection.open:
                    break
                connection.rollback()
        if connection.open:
            with contextlib.suppress(pymysql.Error):  # for a server that could not lock the accounts
                lockout.kill_sessions(cursor, users)
    return outcomes


def _is_read_only(cursor: Any) -> bool:
    cursor.execute("SHOW GLOBAL VARIABLES WHERE Variable_name IN ('read_only', 'innodb_read_only')")
    return any(value != "OFF" for _, value in cursor.fetchall())


def _clean_up(cursor: Any, name: str, texts: Sequence[str], hosts: Sequence[str] | None, until: Deadline) -> None:
    """Run a user's revocation statements one by one, or drop its accounts. hosts: those of its accounts, if known."""
    if not texts and hosts is None:
        raise FailedPrecondition(
            "the user's accounts cannot be found: grant SELECT on mysql.user to the administrator, or set"
            " revocation_statements"
        )
    drops = [cursor.mogrify("DROP USER %s@%s", (name, host)) for host in hosts or ()]
    missing_account = None
    for statement in split_statements(texts, _QUOTED) or drops:
        until.remaining_s()
        try:
            cursor.execute(statement)
            while cursor.nextset():
                pass
        except pymysql.Error as error:
            if error_number(error) in _NO_ACCOUNT_ERRORS:
                missing_account = error
            elif error_number(error) not in _NO_GRANT_ERRORS:
                raise
    # A missing account is the goal, unless the statements name the wrong host and the real account remains.
    if missing_account and hosts and lockout.lock_accounts(cursor, {name: Revocation(hosts=hosts)})[name]:
        raise missing_account


def _run(target: Target, texts: Sequence[str], until: Deadline) -> None:
    with contextlib.closing(connect(target, until)) as connection, connection.cursor() as cursor:
        may_have_applied = False  # whether a statement took effect, or may have
        try:
            for text in texts:
                until.remaining_s()
                try:
                    cursor.execute(text)
                except pymysql.Error as error:
                    may_have_applied = may_have_applied or error_number(error) not in _NO_EFFECT_ERRORS
                    raise
                may_have_applied = True
                while cursor.nextset():
                    pass
        except pymysql.Error as error:
            raise _statement_error(error) if may_have_applied else NothingDone(_statement_error(error)) from None


def _statement_error(error: Any) -> HoldfastError:
    """Translate a statement's error, using only its number because the message may quote the statement."""
    number = error_number(error)
    if number in (0, 1205, 2006, 2013):
        return Unavailable(f"the database aborted the operation (error {number}): check its log, then retry")
    return FailedPrecondition(f"the database rejected a statement (error {number}): check the role's statements")
