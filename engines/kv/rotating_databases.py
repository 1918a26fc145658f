"""New passwords of database users. A user changes its own, or an administrator that of the other one of two, which take
turns, so that whoever read the secret a moment ago still gets in.

Secrets have the members that AWS's have: `username`, `password`, `host`, `port`, `dbname`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from holdfast.core.plugin.acting import Deadline
from holdfast.core.plugin.forms import matches
from holdfast.engines.kv.rotators import DATABASES, Rotator
from holdfast.proto.errors import FailedPrecondition

CLONE = "_clone"
"""What the name of the second of two users ends with."""

QUOTING = "'\"`\\/@:%{}"
"""What new passwords do not hold, since they stand in statements and addresses."""

_HOST = re.compile(r"[A-Za-z0-9_.-]{1,253}")
_PORT = re.compile(r"[0-9]{1,5}")
_NAME = re.compile(r"[A-Za-z0-9_$.-]{0,63}")


class Databases(Protocol):
    """What the database engine does for this one; the composition root hands it in."""

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        """Log in by a name and the first password that is right, and run statements; none to see whether that works.
        Raises as `Driver.run`."""
        ...


class _Kind(NamedTuple):
    """port, url: where a secret and a rotator say nothing. own: has a user change its own password. other: has an
    administrator do it for another user, which is made where it is missing, with what the first one may do.
    verify: fails unless the session belongs to the account whose privileges `other` copies."""

    port: int
    url: str
    own: str
    other: tuple[str, ...]
    verify: tuple[str, ...] = ()


_KINDS: Mapping[str, _Kind] = {
    "postgresql": _Kind(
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
    "mariadb": _Kind(
        3306,
        "{{username}}:{{password}}@tcp({{host}}:{{port}})/{{dbname}}",
        "SET PASSWORD = PASSWORD('{{new}}')",
        (
            "CREATE USER IF NOT EXISTS '{{name}}'@'%' IDENTIFIED BY '{{new}}'",
            """BEGIN NOT ATOMIC
  FOR found IN (
    SELECT CONCAT('GRANT ', privilege_type, ' ON *.* TO ') AS told FROM information_schema.user_privileges
      WHERE grantee = '''{{first}}''@''%''' AND privilege_type <> 'USAGE'
    UNION SELECT CONCAT('GRANT ', privilege_type, ' ON `', table_schema, '`.* TO ')
      FROM information_schema.schema_privileges WHERE grantee = '''{{first}}''@''%'''
    UNION SELECT CONCAT('GRANT ', privilege_type, ' ON `', table_schema, '`.`', table_name, '` TO ')
      FROM information_schema.table_privileges WHERE grantee = '''{{first}}''@''%'''
  ) DO
    EXECUTE IMMEDIATE CONCAT(found.told, '''{{name}}''@''%''');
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


def users_after(value: Mapping[str, Any], *, alternating: bool) -> dict[str, str]:
    """Whose password the next value has."""
    name = _user(value)
    if not alternating:
        return {}
    return {"username": name.removesuffix(CLONE) if name.endswith(CLONE) else name + CLONE}


async def set_password(
    databases: Databases,
    rotator: Rotator,
    new: Mapping[str, Any],
    current: Mapping[str, Any],
    admin: Mapping[str, Any] | None,
    until: Deadline,
) -> None:
    """Have a database take the password of the new value, and try it. May be done again."""
    kind, plugin_name = _KINDS[rotator.type], DATABASES[rotator.type]
    name, password = _user(new), str(new.get("password", ""))
    if not password or not set(QUOTING).isdisjoint(password):  # whoever writes the secret may write the pending value
        raise FailedPrecondition("the pending value's password is none that was made here: cancel the rotation")
    url, server = _url(rotator, kind, new), _server(rotator, kind, current)
    if _server(rotator, kind, new) != server:
        raise FailedPrecondition("the pending value has another host or port than the current one: cancel the rotation")
    if admin is None:
        passwords = (str(current.get("password", "")), password)
        texts = _filled((kind.own,), {"name": name, "new": password})
        await databases.run_as(plugin_name, url, (name, passwords), texts, until)
    else:
        if name != users_after(current, alternating=True)["username"] or _user(admin) in (name, _user(current)):
            raise FailedPrecondition("the pending value is for another user than the secret's two")
        if _server(rotator, kind, admin) != server:
            raise FailedPrecondition(
                "the secret's host or port differs from the administrator's: make them equal in both secrets,"
                " or use a rotator whose administrator is on this server"
            )
        # The second user gets the first user's privileges, so the secret must hold the first user's password.
        known = _user(current), (str(current.get("password", "")),)
        verify = _filled(kind.verify, {"first": _user(current)})
        await databases.run_as(plugin_name, _url(rotator, kind, current), known, verify, until)
        texts = _filled(kind.other, {"name": name, "first": _user(current), "new": password})
        login = _user(admin), (str(admin.get("password", "")),)
        await databases.run_as(plugin_name, _url(rotator, kind, admin), login, texts, until)
    await databases.run_as(plugin_name, url, (name, (password,)), (), until)


def _user(value: Mapping[str, Any]) -> str:
    name = value.get("username")
    if not isinstance(name, str) or not _NAME.fullmatch(name) or not name:
        raise FailedPrecondition("the secret's member username is no plain name of a database user")
    return name


def _filled(texts: Sequence[str], values: Mapping[str, str]) -> list[str]:
    """Statements with values that need no quoting, as was checked."""
    found = []
    for text in texts:
        for name, value in values.items():
            text = text.replace(f"{{{{{name}}}}}", value)
        found.append(text)
    return found


def _server(rotator: Rotator, kind: _Kind, value: Mapping[str, Any]) -> str:
    """Identify the server that a secret leads to: its URL without the database name."""
    return _url(rotator, kind, {**value, "dbname": ""}).lower()


def _url(rotator: Rotator, kind: _Kind, value: Mapping[str, Any]) -> str:
    """Where a secret's database is, if the rotator goes there."""
    url = rotator.connection_url or kind.url
    host, port, database = value.get("host", ""), value.get("port") or kind.port, value.get("dbname") or ""
    if "{{host}}" in url and not (
        isinstance(host, str) and _HOST.fullmatch(host) and any(matches(allowed, host) for allowed in rotator.hosts)
    ):
        raise FailedPrecondition("the secret's member host is none that the rotator may go to: see its hosts")
    if not (_PORT.fullmatch(str(port)) and int(port) < 65_536):
        raise FailedPrecondition("the secret's member port is none")
    if not isinstance(database, str) or not _NAME.fullmatch(database):
        raise FailedPrecondition("the secret's member dbname is no plain name")
    for name, text in (("host", host), ("port", str(port)), ("dbname", database)):
        url = url.replace(f"{{{{{name}}}}}", str(text))
    return url
