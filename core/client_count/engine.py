"""`sys/internal/counters/config` and `sys/internal/counters/activity`."""

from collections.abc import Sequence
from datetime import datetime, timedelta

import msgspec

from holdfast.core.client_count.export import encode_csv, encode_json, export_records
from holdfast.core.client_count.labels import Labels
from holdfast.core.client_count.reports import count_months, empty_month, total_of
from holdfast.core.client_count.settings import SETTINGS_PATH, format_time, load_settings, month_of, start_of
from holdfast.core.client_count.store import stored_months
from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.plugin import (
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
)
from holdfast.core.plugin.fields import Boolean, Integer, Text
from holdfast.core.plugin.helpers.moments import Moment, read_moment
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

RETENTION_MONTHS_MAX = 60

_FIRST_MONTH = 12
"""January of year 1, where a period starts by default, as in Vault."""

_NO_DATA = Response(raw=RawBody(content_type="application/json", body=b"", status=204))

_SETTINGS = {
    "enabled": Text(
        "Whether clients are counted; the default is not to. Disabling discards the current month.",
        choices=("default", "enable", "disable"),
    ),
    "retention_months": Integer("How many completed months are retained; 48 at first, and at most 60."),
    "default_report_months": Integer("Deprecated in Vault, and ignored."),
}
_PERIOD = {
    "start_time": Moment("A time in the first month. Default: all retained months."),
    "end_time": Moment("A time in the last month. Default: now."),
}
_ACTIVITY = {
    **_PERIOD,
    "limit_namespaces": Integer("Report only this many namespaces, those with the most clients."),
    "current_billing_period": Boolean("Deprecated in Vault, and ignored."),
}
_EXPORT = {**_PERIOD, "format": Text("The format of the export.", choices=("json", "csv"), default="json")}


def client_count_mounts() -> Sequence[SystemMount]:
    """Return the system mounts. The settings exist only in the root namespace."""
    read = Operation.READ
    settings = {
        read: OperationSpec(_read_settings, "Read the settings."),
        Operation.UPDATE: OperationSpec(_write_settings, "Change the settings.", _SETTINGS),
    }
    config = _paths("config", PathSpec("", settings, "The settings of the client count.", tree=True, null_clears=True))
    activity = _paths(
        "activity",
        PathSpec(
            "",
            {read: OperationSpec(_activity, "Count the clients of completed months.", _ACTIVITY)},
            "The distinct clients of this namespace and its descendants.",
            tree=True,
        ),
        PathSpec(
            "monthly",
            {read: OperationSpec(_monthly, "Count the clients of this month.")},
            "The distinct clients of the current month.",
            tree=True,
        ),
        PathSpec(
            "export",
            {read: OperationSpec(_export, "Export the clients of a period.", _EXPORT)},
            "Each client of a period, with its entity.",
            sudo=True,
            tree=True,
        ),
    )
    return [
        SystemMount("sys/internal/counters/config/", config, ROOT.shared()),
        SystemMount("sys/internal/counters/activity/", activity, Scope.shared),
    ]


def _paths(name: str, *specs: PathSpec) -> Paths:
    return Paths(f"counters-{name}", specs[0].help, specs, sole_routes=[spec.pattern for spec in specs])


async def _read_settings(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    settings = await load_settings(view)
    months = await stored_months(view, settings, ctx.now)
    data = {
        "enabled": "default-disabled" if settings.enabled == "default" else settings.enabled,
        "retention_months": settings.retention_months,
        "minimum_retention_months": 0,
        "queries_available": any(month < month_of(ctx.now) for month in months),
        "reporting_enabled": False,
        "billing_start_timestamp": "0001-01-01T00:00:00Z",
    }
    return Response(data=data)


async def _write_settings(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    stored, months, warnings = await load_settings(view), ctx.data["retention_months"], list[str]()
    months = stored.retention_months if months is None else months
    if months > RETENTION_MONTHS_MAX:
        warnings.append(f"retention_months was reduced to its maximum, {RETENTION_MONTHS_MAX}")
    if ctx.data["default_report_months"] is not None:
        warnings.append("default_report_months is deprecated, and was ignored")
    settings = msgspec.structs.replace(
        stored, enabled=ctx.data["enabled"] or stored.enabled, retention_months=min(months, RETENTION_MONTHS_MAX)
    )
    if settings.is_enabled:
        if not months:
            raise InvalidArgument("retention_months cannot be 0 while enabled", field="retention_months")
    elif stored.is_enabled:
        month = month_of(ctx.now)
        settings = msgspec.structs.replace(settings, resets={**stored.resets, month: stored.resets.get(month, 0) + 1})
        warnings.append("the clients of the current month were discarded")
    view.put(SETTINGS_PATH, msgspec.msgpack.encode(settings))
    return Response(warnings=tuple(warnings))


async def _activity(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    (start, end), warnings = _period(ctx), list[str]()
    first, last = month_of(start), month_of(end)
    if last >= month_of(ctx.now):
        last = month_of(ctx.now) - 1
        warnings.append("the report ends with the previous month: read activity/monthly for the current one")
    settings, labels = await load_settings(view), await Labels.load(view, ctx.scope)
    months = [month for month in await stored_months(view, settings, ctx.now) if first <= month <= last]
    namespaces, reports = await count_months(view, settings, months, labels)
    namespaces = namespaces[: ctx.data["limit_namespaces"] or None]
    data = {
        "start_time": format_time(start_of(first)),
        "end_time": format_time(start_of(last + 1) - timedelta(seconds=1)),
        "by_namespace": namespaces,
        "total": total_of(namespaces),
        "months": [reports.get(month) or empty_month(month) for month in range(first, last + 1) if reports],
    }
    return Response(data=data, warnings=tuple(warnings))


async def _monthly(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    settings = await load_settings(view)
    if not settings.is_enabled:
        return _NO_DATA
    namespaces, reports = await count_months(view, settings, [month_of(ctx.now)], await Labels.load(view, ctx.scope))
    return Response(data={**total_of(namespaces), "by_namespace": namespaces, "months": [*reports.values()]})


async def _export(ctx: HandlerContext, view: StorageView) -> Response:
    assert isinstance(view, Transaction)
    (start, end), settings = _period(ctx), await load_settings(view)
    months = [one for one in await stored_months(view, settings, ctx.now) if month_of(start) <= one <= month_of(end)]
    records = await export_records(view, settings, months, await Labels.load(view, ctx.scope))
    if not records:
        return _NO_DATA
    if ctx.data["format"] == "csv":
        return Response(raw=RawBody(content_type="text/csv", body=await encode_csv(records)))
    return Response(raw=RawBody(content_type="application/json", body=await encode_json(records)))


def _period(ctx: HandlerContext) -> tuple[datetime, datetime]:
    start = read_moment(ctx.data, "start_time", ctx.now) if ctx.data["start_time"] else start_of(_FIRST_MONTH)
    end = read_moment(ctx.data, "end_time", ctx.now) if ctx.data["end_time"] else ctx.now
    if start > end:
        raise InvalidArgument("start_time is later than end_time", field="start_time")
    return start, end
