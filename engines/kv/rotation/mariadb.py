"""The MariaDB statement that gives the next of two alternating users the privileges of the current one.

`{{name}}` is the next user, and `{{first}}` the current one. Only differences are applied, so open sessions keep
working, and the administrator needs no right to grant what both users already have.
"""

# ruff: noqa: S608  (statements are assembled from constants, and user names are validated before substitution)

from __future__ import annotations

_NEXT = "{{name}}"
_CURRENT = "{{first}}"


def _quote(column: str) -> str:
    return f"CONCAT('`', REPLACE({column}, '`', '``'), '`')"


def _is_grantee(user: str) -> str:
    return f"BINARY grantee = '''{user}''@''%'''"


def _is_account(user: str) -> str:
    return f"user = '{user}' AND host = '%'"


def _is_visible(user: str) -> str:
    """Return the condition that a user exists, and that the administrator may read its privileges."""
    return f"EXISTS (SELECT 1 FROM information_schema.user_privileges WHERE {_is_grantee(user)})"


def _select_setting(column: str, user: str) -> str:
    return f"(SELECT BINARY {column} FROM mysql.user WHERE {_is_account(user)})"


def _select_privileges(user: str) -> str:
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


# An existing original never gets its clone's privileges, because that would undo a REVOKE.
# Revoking a table's privilege also revokes it from the columns, so grants follow, and error 1147 is expected.
COPY_PRIVILEGES = f"""BEGIN NOT ATOMIC
  DECLARE account TEXT DEFAULT '''{_NEXT}''@''%''';
  DECLARE wanted_role BLOB;
  DECLARE CONTINUE HANDLER FOR 1147 BEGIN END;
  IF {_is_visible(_CURRENT)} AND ('{_NEXT}' = '{_CURRENT}_clone' OR NOT {_is_visible(_NEXT)}) THEN
    CREATE USER IF NOT EXISTS '{_NEXT}'@'%' IDENTIFIED BY '{{{{new}}}}';
    IF {_select_setting("ssl_type", _CURRENT)} <> '' AND {_select_setting("ssl_type", _NEXT)} = '' THEN
      ALTER USER '{_NEXT}'@'%' REQUIRE SSL;
    END IF;
    FOR extra IN ({_select_privileges(_NEXT)} EXCEPT {_select_privileges(_CURRENT)}) DO
      EXECUTE IMMEDIATE CONCAT('REVOKE ', extra.privilege, ' FROM ', account);
    END FOR;
    FOR missing IN ({_select_privileges(_CURRENT)} EXCEPT {_select_privileges(_NEXT)}) DO
      EXECUTE IMMEDIATE CONCAT('GRANT ', missing.privilege, ' TO ', account);
    END FOR;
    SET wanted_role = COALESCE((
      SELECT role FROM mysql.roles_mapping
        WHERE {_is_account(_CURRENT)} AND role = {_select_setting("default_role", _CURRENT)}
    ), '');
    IF wanted_role <> {_select_setting("default_role", _NEXT)} THEN
      EXECUTE IMMEDIATE CONCAT(
        'SET DEFAULT ROLE ', IF(wanted_role = '', 'NONE', {_quote("wanted_role")}), ' FOR ', account
      );
    END IF;
  END IF;
END"""
