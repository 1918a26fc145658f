"""The MariaDB statement that gives the next of two alternating users the privileges of the current one.

`{{name}}` is the next user, and `{{first}}` the current one. Only differences are applied, so open sessions keep
working, and the administrator needs no right to grant what both users already have.
"""

# ruff: noqa: S608  (statements are assembled from constants, and user names are validated before substitution)

from typing import NamedTuple


class _Account(NamedTuple):
    """A user or role, as SQL expressions."""

    name: str
    host: str


_NEXT = _Account("'{{name}}'", "'%'")
_CURRENT = _Account("'{{first}}'", "'%'")


def _quote(column: str) -> str:
    return f"CONCAT('`', REPLACE({column}, '`', '``'), '`')"


def _is_grantee(user: _Account) -> str:
    return f"BINARY grantee = BINARY CONCAT('''', {user.name}, '''@''', {user.host}, '''')"


def _is_account(user: _Account) -> str:
    return f"user = BINARY {user.name} AND host = {user.host}"


def _is_visible(user: _Account) -> str:
    """Return the condition that a user exists, and that the administrator may read its privileges."""
    return f"EXISTS (SELECT 1 FROM information_schema.user_privileges WHERE {_is_grantee(user)})"


def _select_setting(column: str, user: _Account) -> str:
    return f"(SELECT BINARY {column} FROM mysql.user WHERE {_is_account(user)})"


def _select_default_role(user: _Account) -> str:
    """Return a query for a user's default role, or an empty string if the next user does not hold that role."""
    return f"""COALESCE((
      SELECT role FROM mysql.roles_mapping WHERE {_is_account(_NEXT)} AND role = {_select_setting("default_role", user)}
    ), '')"""


def _select_privileges(user: _Account) -> str:
    """Return a query for a user's privileges and roles, each in the syntax of GRANT and REVOKE."""
    schema = _quote("table_schema")
    table = f"{schema}, '.', {_quote('table_name')}"
    routine = f"routine_type, ' ', {_quote('db')}, '.', {_quote('routine_name')}"
    return f"""SELECT privilege FROM (
      SELECT BINARY CONCAT(privilege_type, ' ON *.*') AS privilege
        FROM information_schema.user_privileges WHERE {_is_grantee(user)} AND privilege_type <> 'USAGE'
      UNION SELECT BINARY CONCAT(privilege_type, ' ON ', {schema}, '.*')
        FROM information_schema.schema_privileges WHERE {_is_grantee(user)} AND privilege_type <> 'USAGE'
      UNION SELECT BINARY CONCAT(privilege_type, ' ON ', {table})
        FROM information_schema.table_privileges WHERE {_is_grantee(user)} AND privilege_type <> 'USAGE'
      UNION SELECT BINARY CONCAT(privilege_type, ' (', {_quote("column_name")}, ') ON ', {table})
        FROM information_schema.column_privileges WHERE {_is_grantee(user)}
      UNION SELECT BINARY CONCAT('EXECUTE ON ', {routine})
        FROM mysql.procs_priv WHERE {_is_account(user)} AND FIND_IN_SET('Execute', proc_priv)
      UNION SELECT BINARY CONCAT('ALTER ROUTINE ON ', {routine})
        FROM mysql.procs_priv WHERE {_is_account(user)} AND FIND_IN_SET('Alter Routine', proc_priv)
      UNION SELECT BINARY {_quote("role")} FROM mysql.roles_mapping WHERE {_is_account(user)}
    ) AS granted"""


def _ignore_denial_if_redundant(role_name: str) -> str:
    """Return a handler that ignores a denied statement about a role that adds nothing to the current user."""
    role = _Account(role_name, "''")
    return f"""DECLARE EXIT HANDLER FOR 1044, 1045, 1698 BEGIN
      IF NOT EXISTS (SELECT 1 FROM mysql.global_priv WHERE {_is_account(role)} AND JSON_VALUE(priv, '$.access') = 0)
        OR EXISTS ({_select_privileges(role)} EXCEPT {_select_privileges(_CURRENT)})
        OR EXISTS (SELECT 1 FROM mysql.roles_mapping WHERE {_is_account(role)})
      THEN
        RESIGNAL;
      END IF;
    END"""


# An existing original never gets its clone's privileges, because that would undo a REVOKE.
# Revoking a table's privilege also revokes it from the columns, so grants follow, and error 1147 is expected.
# Privileges outlive a dropped column, table or routine, or a view's table, but cannot be granted again.
# A default role that cannot be cleared gives no access that the original lacks.
COPY_PRIVILEGES = f"""BEGIN NOT ATOMIC
  DECLARE account TEXT DEFAULT CONCAT(QUOTE({_NEXT.name}), '@', QUOTE({_NEXT.host}));
  DECLARE wanted_role BLOB;
  DECLARE CONTINUE HANDLER FOR 1147 BEGIN END;
  IF {_is_visible(_CURRENT)} AND ({_NEXT.name} = CONCAT({_CURRENT.name}, '_clone') OR NOT {_is_visible(_NEXT)}) THEN
    CREATE USER IF NOT EXISTS {_NEXT.name}@'%' IDENTIFIED BY '{{{{new}}}}';
    IF {_select_setting("ssl_type", _CURRENT)} <> '' AND {_select_setting("ssl_type", _NEXT)} = '' THEN
      ALTER USER {_NEXT.name}@'%' REQUIRE SSL;
    END IF;
    FOR extra IN ({_select_privileges(_NEXT)} EXCEPT {_select_privileges(_CURRENT)}) DO
      EXECUTE IMMEDIATE CONCAT('REVOKE ', extra.privilege, ' FROM ', account);
    END FOR;
    FOR missing IN ({_select_privileges(_CURRENT)} EXCEPT {_select_privileges(_NEXT)}) DO BEGIN
      DECLARE EXIT HANDLER FOR 1054, 1146, 1305, 1356 BEGIN END;
      {_ignore_denial_if_redundant("TRIM('`' FROM missing.privilege)")};
      EXECUTE IMMEDIATE CONCAT('GRANT ', missing.privilege, ' TO ', account);
    END; END FOR;
    SET wanted_role = {_select_default_role(_CURRENT)};
    IF wanted_role = '' THEN BEGIN
      DECLARE EXIT HANDLER FOR 1044 BEGIN END;
      EXECUTE IMMEDIATE CONCAT('SET DEFAULT ROLE NONE FOR ', account);
    END; ELSEIF wanted_role <> {_select_default_role(_NEXT)} THEN BEGIN
      {_ignore_denial_if_redundant("wanted_role")};
      EXECUTE IMMEDIATE CONCAT('SET DEFAULT ROLE ', {_quote("wanted_role")}, ' FOR ', account);
    END; END IF;
  END IF;
END"""
