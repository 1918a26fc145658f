"""The PostgreSQL driver. It uses psycopg's asyncio API, and the server splits SQL strings into statements."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Any

import psycopg
from psycopg import conninfo, errors, sql
from psycopg.pq import TransactionStatus

from holdfast.core.plugin.acting import ACT_S, Deadline, NothingDone
from holdfast.engines.database.driver import PASSWORD, USERNAME, Target
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

_PLACEHOLDER_TOKENS = {USERNAME: "holdfast-username", PASSWORD: "holdfast-password"}
"""Tokens that replace the placeholders while libpq parses a URL, so that the real values need no escaping."""

_FORBIDDEN_OPTIONS = ("service", "servicefile", "passfile")
"""Forbidden URL options: they name local files that could redirect the connection."""

_BEGIN = f"""BEGIN;
SET LOCAL statement_timeout = '{ACT_S:.0f}s';
SET LOCAL idle_in_transaction_session_timeout = '{ACT_S:.0f}s';
SELECT pg_advisory_xact_lock(7453060912846211)""".encode()
"""Starts a transaction. The timeouts stop an unresponsive node's statements from taking effect later. The lock
serializes transactions, because concurrent grants on one table fail with "tuple concurrently updated".
"""

_IDLE_TIMEOUT_S = 5.0

_NAME_MAX = 63
"""The maximum length of a role name. PostgreSQL truncates longer names on creation, but not in string comparisons."""

_LOCK_OUT = """DO $holdfast$ DECLARE who text; session int; BEGIN
  FOREACH who IN ARRAY {{names}} LOOP
    BEGIN
      EXECUTE format('ALTER ROLE %I NOLOGIN', who);
      EXECUTE format('GRANT %I TO CURRENT_USER', who);
    EXCEPTION WHEN OTHERS THEN NULL;
    END;
  END LOOP;
  FOR session IN SELECT pid FROM pg_stat_activity WHERE usename = ANY ({{names}}) LOOP
    BEGIN
      PERFORM pg_terminate_backend(session);
    EXCEPTION WHEN OTHERS THEN NULL;
    END;
  END LOOP;
END $holdfast$"""
"""Disables logins and terminates sessions before users are dropped, and remains in effect if the drop fails. Steps that
the administrator lacks the privileges for are skipped.
"""

_DROP = """DO $holdfast$ DECLARE who text; BEGIN
  FOREACH who IN ARRAY {{names}} LOOP
    BEGIN
      IF NOT EXISTS (SELECT FROM pg_shdepend WHERE deptype = 'o' AND refclassid = 'pg_authid'::regclass
                     AND refobjid = (SELECT oid FROM pg_roles WHERE rolname = who)) THEN
        EXECUTE format('DROP OWNED BY %I', who);
      END IF;
      EXECUTE format('DROP ROLE %I', who);
    EXCEPTION WHEN OTHERS THEN
      IF array_length({{names}}, 1) = 1 THEN RAISE; END IF;
    END;
  END LOOP;
END $holdfast$"""
"""Revokes privileges and drops users. DROP OWNED would also drop tables, so a user that owns objects remains until they
are reassigned. In a batch, failures are skipped; for a single user, the error is raised.
"""


class PostgresDriver:
    username_template = (
        '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time)'
        " | truncate 63 }}"
    )
    renewal = """ALTER ROLE "{{name}}" VALID UNTIL '{{expiration}}'"""
    rotation = """ALTER ROLE "{{name}}" WITH PASSWORD '{{password}}'"""

    def __init__(self) -> None:
        self._kept = _ConnectionPool()

    def check(self, target: Target) -> None:
        _parameters(target, "")

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        async with self._connected(target, until, reconnect=not texts) as connection:
            try:
                await connection.execute(_BEGIN)
                for text in texts:
                    until.remaining_s()
                    await connection.execute(text.encode())
                until.remaining_s()
            except errors.Error as error:
                # If the transaction is not in the failed state, a statement ended it, and changes may have been
                # committed.
                rolled_back = connection.info.transaction_status is TransactionStatus.INERROR
                raise NothingDone(_statement_error(error)) if rolled_back else _statement_error(error) from None
            try:
                await connection.execute(b"COMMIT")
            except errors.Error as error:
                raise _statement_error(error) from None

    async def drop(
        self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Implement `Driver.drop`. Lock out all users in one transaction, and drop those without custom statements in
        another, because a transaction costs much more than dropping a user.
        """
        names = {name[:_NAME_MAX]: name for name in users}
        users = {truncated: users[name] for truncated, name in names.items()}
        async with self._connected(target, until, reconnect=False) as connection:
            try:
                await connection.execute(_as_transaction(_with_names(_LOCK_OUT, list(users))))
                if plain := [name for name, texts in users.items() if not texts]:
                    await connection.execute(_as_transaction(_with_names(_DROP, plain)))
                cursor = await connection.execute(
                    "SELECT rolname FROM pg_roles WHERE rolname = ANY (%s)", [list(users)]
                )
                remaining = [name for (name,) in await cursor.fetchall()]
            except errors.Error as error:
                raise _statement_error(error) from None
            outcomes: dict[str, HoldfastError | None] = {name: None for name in users if name not in remaining}
            for name in remaining:
                try:
                    until.remaining_s()
                except Unavailable:
                    if outcomes:
                        break
                    raise
                try:
                    await connection.execute(_as_transaction(*(users[name] or [_with_names(_DROP, [name])])))
                    outcomes[name] = None
                except errors.Error as error:
                    outcomes[name] = _statement_error(error)
                    if connection.closed:
                        break
                    await connection.execute(b"ROLLBACK")
            return {names[truncated]: outcome for truncated, outcome in outcomes.items()}

    @contextlib.asynccontextmanager
    async def _connected(self, target: Target, until: Deadline, *, reconnect: bool) -> AsyncIterator[Any]:
        """Provide a pooled connection, or a new one if `reconnect` is set. Close it on error. Raises NothingDone."""
        connection = None if reconnect else await self._kept.take(target)
        if connection is None:
            connection = await _connect(target, until)
        try:
            yield connection
        except BaseException:
            connection.pgconn.finish()
            raise
        self._kept.keep(target, connection)


class _ConnectionPool:
    """A pool of recently used connections. Connecting costs more than creating a user."""

    def __init__(self) -> None:
        self._idle: dict[Target, list[tuple[asyncio.AbstractEventLoop, Any]]] = {}

    async def take(self, target: Target) -> Any:
        """Return a working connection with its session state reset, or None if the pool has none."""
        loop = asyncio.get_running_loop()
        while idle := self._idle.get(target):
            owner_loop, connection = idle.pop()
            try:
                if owner_loop is loop:
                    await connection.execute(b"DISCARD ALL")
                    return connection
            except errors.Error:
                pass  # the server has closed it
            except BaseException:
                connection.pgconn.finish()
                raise
            connection.pgconn.finish()
        return None

    def keep(self, target: Target, connection: Any) -> None:
        """Return a connection to the pool for `_KEPT_S` seconds."""
        loop = asyncio.get_running_loop()
        self._idle.setdefault(target, []).append((loop, connection))
        loop.call_later(_IDLE_TIMEOUT_S, self._end, target, (loop, connection))

    def _end(self, target: Target, kept: tuple[asyncio.AbstractEventLoop, Any]) -> None:
        idle = self._idle.get(target, [])
        if kept in idle:
            idle.remove(kept)
            kept[1].pgconn.finish()
        if not idle:
            self._idle.pop(target, None)


DRIVER = PostgresDriver()


def _as_transaction(*texts: str) -> bytes:
    """Join statements into one transaction that is sent in a single round trip."""
    return b";\n".join([_BEGIN, *(text.encode() for text in texts), b"COMMIT"])


def _with_names(text: str, names: Sequence[str]) -> str:
    """Substitute an SQL array of user names for {{names}}."""
    return text.replace("{{names}}", f"{sql.Literal(list(names)).as_string(None)}::text[]")


async def _connect(target: Target, until: Deadline) -> Any:
    """Open a connection, trying each password. Raises NothingDone."""
    for number, password in enumerate(target.passwords, 1):
        parameters = _parameters(target, password)
        try:
            left_s = max(1, int(until.remaining_s()))
            return await psycopg.AsyncConnection.connect(
                **parameters, autocommit=True, prepare_threshold=None, connect_timeout=left_s
            )
        except errors.Error as error:
            if number == len(target.passwords) or not _may_be_login_failure(error):
                raise NothingDone(_connection_error(error)) from None
    raise NothingDone(FailedPrecondition("the connection has no password: write it to config/<name>"))


def _parameters(target: Target, password: str) -> dict[str, Any]:
    """Parse the URL into libpq connection parameters. Raises InvalidArgument."""
    url, values = target.url, {USERNAME: target.username, PASSWORD: password}
    for placeholder, mark in _PLACEHOLDER_TOKENS.items():
        url = url.replace(placeholder, mark)
    try:
        parameters = conninfo.conninfo_to_dict(url)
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
    if used := [name for name in _FORBIDDEN_OPTIONS if name in parameters]:
        raise InvalidArgument(
            f"connection_url must not contain {used[0]}: write the values themselves into the URL",
            field="connection_url",
        )
    return {"application_name": "holdfast", **parameters, "gssencmode": "disable"}


def _may_be_login_failure(error: Any) -> bool:
    """Return whether a connection error may be an authentication failure, so that the next password should be tried.

    The library reports no error code while connecting, and the server's message may be in any language, so every
    connection failure other than a timeout counts.
    """
    return "connection to server" in str(error) and not isinstance(error, errors.ConnectionTimeout)


_TLS_REASONS = (
    "certificate verify failed",
    "does not match host name",
    "server does not support SSL",
    "root certificate file",
)
"""Phrases of libpq that an error may repeat. The rest of its text can quote the connection URL."""


def _connection_error(error: Any) -> HoldfastError:
    text = str(error)
    if isinstance(error, errors.ConnectionTimeout):
        return Unavailable("the database does not respond: check the host and port in connection_url, and the firewall")
    reason = next((f" ({reason})" for reason in _TLS_REASONS if reason in text), "")
    if reason or "SSL" in text:
        return FailedPrecondition(
            f"the TLS handshake with the database failed{reason}: check sslmode in connection_url"
        )
    if "FATAL" in text and ("password" in text or "authentication" in text):
        return FailedPrecondition("the database rejected the username or password")
    if "FATAL" in text:
        return FailedPrecondition("the database rejected the connection: check its log and connection_url")
    return Unavailable(
        "the database cannot be reached: check the host and port in connection_url and that the server is running"
    )


def _statement_error(error: Any) -> HoldfastError:
    """Translate a statement's error, using only its class and SQLSTATE because the message may quote the statement."""
    if error.sqlstate is None or error.sqlstate[:2] in ("08", "53", "57"):
        return Unavailable(f"the database aborted the operation ({type(error).__name__}): check its log, then retry")
    return FailedPrecondition(
        f"the database rejected a statement ({type(error).__name__}, SQLSTATE {error.sqlstate}): check the"
        " configured statements"
    )
