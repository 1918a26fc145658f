"""The parameters and response fields that audit search and access analysis share."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any, ClassVar

import msgspec

from holdfast.common.durations import parse_seconds
from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.audit_search.messages import HASH_PREFIX, Group, Query, Result, format_time
from holdfast.core.plugin import Duration, Field, HandlerContext, Text
from holdfast.core.plugin.fields import DURATION_S_MAX
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

TIMEOUT_S, TIMEOUT_S_MAX = 10, 25
"""The default and the maximum time for which a search runs. The maximum is below a request's default timeout."""

TIMEOUT = Duration(
    "How long to search. The response names what was not examined by then.",
    default=TIMEOUT_S,
    maximum=TIMEOUT_S_MAX,
    exact=True,
)


@dataclass(frozen=True, kw_only=True)
class Moment(Text):
    """An RFC 3339 time, parsed to a datetime, or a duration before now, parsed to a timedelta; None if omitted."""

    default: Any = None
    bytes_max: int = 64
    kind: ClassVar[str] = "time"

    def read(self, value: Any, name: str) -> Any:
        text = super().read(value, name)
        if not text:
            return None
        if (seconds := parse_seconds(text, bare=False)) is not None and seconds <= DURATION_S_MAX:
            return timedelta(seconds=float(seconds))
        try:
            moment = datetime.fromisoformat(text)
            if moment.tzinfo is not None and 1000 < moment.year < 9000:
                return moment.astimezone(UTC)
        except ValueError:
            pass
        raise InvalidArgument(
            f'{name} must be a time such as "2026-03-22T02:24:06Z", or a duration before now such as "24h"', field=name
        )


def period_fields(default_hours: int) -> Mapping[str, Field]:
    """Declare the parameters `start`, `end` and `timeout`."""
    return {
        "start": Moment(
            f"Start of the period: a time, or a duration before now. Defaults to {default_hours}h before the end."
        ),
        "end": Moment("End of the period: a time, or a duration before now. Defaults to now."),
        "timeout": TIMEOUT,
    }


def requested_period(ctx: HandlerContext, default_hours: int) -> tuple[str, str]:
    """Return the start and the end of the requested period. Raises InvalidArgument if the period is empty."""

    def resolve(value: datetime | timedelta) -> datetime:
        return ctx.now - value if isinstance(value, timedelta) else value

    end = ctx.now if ctx.data["end"] is None else resolve(ctx.data["end"])
    start = end - timedelta(hours=default_hours) if ctx.data["start"] is None else resolve(ctx.data["start"])
    if start >= end:
        raise InvalidArgument("start must be before end", field="start")
    return format_time(start), format_time(end)


def requested_timeout_s(ctx: HandlerContext) -> float:
    """Return the requested time limit in seconds."""
    return float(ctx.data["timeout"] or TIMEOUT_S)


async def hash_credential(txn: Transaction, value: str) -> str:
    """Return a token or an accessor as the audit log shows it. A value that is already a hash is unchanged."""
    return value if value.startswith(HASH_PREFIX) else (await txn.parsed(KEY_PATH, Hasher.load)).hash(value)


def describe_coverage(query: Query, result: Result) -> dict[str, Any]:
    """Return the response fields that say which nodes and periods a search covered."""
    return {
        "start": query.start,
        "end": query.end,
        "nodes": result.nodes,
        "complete": not result.gaps,
        "gaps": msgspec.to_builtins(result.gaps),
    }


def describe_groups(fields: Sequence[str], groups: Sequence[Group]) -> list[dict[str, Any]]:
    """Return groups as response objects. fields: the names of the leading values of their keys."""
    return [
        dict(zip(fields, group.key, strict=False), count=group.count, first=group.first, last=group.last)
        for group in groups
    ]
