"""`sys/internal/counters/config` and `activity`: Vault's client count, which is off by default in its open edition.

Holdfast does not count clients. The settings are stored and returned, and every report has no data, never zeros.
"""

from __future__ import annotations

from collections.abc import Sequence

import msgspec

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.mounts.scope import ROOT
from holdfast.core.plugin import (
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    RawBody,
    Response,
    StorageView,
    records,
)
from holdfast.core.plugin.declared import no_effect
from holdfast.core.plugin.fields import Boolean, Integer, Text

RETENTION_MONTHS_MAX = 60

_NO_EFFECT = no_effect("clients are not counted")
_NOT_COUNTED = (
    "Holdfast does not count clients, so reports stay empty: see sys/metrics and sys/internal/counters/entities"
)


class _Settings(msgspec.Struct, frozen=True, kw_only=True):
    format: int = 1
    enabled: str = "default"
    retention_months: int = 48

    def warnings(self) -> tuple[str, ...]:
        return (_NOT_COUNTED,) if self.enabled == "enable" else ()


_SETTINGS_FIELDS = {
    "enabled": Text(_NO_EFFECT, choices=("default", "enable", "disable")),
    "retention_months": Integer(_NO_EFFECT),
    "default_report_months": Integer("Deprecated in Vault, and ignored."),
}
_REPORT_FIELDS = {
    "start_time": Text("The start of the period."),
    "end_time": Text("The end of the period."),
}


def client_counting_mounts() -> Sequence[SystemMount]:
    """Return the system mounts, which exist only in the root namespace."""
    settings = {
        Operation.READ: OperationSpec(_read, "Read the settings."),
        Operation.UPDATE: OperationSpec(_write, "Change the settings.", _SETTINGS_FIELDS),
    }
    activity = {
        **_REPORT_FIELDS,
        "limit_namespaces": Integer("The maximum number of namespaces."),
        "current_billing_period": Boolean("Deprecated in Vault."),
    }
    export = {**_REPORT_FIELDS, "format": Text("The format of the export.")}
    reports = tuple(
        PathSpec(
            pattern,
            {Operation.READ: OperationSpec(_no_report, "Return no data.", fields)},
            "A report of Vault's client count. It has no data, because clients are not counted.",
            sudo=pattern == "export",
        )
        for pattern, fields in (("", activity), ("monthly", {}), ("export", export))
    )
    return [
        _mount("config", PathSpec("", settings, "The settings of Vault's client count.", null_clears=True)),
        _mount("activity", *reports),
    ]


def _mount(name: str, *specs: PathSpec) -> SystemMount:
    paths = Paths(f"counters-{name}", specs[0].help, specs, sole_routes=[spec.pattern for spec in specs])
    return SystemMount(f"sys/internal/counters/{name}/", paths, ROOT.shared("client-counting"))


async def _load(view: StorageView) -> _Settings:
    return await records.find(view, "settings", _Settings) or _Settings()


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    settings = await _load(view)
    data = {
        "enabled": "default-disabled" if settings.enabled == "default" else settings.enabled,
        "retention_months": settings.retention_months,
        "minimum_retention_months": 0,
        "queries_available": False,
        "reporting_enabled": False,
        "billing_start_timestamp": "0001-01-01T00:00:00Z",
    }
    return Response(data=data, warnings=settings.warnings())


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    stored, months, warnings = await _load(view), ctx.data["retention_months"], list[str]()
    months = stored.retention_months if months is None else months
    if months > RETENTION_MONTHS_MAX:
        warnings.append(f"retention_months was reduced to its maximum, {RETENTION_MONTHS_MAX}")
    if ctx.data["default_report_months"] is not None:
        warnings.append("default_report_months is deprecated, and was ignored")
    settings = _Settings(
        enabled=ctx.data["enabled"] or stored.enabled, retention_months=min(months, RETENTION_MONTHS_MAX)
    )
    records.save(view, "settings", settings)
    return Response(warnings=(*warnings, *settings.warnings()))


async def _no_report(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    return Response(raw=RawBody(content_type="application/json", body=b"", status=204))
