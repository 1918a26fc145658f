"""The built-in database drivers. The engine, a migration and a rollback all read this table."""

from collections.abc import Mapping
from dataclasses import dataclass, replace


@dataclass(frozen=True, kw_only=True)
class BuiltInDriver:
    """Where a driver is, and what it needs."""

    module: str
    """In `engines/database`. It is imported on first use, because client libraries are slow to load and large."""
    library: str
    """The client library's module."""
    extra: str
    """The extra of holdfast-secrets that installs the library."""
    is_sql: bool
    """Whether it implements `Driver`. Otherwise it implements `UserDriver`."""
    attribute: str = "DRIVER"
    """The driver's name in its module."""


_POSTGRESQL = BuiltInDriver(module="postgresql", library="psycopg", extra="databases", is_sql=True)
_MYSQL = BuiltInDriver(module="mysql", library="pymysql", extra="databases", is_sql=True)
_LEGACY_MYSQL = replace(_MYSQL, attribute="LEGACY_DRIVER")
_MONGODB = BuiltInDriver(module="mongodb", library="pymongo", extra="mongodb", is_sql=False)
_REDIS = BuiltInDriver(module="redis", library="redis", extra="redis", is_sql=False)

DRIVERS: Mapping[str, BuiltInDriver] = {
    "postgresql-database-plugin": _POSTGRESQL,
    "mysql-database-plugin": _MYSQL,
    "mysql-aurora-database-plugin": _LEGACY_MYSQL,
    "mysql-rds-database-plugin": _LEGACY_MYSQL,
    "mysql-legacy-database-plugin": _LEGACY_MYSQL,
    "mongodb-database-plugin": _MONGODB,
    "redis-database-plugin": _REDIS,
    "valkey-database-plugin": _REDIS,
}
"""The driver of each `plugin_name`."""
