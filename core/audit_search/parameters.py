"""The parameters and response fields that audit search and access analysis share."""

from collections.abc import Mapping, Sequence
from datetime import timedelta
from typing import Any

import msgspec

from holdfast.core.audit.hashing import KEY_PATH, Hasher
from holdfast.core.audit_search.messages import HASH_PREFIX, Group, Query, Result, format_time
from holdfast.core.plugin import Duration, Field, HandlerContext
from holdfast.core.plugin.helpers.moments import Moment, read_moment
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
    end = read_moment(ctx.data, "end", ctx.now) if ctx.data["end"] else ctx.now
    start = read_moment(ctx.data, "start", ctx.now) if ctx.data["start"] else end - timedelta(hours=default_hours)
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
