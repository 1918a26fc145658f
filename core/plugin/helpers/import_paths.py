"""Declares the paths through which a snapshot import stores what the public API cannot set."""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, ClassVar

from holdfast.core.plugin import Field, Handler, Operation, OperationSpec, PathSpec
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class Timestamp(Field):
    """An RFC 3339 timestamp since 1970, parsed to a datetime in UTC; None if omitted."""

    kind: ClassVar[str] = "time"

    def read(self, value: Any, name: str) -> Any:
        try:
            moment = datetime.fromisoformat(value)
            if moment.tzinfo is None or moment.timestamp() < 0:
                raise ValueError
            return moment.astimezone(UTC)
        except TypeError, ValueError, OverflowError:
            raise InvalidArgument(f"{name} must be a time such as 2027-01-31T00:00:00Z", field=name) from None

    def schema(self) -> dict[str, Any]:
        return {"type": "string", "format": "date-time"}


def unix_time(moment: datetime | None) -> float:
    """Convert the value of a `Timestamp` parameter to a Unix time; 0 if it was omitted."""
    return 0 if moment is None else moment.timestamp()


def import_path(pattern: str, handler: Handler, help_: str, fields: Mapping[str, Field]) -> PathSpec:
    """Return the path `import/<pattern>`, whose only operation is an update with `imports=True`."""
    captures = {name: f"The {name} of the imported object." for name in re.findall(r"\{(\w+)", pattern)}
    operation = OperationSpec(handler, help_, fields, imports=True)
    return PathSpec(f"import/{pattern}", {Operation.UPDATE: operation}, help_, captures=captures)
