"""The PostgreSQL driver. It uses psycopg's asyncio API, and the server splits SQL strings into statements."""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from typing import Any
from weakref import WeakValueDictionary

from psycopg import errors, pq

from holdfast.common.insecure import is_loopback
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database import postgresql_lockout as lockout
from holdfast.engines.database.driver import Revocation, Target, report_open_sessions
from holdfast.engines.database.postgresql_connections import ConnectionPool, has_several_servers, parse_url
from holdfast.engines.database.postgresql_drops import plan_drops
from holdfast.engines.database.statements import split_statements
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

_LOCK_TIMEOUT_S = 1.5

_ATTEMPTS_MAX = 5

_BLOCKED_DROPS_MAX = 2
"""How many users in one revocation batch may time out waiting for a database lock.

The rest are retried later, so that the logins of the next batch's users are disabled without delay.
"""

_NAME_MAX = 63
"""The maximum length of a role name. PostgreSQL truncates longer names on creation, but not in string comparisons."""

_QUOTED = r"""\b[eE]'(?:[^'\\]|\\.|'')*'|'[^']*'|"[^"]*"|--[^\n]*|/\*.*?\*/|(\$\w*\$).*?\1"""

_EXISTING = "SELECT rolname FROM pg_roles WHERE rolname = ANY (%s)"

_SESSIONS_UNKNOWN = (
    "the user is revoked, but may still have open sessions: allow the administrator to read pg_locks and to execute"
    " pg_stat_get_activity"
)


class PostgresDriver:
    """The Driver for PostgreSQL."""

    username_template = (
        '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time)'
        " | truncate 63 }}"
    )
    renewal = """ALTER ROLE "{{name}}" VALID UNTIL '{{expiration}}'"""
    rotation = """ALTER ROLE "{{name}}" WITH PASSWORD '{{password}}'"""

    def __init__(self) -> None:
        self._pool = ConnectionPool()
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    def check(self, target: Target) -> None:
        for field, value in (("tls_server_name", target.tls.server_name), ("tls_skip_verify", target.tls.skip_verify)):
            if value:
                raise InvalidArgument(
                    f"{field} applies only to MySQL: use sslmode, host and hostaddr in connection_url", field=field
                )
        parse_url(target, "")

    def lacks_tls_mode(self, target: Target) -> bool:
        parameters = parse_url(target, "")
        hosts = (parameters.get("hostaddr") or parameters["host"]).split(",")
        is_local = all(is_loopback(host) or host.startswith(("/", "@")) for host in hosts)
        return not (is_local or parameters.get("sslmode") or parameters.get("sslrootcert") == "system")

    def verifies_server(self, target: Target) -> bool:
        parameters = parse_url(target, "")
        mode, has_ca = parameters.get("sslmode", ""), bool(target.tls.ca or parameters.get("sslrootcert"))
        return mode.startswith("verify-") or (mode == "require" and has_ca)

    def hash_password(self, password: str) -> str:
        # libpq needs a connection object for this, but no server. With an invalid URL it makes no attempt to connect.
        unconnected = pq.PGconn.connect_start(b"invalid")
        try:
            return unconnected.encrypt_password(password.encode(), b"", b"scram-sha-256").decode()
        finally:
            unconnected.finish()

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        primary = bool(texts) and has_several_servers(target)
        async with self._pool.connection(target, until, reconnect=not texts, primary=primary) as connection:
            try:
                await self._commit(connection, target, texts, until, wait=True)
            except _RolledBack as failure:
                raise NothingDone(_statement_error(failure.error)) from None
            except errors.Error as error:
                raise _statement_error(error) from None

    async def drop(
        self, target: Target, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        names = {name[:_NAME_MAX]: name for name in users}
        statements = {truncated: users[name].statements for truncated, name in names.items()}
        # A standby may not know a user yet, so its absence there proves nothing.
        async with self._pool.connection(target, until, primary=True) as connection:
            try:
                existing = [name for (name,) in await lockout.select(connection, _EXISTING, list(names))]
                enabled = await lockout.disable_logins(connection, target, existing, until)
                connected = await lockout.terminate_sessions(connection, existing, until)
                outcomes = await self._clean_up(connection, target, statements, existing, until)
                enabled = await lockout.find_enabled(connection, enabled) if enabled else []
            except errors.Error as error:
                raise _statement_error(error) from None
        for name, outcome in outcomes.items():
            if outcome is None and name in enabled:
                outcomes[name] = FailedPrecondition("the user's login cannot be disabled: check the database's log")
            elif outcome is None and connected is None and name in existing:
                outcomes[name] = FailedPrecondition(_SESSIONS_UNKNOWN, details=EXPLAINED)
            elif outcome is None and name in (connected or ()):
                outcomes[name] = report_open_sessions("pg_signal_backend")
        return {names[truncated]: outcome for truncated, outcome in outcomes.items()}

    async def _clean_up(
        self,
        connection: Any,
        target: Target,
        statements: Mapping[str, Sequence[str]],
        existing: Sequence[str],
        until: Deadline,
    ) -> dict[str, HoldfastError | None]:
        """Drop users, and return None (dropped) or the error for each.

        Users without custom revocation statements are dropped in one shared transaction, because a transaction costs
        much more than dropping a user.
        """
        drops = await plan_drops(connection, [name for name in existing if not statements[name]])
        if len(batch := [drop.text for drop in drops.values() if not drop.is_blocked]) > 1:
            with contextlib.suppress(_RolledBack):
                await self._commit(connection, target, [";\n".join(batch)], until)
            existing = [name for (name,) in await lockout.select(connection, _EXISTING, existing)]
        outcomes: dict[str, HoldfastError | None] = {
            name: None for name, texts in statements.items() if not texts and not (name in existing and name in drops)
        }
        blocked: list[HoldfastError] = []
        for name in [name for name in statements if name not in outcomes]:
            if len(blocked) >= _BLOCKED_DROPS_MAX:
                outcomes[name] = blocked[-1]
                continue
            try:
                if name in existing:
                    texts = statements[name] or [drops[name].text]
                    await self._commit(connection, target, texts, until)
                else:
                    await self._commit_without_role(connection, target, name, statements[name], until)
                outcomes[name] = None
            except Unavailable:  # the deadline has passed
                if not outcomes:
                    raise
                break
            except (_RolledBack, errors.Error) as failure:
                error = failure.error if isinstance(failure, _RolledBack) else failure
                outcomes[name] = outcome = _statement_error(error)
                if isinstance(error, errors.LockNotAvailable):
                    blocked.append(outcome)
                if connection.closed:
                    break
            await connection.execute(b"RESET ROLE")  # one role's statements must not affect the next user
        return outcomes

    async def _commit_without_role(
        self, connection: Any, target: Target, name: str, texts: Sequence[str], until: Deadline
    ) -> None:
        """Run the revocation statements of a user that has no role, skipping only those that need the role.

        The role may have been dropped already, or the statements may manage accounts in another way.
        """
        try:
            await self._commit(connection, target, texts, until)
        except _RolledBack as failure:
            if not _is_missing_role(failure.error, name):
                raise
            for statement in split_statements(texts, _QUOTED):
                try:
                    await self._commit(connection, target, [statement], until)
                except _RolledBack as single:
                    if not _is_missing_role(single.error, name):
                        raise

    async def _commit(
        self,
        connection: Any,
        target: Target,
        texts: Sequence[str],
        until: Deadline,
        *,
        wait: bool = False,
    ) -> None:
        """Run statements in a transaction, and retry after a conflict with another session.

        Raises _RolledBack if nothing was changed, and otherwise the library's error.
        wait: also retry after a lock timeout. Before that retry, abort any uncommitted role change by which a user
            named in the statements locks its own role.
        """
        # Concurrent grants on one table fail. Any user could take a lock in the database, so this one is local.
        lock = self._locks.setdefault(target.url, asyncio.Lock())
        for attempt in range(1, _ATTEMPTS_MAX + 1):
            try:
                async with lock:
                    await _transact(connection, texts, until)
                return
            except _RolledBack as failure:
                blocked = isinstance(failure.error, errors.LockNotAvailable)
                if not (wait if blocked else _is_conflict(failure.error)) or attempt == _ATTEMPTS_MAX:
                    raise
                if until.remaining_s() < 2 * _LOCK_TIMEOUT_S:
                    raise
                if blocked:
                    await lockout.unblock_password_change(connection, target, "\n".join(texts), until)


DRIVER = PostgresDriver()


class _RolledBack(Exception):
    """A transaction failed and changed nothing. error: the library's error."""

    def __init__(self, error: Any) -> None:
        super().__init__()
        self.error = error


async def _transact(connection: Any, texts: Sequence[str], until: Deadline) -> None:
    try:
        await connection.execute(lockout.begin(int(_LOCK_TIMEOUT_S * 1000), until.remaining_s() + 1).encode())
        for text in texts:
            until.remaining_s()
            await connection.execute(text.encode())
        until.remaining_s()
    except errors.Error as error:
        # If the transaction is not in the failed state, a statement ended it, and changes may have been committed.
        if connection.info.transaction_status is not pq.TransactionStatus.INERROR:
            raise
        await connection.execute(b"ROLLBACK")
        raise _RolledBack(error) from None
    await connection.execute(b"COMMIT")


def _is_conflict(error: Any) -> bool:
    return isinstance(error, errors.DeadlockDetected) or "tuple concurrently" in (error.diag.message_primary or "")


def _is_missing_role(error: Any, name: str) -> bool:
    return isinstance(error, errors.UndefinedObject) and name in (error.diag.message_primary or "")


def _statement_error(error: Any) -> HoldfastError:
    """Translate a statement's error, using only its class and SQLSTATE because the message may quote the statement."""
    if isinstance(error, errors.LockNotAvailable):
        return Unavailable("another database session holds a lock that the statements need: see pg_locks, then retry")
    if error.sqlstate is None or error.sqlstate[:2] in ("08", "53", "57") or _is_conflict(error):
        return Unavailable(f"the database aborted the operation ({type(error).__name__}): check its log, then retry")
    return FailedPrecondition(
        f"the database rejected a statement ({type(error).__name__}, SQLSTATE {error.sqlstate}): check the"
        " configured statements"
    )
