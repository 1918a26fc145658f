"""Password rotation for database users.

Either a user changes its own password, or an administrator changes the password of the inactive one of two alternating
users, so that recently read credentials stay valid.

Secrets have the same keys as in AWS: `username`, `password`, `host`, `port`, `dbname`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.kv.rotation.rotators import DATABASES, Rotator
from holdfast.proto.errors import FailedPrecondition

CLONE = "_clone"
"""The name suffix of the second alternating user."""

QUOTING = "'\"`\\/@:%{}"
"""Characters excluded from new passwords, because passwords appear unquoted in SQL statements and URLs."""

_HOST = re.compile(r"[A-Za-z0-9_.-]{1,253}")
_PORT = re.compile(r"[0-9]{1,5}")
_NAME = re.compile(r"[A-Za-z0-9_$.-]{0,63}")


class Databases(Protocol):
    """The interface to the database engine's drivers, injected by the server."""

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        """Log in with the first password that works, and run the statements. Pass none to test only the login.

        Raise the same errors as `Driver.run`.
        """
        ...


class _Dialect(NamedTuple):
    """The defaults and SQL statements of one database type.

    port, url: used if the secret and the rotator do not set them.
    own: changes the logged-in user's own password.
    other: run by an administrator; sets another user's password, creating that user with the first user's privileges if
        it does not exist.
    verify: fails unless the session belongs to the account whose privileges `other` copies.
    """

    port: int
    url: str
    own: str
    other: tuple[str, ...]
    verify: tuple[str, ...] = ()


_DIALECTS: Mapping[str, _Dialect] = {
    "postgresql": _Dialect(
        5432,
        "postgresql://{{username}}:{{password}}@{{host}}:{{port}}/{{dbname}}",
        """ALTER ROLE "{{name}}" WITH PASSWORD '{{new}}'""",
        (
            """DO $holdfast$ BEGIN
  IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = '{{name}}') THEN
    CREATE ROLE "{{name}}" LOGIN;
    GRANT "{{first}}" TO "{{name}}";
  END IF;
END $holdfast$""",
            """ALTER ROLE "{{name}}" WITH LOGIN PASSWORD '{{new}}'""",
        ),
    ),
    "mariadb": _Dialect(
        3306,
        "{{username}}:{{password}}@tcp({{host}}:{{port}})/{{dbname}}",
        "SET PASSWORD = PASSWORD('{{new}}')",
        (
            # An existing original never gets its clone's privileges, because that would undo a REVOKE.
            """BEGIN NOT ATOMIC
  DECLARE copies BOOLEAN DEFAULT '{{name}}' = '{{first}}_clone' OR NOT EXISTS (
    SELECT 1 FROM information_schema.user_privileges WHERE grantee = '''{{name}}''@''%'''
  );
  CREATE USER IF NOT EXISTS '{{name}}'@'%' IDENTIFIED BY '{{new}}';
  FOR found IN (
    SELECT CONCAT('GRANT ', privilege_type, ' ON *.* TO ') AS told FROM information_schema.user_privileges
      WHERE grantee = '''{{first}}''@''%''' AND privilege_type <> 'USAGE'
    UNION SELECT CONCAT('GRANT ', privilege_type, ' ON `', table_schema, '`.* TO ')
      FROM information_schema.schema_privileges WHERE grantee = '''{{first}}''@''%'''
    UNION SELECT CONCAT('GRANT ', privilege_type, ' ON `', table_schema, '`.`', table_name, '` TO ')
      FROM information_schema.table_privileges WHERE grantee = '''{{first}}''@''%'''
  ) DO
    IF copies THEN
      EXECUTE IMMEDIATE CONCAT(found.told, '''{{name}}''@''%''');
    END IF;
  END FOR;
END""",
            "ALTER USER '{{name}}'@'%' IDENTIFIED BY '{{new}}'",
        ),
        # One user name can belong to several accounts, one per client host, each with its own password.
        (
            """BEGIN NOT ATOMIC
  IF BINARY CURRENT_USER() <> '{{first}}@%' THEN
    SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'alternating users must be accounts of the host %';
  END IF;
END""",
        ),
    ),
}


def next_username(value: Mapping[str, Any], *, alternating: bool) -> dict[str, str]:
    """Return the `username` update for the next version: the alternate user, or nothing for a single user."""
    name = _user(value)
    if not alternating:
        return {}
    return {"username": name.removesuffix(CLONE) if name.endswith(CLONE) else name + CLONE}


def is_same_account(rotator: Rotator, first: Mapping[str, Any], second: Mapping[str, Any]) -> bool:
    """Return whether two values name the same valid user and server."""
    kind = _DIALECTS[rotator.type]
    try:
        return _user(first) == _user(second) and _server(rotator, kind, first) == _server(rotator, kind, second)
    except FailedPrecondition:
        return False


async def set_password(
    databases: Databases,
    rotator: Rotator,
    new: Mapping[str, Any],
    current: Mapping[str, Any],
    admin: Mapping[str, Any] | None,
    until: Deadline,
) -> None:
    """Set the new value's password in the database, and test it. Idempotent."""
    kind, plugin_name = _DIALECTS[rotator.type], DATABASES[rotator.type]
    name, password = _user(new), str(new.get("password", ""))
    if not password or not set(QUOTING).isdisjoint(password):  # any writer of the secret can set the pending value
        raise FailedPrecondition("the pending version's password was not generated by Holdfast: cancel the rotation")
    url, server = _url(rotator, kind, new), _server(rotator, kind, current)
    if _server(rotator, kind, new) != server:
        raise FailedPrecondition(
            "the pending version's host or port differs from the current version's: cancel the rotation"
        )
    if admin is None:
        passwords = (str(current.get("password", "")), password)
        texts = _render_statements((kind.own,), {"name": name, "new": password})
        await databases.run_as(plugin_name, url, (name, passwords), texts, until)
    else:
        if name != next_username(current, alternating=True)["username"] or _user(admin) in (name, _user(current)):
            raise FailedPrecondition("the pending version's username is not the secret's alternate user")
        if _server(rotator, kind, admin) != server:
            raise FailedPrecondition(
                "the secret's host or port differs from the administrator's: make them equal in both secrets,"
                " or use a rotator whose administrator is on this server"
            )
        # The second user gets the first user's privileges, so the secret must hold the first user's password.
        current_login = _user(current), (str(current.get("password", "")),)
        verify = _render_statements(kind.verify, {"first": _user(current)})
        await databases.run_as(plugin_name, _url(rotator, kind, current), current_login, verify, until)
        texts = _render_statements(kind.other, {"name": name, "first": _user(current), "new": password})
        login = _user(admin), (str(admin.get("password", "")),)
        await databases.run_as(plugin_name, _url(rotator, kind, admin), login, texts, until)
    await log_in(databases, rotator, new, until)


async def log_in(databases: Databases, rotator: Rotator, value: Mapping[str, Any], until: Deadline) -> None:
    """Test a value's username and password."""
    url = _url(rotator, _DIALECTS[rotator.type], value)
    await databases.run_as(DATABASES[rotator.type], url, (_user(value), (str(value.get("password", "")),)), (), until)


def _user(value: Mapping[str, Any]) -> str:
    name = value.get("username")
    if not isinstance(name, str) or not _NAME.fullmatch(name) or not name:
        raise FailedPrecondition("the secret's username field is not a valid database user name")
    return name


def _render_statements(texts: Sequence[str], values: Mapping[str, str]) -> list[str]:
    """Substitute values into statements. The caller must have checked that the values need no quoting."""
    statements = []
    for text in texts:
        for name, value in values.items():
            text = text.replace(f"{{{{{name}}}}}", value)
        statements.append(text)
    return statements


def _server(rotator: Rotator, kind: _Dialect, value: Mapping[str, Any]) -> str:
    """Identify the server that a secret points to: its URL without the database name."""
    return _url(rotator, kind, {**value, "dbname": ""}).lower()


def _url(rotator: Rotator, kind: _Dialect, value: Mapping[str, Any]) -> str:
    """Return the URL of a secret's database. Raise FailedPrecondition if it is invalid or the host is not allowed."""
    url = rotator.connection_url or kind.url
    host, port, database = value.get("host", ""), value.get("port") or kind.port, value.get("dbname") or ""
    if "{{host}}" in url and not (
        isinstance(host, str) and _HOST.fullmatch(host) and any(matches(allowed, host) for allowed in rotator.hosts)
    ):
        raise FailedPrecondition("the secret's host field is not allowed by the rotator: check the rotator's hosts")
    if not (_PORT.fullmatch(str(port)) and int(port) < 65_536):
        raise FailedPrecondition("the secret's port field is not a valid port number")
    if not isinstance(database, str) or not _NAME.fullmatch(database):
        raise FailedPrecondition("the secret's dbname field is not a valid database name")
    for name, text in (("host", host), ("port", str(port)), ("dbname", database)):
        url = url.replace(f"{{{{{name}}}}}", str(text))
    return url
