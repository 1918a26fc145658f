"""The database secrets engine: dynamic users that are dropped when their lease ends, and static roles."""

from holdfast.engines.database.engine import DatabaseEngine

__all__ = ["DatabaseEngine"]
