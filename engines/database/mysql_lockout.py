"""Ends the access of MySQL and MariaDB users. Dropping an account does not: its open sessions keep their privileges."""

import contextlib
import re
import secrets
import time
from collections.abc import Collection, Mapping, Sequence
from typing import Any

import pymysql

from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline
from holdfast.engines.database.driver import Revocation, Target
from holdfast.engines.database.mysql_connections import connect_as, error_number

_TABLE_ACCESS_DENIED, _COLUMN_ACCESS_DENIED, _NOT_OWNER_OF_SESSION, _NO_SUCH_SESSION = 1142, 1143, 1095, 1094
_LOCK_TIMEOUT, _NO_SUCH_ACCOUNT = 1205, 1396

_POLL_S, _POLLS_MAX = 0.05, 20

_LOGGING_IN = "unauthenticated user"

_PROCESS_PRIVILEGE = re.compile(r"GRANT [A-Z_, ]*\b(ALL PRIVILEGES|PROCESS)\b[A-Z_, ]* ON \*\.\* ")


def _list_accounts(cursor: Any, names: Collection[str]) -> dict[str, list[str]] | None:
    """Return the hosts of each user's accounts, or None if the administrator may not read mysql.user."""
    try:
        cursor.execute("SELECT user, host FROM mysql.user WHERE user IN %s", (list(names),))
    except pymysql.Error as error:
        if error_number(error) in (_TABLE_ACCESS_DENIED, _COLUMN_ACCESS_DENIED):
            return None
        raise
    rows = cursor.fetchall()
    return {name: [host for user, host in rows if user == name] for name in names}


def lock_accounts(cursor: Any, users: Mapping[str, Revocation]) -> dict[str, list[str]]:
    """Lock the accounts of users. Return the hosts of each user's accounts, omitting a user if they are unknown."""
    listed, accounts = _list_accounts(cursor, users), {}
    for name, revocation in users.items():
        candidates = dict.fromkeys([*revocation.hosts, "%"]) if listed is None else listed[name]
        hosts = [host for host in candidates if _lock(cursor, name, host)]
        if listed is not None or hosts or revocation.hosts:
            accounts[name] = hosts if listed is None else listed[name]
    return accounts


def _lock(cursor: Any, name: str, host: str) -> bool:
    """Lock an account. Return False if it does not exist.

    Most errors are left to the revocation statements: MySQL 5.6 cannot lock accounts, and an administrator may be
    limited to calling procedures.
    """
    try:
        cursor.execute("ALTER USER %s@%s ACCOUNT LOCK", (name, host))
    except pymysql.Error as error:
        if not cursor.connection.open or error_number(error) == _LOCK_TIMEOUT:
            raise
        return error_number(error) != _NO_SUCH_ACCOUNT
    return True


def can_see_sessions(cursor: Any) -> bool:
    """Return whether the administrator has the PROCESS privilege, without which other users' sessions are hidden."""
    cursor.execute("SHOW GRANTS")
    return any(_PROCESS_PRIVILEGE.match(grant) for (grant,) in cursor.fetchall())


def kill_sessions(cursor: Any, names: Collection[str], *, await_logins: bool = False) -> set[str]:
    """Kill the visible sessions of users. Return the users with sessions that the administrator may not kill.

    await_logins: wait up to a second for logins in progress, which may have begun before the accounts were locked.
    """
    sessions, surviving = _list_sessions(cursor), set()
    logging_in = {session for session, user in sessions if user == _LOGGING_IN and await_logins}
    for _ in range(_POLLS_MAX):
        surviving = {user for session, user in sessions if user in names and not _kill(cursor, session)}
        if not any(session in logging_in and user == _LOGGING_IN for session, user in sessions):
            break
        time.sleep(_POLL_S)
        sessions = _list_sessions(cursor)
    return surviving


def kill_sessions_as_user(cursor: Any, target: Target, name: str, hosts: Sequence[str], until: Deadline) -> bool:
    """Kill the sessions of a locked user that the administrator cannot see. Return whether that succeeded.

    A user needs no privilege to see and kill the sessions with their name. So an account is unlocked with a random
    password for one login. That is skipped once half of the time is spent, which leaves the rest for the revocations.
    """
    for host in hosts:
        if until.remaining_s() < SIDE_EFFECT_S / 2:
            return False
        password = f"aA1-{secrets.token_urlsafe(21)}"  # satisfies the usual password checks
        with contextlib.ExitStack() as stack:
            try:
                cursor.execute("ALTER USER %s@%s IDENTIFIED BY %s ACCOUNT UNLOCK", (name, host, password))
                own = stack.enter_context(contextlib.closing(connect_as(target, name, password, until)))
            except pymysql.Error, OSError:  # for example, the account does not admit this node's address
                continue
            finally:
                _lock(cursor, name, host)
            with contextlib.suppress(pymysql.Error), own.cursor() as as_user:
                as_user.execute("SELECT CONNECTION_ID()")
                (own_id,) = as_user.fetchone()
                others = [session for session, user in _list_sessions(as_user) if user == name and session != own_id]
                return [session for session in others if not _kill(as_user, session)] == []
    return False


def _list_sessions(cursor: Any) -> Sequence[tuple[int, str]]:
    cursor.execute("SELECT id, user FROM information_schema.processlist WHERE command <> 'Killed'")
    return list(cursor.fetchall())


def _kill(cursor: Any, session: int) -> bool:
    """Kill a session. Return whether it has ended."""
    try:
        cursor.execute("KILL CONNECTION %s", (session,))
    except pymysql.Error as error:
        if error_number(error) == _NO_SUCH_SESSION:
            return True
        if error_number(error) != _NOT_OWNER_OF_SESSION:
            raise
        with contextlib.suppress(pymysql.Error):  # Amazon RDS offers a procedure instead of the privilege
            cursor.execute("CALL mysql.rds_kill(%s)", (session,))
            return True
        return False
    return True
