"""A PostgreSQL login for the preflight, which never repeats a rejected password.

An ordinary login repeats it at every address of every host, and both with and without TLS unless `sslmode` selects one.
"""

import os
from typing import Any

import psycopg
from psycopg import conninfo, errors

from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database.driver import Target
from holdfast.engines.database.postgresql_connections import connection_error, locate, parse_url, tls_files
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable

_SSL_MODES = {"prefer": ("require", "disable"), "allow": ("disable", "require")}
"""The modes with a fallback, as the attempts that libpq makes."""

_WRONG_SERVER = ("session is read-only", "session is not read-only", "in hot standby mode")
"""What libpq says if a login succeeds, but the server does not match `target_session_attrs`."""


async def try_login(target: Target, until: Deadline) -> None:
    """Log in with the current password. Raises TimeoutError, and the errors of a `Probe`."""
    failure: HoldfastError = Unavailable("connection_url names no server")
    configured = parse_url(target, target.passwords[0])
    with tls_files(target, configured) as files:
        for parameters in await _list_attempts(configured | files, until):
            parameters["connect_timeout"] = max(1, int(until.remaining_s()))
            try:
                connection = await psycopg.AsyncConnection.connect(**parameters)
            except errors.ConnectionTimeout:  # the server may be delaying its rejection
                raise TimeoutError from None
            except errors.Error as error:
                failure = connection_error(error)
                if _is_rejection(error):
                    if isinstance(failure, Unavailable):  # the server's message is missing, or not in English
                        failure = FailedPrecondition("the database did not accept the login: check its log")
                    raise failure from None
            else:
                await connection.close()
                return
    raise failure


async def _list_attempts(parameters: dict[str, Any], until: Deadline) -> list[dict[str, Any]]:
    """Return parameters that each make exactly one connection, in the library's order."""
    try:
        servers = conninfo.conninfo_attempts(parameters | await locate(parameters, until))
    except NothingDone as nothing:
        raise nothing.error from None
    except errors.Error as error:
        raise connection_error(error) from None
    default = "verify-full" if parameters.get("sslrootcert") == "system" else "prefer"
    configured = parameters.get("sslmode") or os.environ.get("PGSSLMODE") or default
    modes = _SSL_MODES.get(configured, (configured,))
    return [server | {"sslmode": mode} for server in servers for mode in modes]


def _is_rejection(error: errors.Error) -> bool:
    is_sent = error.pgconn is not None and error.pgconn.used_password
    return is_sent and not any(phrase in str(error) for phrase in _WRONG_SERVER)
