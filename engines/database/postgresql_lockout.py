"""Ends the access of PostgreSQL users, and removes the locks with which a user could prevent that.

Any user may change its own password. Until that transaction ends, nobody else can alter the role. A prepared
transaction holds this lock even after its session has ended. All statements are plain SQL, since a server may forbid
PL/pgSQL.
"""

# ruff: noqa: S608  (statements are assembled from this module's constants and from quoted literals)

import asyncio
import contextlib
from collections.abc import Collection, Mapping, Sequence
from typing import Any

from psycopg import AsyncClientCursor, errors, sql

from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, NothingDone
from holdfast.engines.database.driver import Target
from holdfast.engines.database.postgresql_connections import connect

TRUSTED_SEARCH_PATH = "SELECT pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true)"
"""The SQL that resets search_path before built-in statements, so no user's function runs as the administrator."""

_ROUNDS_MAX = 8
_POLL_S, _POLLS_MAX, _LOGIN_POLLS_MAX = 0.05, 60, 5

_MAY_ALTER_ROLES = "(SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user)"

_NOT_JOINED = f"""SELECT rolname, ARRAY(SELECT pg_get_userbyid(roleid)::text FROM pg_auth_members
    WHERE member = pg_roles.oid AND pg_has_role(roleid, current_user, 'MEMBER'))
  FROM pg_roles WHERE rolname = ANY (%s) AND NOT pg_has_role(oid, 'USAGE')
  AND ({_MAY_ALTER_ROLES} OR pg_has_role(oid, 'MEMBER WITH ADMIN OPTION'))"""
"""Lists the users whose privileges the administrator lacks, with the roles that make them its members."""

_MAY_SIGNAL = """SELECT rolname, pg_has_role(oid, 'USAGE') OR pg_has_role('pg_signal_backend', 'USAGE')
  FROM pg_roles WHERE rolname = ANY (%s)"""

_ROLE_WRITERS = "SELECT * FROM pg_locks WHERE relation = 'pg_authid'::regclass AND mode = 'RowExclusiveLock'"

_NOT_DISABLED = f"SELECT rolname FROM pg_roles WHERE rolname = ANY (%s) AND rolcanlogin AND {_MAY_ALTER_ROLES}"

_ACTIVITY = """(SELECT pid, rolname AS usename FROM pg_stat_get_activity(NULL)
  LEFT JOIN pg_roles ON pg_roles.oid = usesysid) activity"""
"""Each session's user. Hardened servers withhold the view pg_stat_activity, which also shows statements."""

_SESSIONS = f"""SELECT pid, usename FROM {_ACTIVITY} WHERE usename = ANY (%s)
  UNION SELECT pid, NULL FROM pg_locks
  WHERE locktype = 'virtualxid' AND pid NOT IN (SELECT pid FROM {_ACTIVITY})"""
"""The SQL that lists the sessions of the given users, and all sessions that are still logging in (with a NULL name)."""

_BLOCKING_USERS = f"""SELECT usename FROM {_ACTIVITY} JOIN ({_ROLE_WRITERS}) writer USING (pid)
  JOIN pg_roles ON rolname = usename
  WHERE NOT (rolsuper OR rolcreaterole)"""

_BLOCKING_PREPARED = f"""SELECT gid, owner, database, ARRAY(
    SELECT rolname::text FROM pg_roles WHERE NOT (rolsuper OR rolcreaterole) AND pg_has_role(oid, owner, 'MEMBER'))
  FROM pg_prepared_xacts WHERE transaction::text IN (
    SELECT own.transactionid::text FROM pg_locks own JOIN ({_ROLE_WRITERS}) writer USING (virtualtransaction))"""
"""Lists the prepared transactions that change a role, with the unprivileged users that can act as their owner."""


def begin(lock_timeout_ms: int, statement_timeout_s: float = SIDE_EFFECT_S) -> str:
    """Return the SQL that starts a transaction, with timeouts that stop an unresponsive node from acting later."""
    return f"""BEGIN;
SET LOCAL statement_timeout = '{statement_timeout_s:.0f}s';
SET LOCAL idle_in_transaction_session_timeout = '{SIDE_EFFECT_S:.0f}s';
SET LOCAL lock_timeout = {lock_timeout_ms}"""


def identifier(name: str) -> str:
    """Return a name, quoted for SQL."""
    return sql.Identifier(name).as_string(None)


def as_user(name: str, text: str) -> str:
    """Return statements that run with a user's privileges, for an administrator that does not inherit them."""
    return f"SET LOCAL ROLE {identifier(name)}; {text}; RESET ROLE"


async def select(connection: Any, query: str, *parameters: object) -> list[Any]:
    """Return the rows of a query."""
    async with AsyncClientCursor(connection) as cursor:  # it can send both statements as one transaction
        await cursor.execute(f"{TRUSTED_SEARCH_PATH}; {query}", parameters or None)
        cursor.nextset()
        return list(await cursor.fetchall())


async def disable_logins(connection: Any, target: Target, names: Sequence[str], until: Deadline) -> Sequence[str]:
    """Set NOLOGIN on users. Return those that can still log in, or none if the administrator may not alter roles."""
    await _attempt(connection, await _plan_memberships(connection, names), until)
    names = await find_enabled(connection, names)
    for _ in range(_ROUNDS_MAX):
        disable = {name: f"ALTER ROLE {identifier(name)} NOLOGIN" for name in names}
        failed = await _attempt(connection, disable, until)
        if not failed:
            return []
        # Both statements go in one message, so the user has no time to lock its role again.
        terminate = await _plan_terminations(connection, failed)
        await _attempt(connection, {name: f"{text}; {disable[name]}" for name, text in terminate.items()}, until)
        names = await find_enabled(connection, names)
        if not names:
            break
        await _roll_back_prepared(connection, target, " ".join(names), until)
        if until.remaining_s() < SIDE_EFFECT_S / 2:
            break
    return names


async def find_enabled(connection: Any, names: Sequence[str]) -> Sequence[str]:
    """Return the users that can log in, or none if the administrator may not alter roles and so cannot prevent that."""
    return [name for (name,) in await select(connection, _NOT_DISABLED, names)]


async def terminate_sessions(connection: Any, names: Sequence[str], until: Deadline) -> set[str] | None:
    """Terminate the sessions of users whose logins are disabled.

    Return the users that still have sessions, or None if the administrator may not list sessions.
    """
    try:
        sessions = await select(connection, _SESSIONS, names)
    except errors.InsufficientPrivilege:
        await _attempt(connection, await _plan_terminations(connection, names), until)
        return None
    logging_in = {pid for pid, name in sessions if name is None}  # these may have passed the NOLOGIN check already
    denied: set[str] = set()
    for poll in range(_POLLS_MAX):
        if connected := {name for _, name in sessions if name}:
            denied |= await _attempt(connection, await _plan_terminations(connection, connected - denied), until)
        elif poll >= _LOGIN_POLLS_MAX or logging_in.isdisjoint(pid for pid, _ in sessions):
            break
        await asyncio.sleep(_POLL_S)
        sessions = await select(connection, _SESSIONS, names)
    return {name for _, name in sessions if name}


async def unblock_password_change(connection: Any, target: Target, statements: str, until: Deadline) -> None:
    """Abort the uncommitted role changes of the unprivileged users that statements name. Other sessions continue."""
    if names := {name for (name,) in await _select_blockers(connection, _BLOCKING_USERS) if name in statements}:
        terminate = await _plan_terminations(connection, names, f"pid IN (SELECT pid FROM ({_ROLE_WRITERS}) writer)")
        join = await _plan_memberships(connection, await _attempt(connection, terminate, until))
        texts = {name: f"{text}; {terminate[name]}" for name, text in join.items()}
        await _attempt(connection, texts, until, "ROLLBACK")  # the membership is temporary
    await _roll_back_prepared(connection, target, statements, until)


async def _select_blockers(connection: Any, query: str) -> list[Any]:
    """Return the rows of a query, or none if the administrator may not read them. A remaining lock fails later."""
    try:
        return await select(connection, query)
    except errors.InsufficientPrivilege:
        return []


async def _roll_back_prepared(connection: Any, target: Target, text: str, until: Deadline) -> None:
    """Roll back the prepared transactions that change a role and belong to a user whose name occurs in `text`."""
    for transaction, owner, database, users in await _select_blockers(connection, _BLOCKING_PREPARED):
        if not any(user in text for user in users):
            continue
        with contextlib.suppress(errors.Error, NothingDone):  # the caller reports that it is still blocked
            async with await connect(target, until, primary=True, dbname=database) as other:
                await other.execute(sql.SQL("SET ROLE {}").format(sql.Identifier(owner)))
                await other.execute(sql.SQL("ROLLBACK PREPARED {}").format(transaction))


async def _plan_memberships(connection: Any, names: Collection[str]) -> dict[str, str]:
    """Return the statements that make the administrator a member of each user.

    Unless it is a superuser, it needs that to terminate the user's sessions and revoke its privileges. Memberships
    cannot be circular, so the user first leaves the administrator's role.
    """
    texts = {}
    for name, parents in await select(connection, _NOT_JOINED, list(names)):
        leave = "".join(f"REVOKE {identifier(parent)} FROM {identifier(name)}; " for parent in parents)
        texts[name] = f"{leave}GRANT {identifier(name)} TO CURRENT_USER"
    return texts


async def _plan_terminations(connection: Any, names: Collection[str], condition: str = "true") -> dict[str, str]:
    """Return the statements that terminate those sessions of each user that meet a condition."""
    texts = {}
    for name, may_signal in await select(connection, _MAY_SIGNAL, list(names)):
        text = f"""SELECT pg_stat_clear_snapshot(); SELECT pg_terminate_backend(pid) FROM {_ACTIVITY}
          WHERE usename = {sql.Literal(name).as_string(None)} AND pid <> pg_backend_pid() AND {condition}"""
        texts[name] = text if may_signal else as_user(name, text)
    return texts


async def _attempt(connection: Any, texts: Mapping[str, str], until: Deadline, end: str = "COMMIT") -> set[str]:
    """Run each user's statements, and return the users for which they failed.

    All share one transaction, which is halved after a failure, so that one user costs a batch few round trips.
    """
    if not texts:
        return set()
    try:
        await connection.execute(";\n".join((begin(100), TRUSTED_SEARCH_PATH, *texts.values(), end)).encode())
        return set()
    except errors.Error:
        if connection.closed:
            raise
        await connection.execute(b"ROLLBACK")
    if len(texts) == 1 or until.remaining_s() < SIDE_EFFECT_S / 4:
        return set(texts)
    users = list(texts.items())
    middle = len(users) // 2
    failed = await _attempt(connection, dict(users[:middle]), until, end)
    return failed | await _attempt(connection, dict(users[middle:]), until, end)
