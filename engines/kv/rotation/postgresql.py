"""The PostgreSQL statements that give a clone the settings of its original, which membership does not pass on.

`{{name}}` is the next user, and `{{first}}` the current one.
"""

# Users control their own settings, so each value is quoted, and none takes effect in the administrator's session.
# A setting that is obsolete, or that the administrator may not change, does not stop the rotation.
COPY_SETTINGS = """DO $holdfast$
DECLARE
  setting record;
  literals text;
BEGIN
  SET LOCAL search_path = pg_catalog;
  FOR setting IN
    SELECT datname, split_part(entry, '=', 1) AS name, substr(entry, strpos(entry, '=') + 1) AS value
      FROM pg_db_role_setting
      JOIN pg_roles ON pg_roles.oid = setrole
      LEFT JOIN pg_database ON pg_database.oid = setdatabase
      CROSS JOIN unnest(setconfig) AS entry
      WHERE rolname = '{{first}}' AND '{{name}}' = '{{first}}_clone'
  LOOP
    literals := quote_literal(setting.value);
    IF setting.name ~ '^(search_path|temp_tablespaces|(local|session)_preload_libraries)$' THEN
      SELECT string_agg(quote_literal(coalesce(replace(item[1], '""', '"'), lower(item[2]))), ', ') INTO literals
        FROM regexp_matches(replace(setting.value, '$user', '{{first}}'), '"((?:[^"]|"")*)"|([^", ]+)', 'g') AS item;
    END IF;
    BEGIN
      EXECUTE format(
        'ALTER USER %I %s SET %I = %s',
        '{{name}}', 'IN DATABASE ' || quote_ident(setting.datname), setting.name, literals
      );
    EXCEPTION WHEN syntax_error_or_access_rule_violation OR data_exception THEN NULL;
    END;
  END LOOP;
END $holdfast$"""

# The default search path finds a schema by the user's name. The clone runs this, in the database that has it.
USE_ORIGINAL_SCHEMA = """DO $holdfast$ BEGIN
  IF current_user = '{{first}}_clone'
    AND strpos(current_setting('search_path'), '"$user"') > 0
    AND EXISTS (SELECT FROM pg_namespace WHERE nspname = '{{first}}')
    AND NOT EXISTS (SELECT FROM pg_namespace WHERE nspname = '{{name}}')
  THEN
    PERFORM set_config('search_path', replace(current_setting('search_path'), '"$user"', '"{{first}}"'), true);
    ALTER USER "{{name}}" SET search_path FROM CURRENT;
  END IF;
EXCEPTION WHEN read_only_sql_transaction THEN NULL;
END $holdfast$"""
