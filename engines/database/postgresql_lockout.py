"""Ends the access of PostgreSQL users, and removes the locks with which a user could prevent that.

Any user may change its own password. Until that transaction ends, nobody else can alter the role. A prepared
transaction holds this lock even after its session has ended.
"""

# ruff: noqa: S608  (statements are assembled from this module's constants and from quoted literals)

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Sequence
from typing import Any

from psycopg import errors, sql

from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, NothingDone
from holdfast.engines.database.driver import Target
from holdfast.engines.database.postgresql_connections import connect

_TRUSTED_SEARCH_PATH = "SET LOCAL search_path = pg_catalog, pg_temp"
"""The SQL that resets search_path before built-in statements, so no user's function runs as the administrator."""

_ROUNDS_MAX = 5
_POLL_S, _POLLS_MAX, _LOGIN_POLLS_MAX = 0.05, 60, 5

_BECOME_MEMBER = """
    BEGIN
      IF NOT pg_has_role(who, 'USAGE') THEN
        FOR parent IN SELECT roleid::regrole::text FROM pg_auth_members
            WHERE member = quote_ident(who)::regrole AND pg_has_role(roleid, current_user, 'MEMBER') LOOP
          EXECUTE format('REVOKE %s FROM %I', parent, who);
        END LOOP;
        EXECUTE format('GRANT %I TO CURRENT_USER', who);
      END IF;
    EXCEPTION WHEN OTHERS THEN NULL;
    END;"""
"""An administrator who is no superuser must be a member of a role to terminate its sessions and revoke its privileges.
Memberships cannot be circular, so the user first leaves the administrator's role. The caller checks the results.
"""

_TERMINATE_SESSIONS = """
    BEGIN
      PERFORM pg_stat_clear_snapshot();
      PERFORM pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = who AND pid <> pg_backend_pid() {only};
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;"""

_ALL_SESSIONS = _TERMINATE_SESSIONS.format(only="")

_ROLE_WRITERS = "SELECT * FROM pg_locks WHERE relation = 'pg_authid'::regclass AND mode = 'RowExclusiveLock'"

_BLOCKING_SESSIONS = _TERMINATE_SESSIONS.format(only=f"AND pid IN (SELECT pid FROM ({_ROLE_WRITERS}) writer)")

_DISABLE_LOGIN = f"""
    FOR attempt IN 1..3 LOOP
      BEGIN
        EXECUTE format('ALTER ROLE %I NOLOGIN', who);
        EXIT;
      EXCEPTION
        WHEN insufficient_privilege OR undefined_object THEN EXIT;
        WHEN lock_not_available OR deadlock_detected OR internal_error THEN {_ALL_SESSIONS}
      END;
    END LOOP;"""
"""The SQL that disables a user's login. It retries on the server, so the user has no time to lock its role again."""

_NOT_DISABLED = """SELECT rolname FROM pg_roles WHERE rolname = ANY (%s) AND rolcanlogin
  AND (SELECT rolsuper OR rolcreaterole FROM pg_roles WHERE rolname = current_user)"""

_SESSIONS = """SELECT pid, usename FROM pg_stat_activity WHERE usename = ANY (%s)
  UNION SELECT pid, NULL FROM pg_locks
  WHERE locktype = 'virtualxid' AND pid NOT IN (SELECT pid FROM pg_stat_activity)"""
"""The SQL that lists the sessions of the given users, and all sessions that are still logging in (with a NULL name)."""

_BLOCKING_USERS = f"""SELECT usename FROM pg_stat_activity JOIN ({_ROLE_WRITERS}) writer USING (pid)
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


def for_each_user(names: Collection[str], body: str) -> str:
    """Return a block that runs PL/pgSQL statements for each name, which they find in the variable `who`."""
    array = sql.Literal(list(names)).as_string(None)
    block = f"DECLARE who name; parent text; BEGIN FOREACH who IN ARRAY {array}::name[] LOOP {body}\nEND LOOP; END"
    return f"{_TRUSTED_SEARCH_PATH};\nDO {sql.Literal(block).as_string(None)}"


async def select(connection: Any, query: str, *parameters: object) -> list[Any]:
    """Return the rows of a query."""
    return list(await (await connection.execute(query, parameters or None)).fetchall())


async def disable_logins(connection: Any, target: Target, names: Sequence[str], until: Deadline) -> Sequence[str]:
    """Set NOLOGIN on users. Return those that can still log in, or none if the administrator may not alter roles."""
    for _ in range(_ROUNDS_MAX):
        await _execute(connection, names, _BECOME_MEMBER + _DISABLE_LOGIN, "COMMIT")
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


async def terminate_sessions(connection: Any, names: Sequence[str]) -> set[str]:
    """Terminate the sessions of users whose logins are disabled. Return the users that still have sessions."""
    sessions = await select(connection, _SESSIONS, names)
    logging_in = {pid for pid, name in sessions if name is None}  # these may have passed the NOLOGIN check already
    for poll in range(_POLLS_MAX):
        if connected := {name for _, name in sessions if name}:
            await _execute(connection, connected, _ALL_SESSIONS, "COMMIT")
        elif poll >= _LOGIN_POLLS_MAX or logging_in.isdisjoint(pid for pid, _ in sessions):
            break
        await asyncio.sleep(_POLL_S)
        sessions = await select(connection, _SESSIONS, names)
    return {name for _, name in sessions if name}


async def unblock_password_change(connection: Any, target: Target, statements: str, until: Deadline) -> None:
    """Abort the uncommitted role changes of the unprivileged users that statements name. Other sessions continue."""
    if names := {name for (name,) in await select(connection, _BLOCKING_USERS) if name in statements}:
        await _execute(connection, names, _BECOME_MEMBER + _BLOCKING_SESSIONS, "ROLLBACK")  # membership is temporary
    await _roll_back_prepared(connection, target, statements, until)


async def _roll_back_prepared(connection: Any, target: Target, text: str, until: Deadline) -> None:
    """Roll back the prepared transactions that change a role and belong to a user whose name occurs in `text`."""
    for transaction, owner, database, users in await select(connection, _BLOCKING_PREPARED):
        if not any(user in text for user in users):
            continue
        with contextlib.suppress(errors.Error, NothingDone):  # the caller reports that it is still blocked
            async with await connect(target, until, dbname=database) as other:
                await other.execute(sql.SQL("SET ROLE {}").format(sql.Identifier(owner)))
                await other.execute(sql.SQL("ROLLBACK PREPARED {}").format(transaction))


async def _execute(connection: Any, names: Collection[str], body: str, end: str) -> None:
    await connection.execute(f"{begin(100)};\n{for_each_user(names, body)};\n{end}".encode())
