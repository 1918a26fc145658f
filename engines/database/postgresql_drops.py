"""Builds the default revocation of PostgreSQL users, in plain SQL, since a server may forbid PL/pgSQL."""

# ruff: noqa: S608  (statements are assembled from this module's constants and from quoted literals)

from collections.abc import Sequence
from typing import Any, NamedTuple

from holdfast.engines.database.postgresql_lockout import TRUSTED_SEARCH_PATH, as_user, identifier, select

_DEPENDENCIES = "FROM pg_shdepend WHERE refclassid = 'pg_authid'::regclass AND refobjid = {role}"

_IS_BLOCKED = f"""EXISTS (SELECT {_DEPENDENCIES} AND (deptype = 'o' AND classid <> 'pg_default_acl'::regclass
  OR dbid NOT IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))))"""
"""Whether a role owns objects, which DROP OWNED would destroy, or has privileges in another database."""

_USERS = f"""SELECT rolname, oid, pg_has_role(oid, 'USAGE'), {_IS_BLOCKED.format(role="pg_roles.oid")}
  FROM pg_roles WHERE rolname = ANY (%s)"""

_GRANTS = f"""SELECT DISTINCT refobjid, classid::regclass::text, (pg_identify_object(classid, objid, 0)).identity
  {_DEPENDENCIES.format(role="ANY (%s::oid[])")} AND deptype = 'a'"""

_OBJECT_KINDS = {
    "pg_class": "TABLE",
    "pg_database": "DATABASE",
    "pg_foreign_data_wrapper": "FOREIGN DATA WRAPPER",
    "pg_foreign_server": "FOREIGN SERVER",
    "pg_language": "LANGUAGE",
    "pg_largeobject": "LARGE OBJECT",
    "pg_namespace": "SCHEMA",
    "pg_parameter_acl": "PARAMETER",
    "pg_proc": "ROUTINE",
    "pg_tablespace": "TABLESPACE",
    "pg_type": "TYPE",
}
"""The keyword of REVOKE for each system catalog. TABLE includes views, sequences and columns."""


class Drop(NamedTuple):
    """The statements that drop one user."""

    text: str
    is_blocked: bool
    """Whether they are expected to fail, so that they must not share a transaction with others."""


async def plan_drops(connection: Any, names: Sequence[str]) -> dict[str, Drop]:
    """Return the default revocation of each user that exists."""
    users = await select(connection, _USERS, names) if names else []
    uninherited = [role for _, role, is_inherited, is_blocked in users if not (is_inherited or is_blocked)]
    grants = await _find_grants(connection, uninherited)
    drops = {}
    for name, role, is_inherited, is_blocked in users:
        user = identifier(name)
        statements = [TRUSTED_SEARCH_PATH]
        if not is_blocked:
            # The division fails if the user has acquired an object since the query.
            drop_owned = f"SELECT 1 / (NOT {_IS_BLOCKED.format(role=role)})::int; DROP OWNED BY {user}"
            statements += [f"REVOKE ALL ON {target} FROM {user} CASCADE" for target in grants.get(role, ())]
            statements.append(drop_owned if is_inherited else as_user(name, drop_owned))
        statements.append(f"DROP ROLE {user}")
        drops[name] = Drop(";\n".join(statements), is_blocked)
    return drops


async def _find_grants(connection: Any, roles: Sequence[int]) -> dict[int, list[str]]:
    """Return the objects on which each role has privileges.

    An administrator with NOINHERIT can run DROP OWNED only as the user, who cannot revoke the administrator's grants.
    """
    grants: dict[int, list[str]] = {}
    for role, catalog, quoted_name in await select(connection, _GRANTS, roles) if roles else ():
        if quoted_name and catalog in _OBJECT_KINDS:
            grants.setdefault(role, []).append(f"{_OBJECT_KINDS[catalog]} {quoted_name}")
    return grants
