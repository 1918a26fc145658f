"""A parameter that names a point in time, in the forms of `common/times.py`."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import Any, ClassVar

from holdfast.common.times import InvalidTime, parse_time
from holdfast.core.plugin.fields import Text
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import InvalidArgument


@dataclass(frozen=True, kw_only=True)
class Moment(Text):
    """A time with a zone, or a duration before now. Its meaning depends on the clock: pass it to `read_moment`."""

    default: Any = None
    bytes_max: int = 128
    value_format: Format | None = Format.TIME
    kind: ClassVar[str] = "time"


def read_moment(data: Mapping[str, Any], name: str, now: datetime) -> datetime:
    """Return the time in a `Moment` parameter, in UTC. Raises InvalidArgument."""
    try:
        return parse_time(data[name] or "", now)
    except InvalidTime as error:
        raise InvalidArgument(f"{name} {error}", field=name) from None
