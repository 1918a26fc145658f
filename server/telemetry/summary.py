"""Metrics in Vault's JSON format, whose counters and samples cover one interval."""

import math
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from typing import Any, NamedTuple

from prometheus_client.core import Metric

from holdfast.cluster.runtime import Runtime
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.telemetry.vault_series import SERIES

INTERVAL_S = 10
"""The length of Vault's intervals, which begin at multiples of it."""


class _Series(NamedTuple):
    section: str
    name: str
    labels: tuple[tuple[str, str], ...]


_Totals = Mapping[_Series, tuple[float, float]]
"""The count and the sum of each counter, histogram and summary."""


class Summaries:
    """Renders a node's metrics. Run `step` in a loop, so that it completes the intervals."""

    def __init__(self, metrics: Metrics, runtime: Runtime) -> None:
        self._metrics = metrics
        self._runtime = runtime
        self._began_s = self._interval_start_s()
        self._at_begin: _Totals = {}
        self._completed: tuple[int, _Totals] | None = None
        """The start of the last completed interval, and what was counted in it."""

    async def step(self) -> float:
        """Complete the current interval if it has ended, and return the time until the next one begins."""
        if (start_s := self._interval_start_s()) != self._began_s:
            if self._metrics.refresh_counters is not None:
                await self._metrics.refresh_counters()
            totals = _totals(self._metrics.families_with_aliases())
            self._completed = self._began_s, _increase(self._at_begin, totals)
            self._began_s, self._at_begin = start_s, totals
        return max(0.0, start_s + INTERVAL_S - self._runtime.wall_clock())

    def since_start(self) -> dict[str, Any]:
        """Return the current gauges, and the totals since the node started."""
        families = self._metrics.families_with_aliases()
        summary = _with_gauges(self._runtime.wall_clock(), families)
        for series, (count, total) in _totals(families).items():
            summary[series.section].append(_entry(series, count, total))
        return summary

    def last_interval(self) -> dict[str, Any]:
        """Return the current gauges, and the counts of the last completed interval, or of the first one so far."""
        families = self._metrics.families_with_aliases()
        start_s, counted = self._completed or (self._began_s, _increase({}, _totals(families)))
        summary = _with_gauges(start_s, families)
        for series, (count, total) in counted.items():
            # Vault's clients decode Count as an integer, and some counters measure seconds.
            entry = _entry(series, math.ceil(count), total)
            summary[series.section].append(entry | {"Rate": total / INTERVAL_S, "Mean": total / entry["Count"]})
        return summary

    def _interval_start_s(self) -> int:
        return int(self._runtime.wall_clock() // INTERVAL_S) * INTERVAL_S


def round_gauges(summary: dict[str, Any]) -> None:
    """Replace the value of each gauge with the nearest integer."""
    for gauge in summary["Gauges"]:
        gauge["Value"] = _json_number(round(gauge["Value"], 0))


def _totals(families: Iterable[Metric]) -> _Totals:
    totals: dict[_Series, tuple[float, float]] = {}
    for family in families:
        if family.type == "gauge":
            continue
        name = _json_name(family)
        for sample in family.samples:
            labels = tuple(sorted(sample.labels.items()))
            if family.type == "unknown" or (family.type == "counter" and sample.name.endswith("_total")):
                totals[_Series("Counters", name, labels)] = sample.value, sample.value
            elif family.type in ("histogram", "summary") and sample.name.endswith(("_count", "_sum")):
                series = _Series("Samples", name, labels)
                count, total = totals.get(series, (0, 0))
                totals[series] = (sample.value, total) if sample.name.endswith("_count") else (count, sample.value)
    return totals


def _increase(before: _Totals, after: _Totals) -> _Totals:
    """Return the series that have grown, and by how much. One that has decreased was reset in between."""
    increase = {}
    for series, (count, total) in after.items():
        count_before, total_before = before.get(series, (0, 0))
        if count < count_before:
            count_before = total_before = 0
        if count > count_before:
            increase[series] = count - count_before, total - total_before
    return increase


def _with_gauges(at_s: float, families: Iterable[Metric]) -> dict[str, Any]:
    gauges = [
        {"Name": _json_name(family), "Value": _json_number(sample.value), "Labels": sample.labels}
        for family in families
        if family.type == "gauge"
        for sample in family.samples
    ]
    timestamp = datetime.fromtimestamp(at_s, UTC).strftime("%Y-%m-%d %H:%M:%S +0000 UTC")
    return {"Timestamp": timestamp, "Gauges": gauges, "Points": [], "Counters": [], "Samples": []}


def _json_name(family: Metric) -> str:
    return SERIES[family.name].json_name if family.name in SERIES else family.name


def _entry(series: _Series, count: float, total: float) -> dict[str, Any]:
    mean = {"Mean": total / count if count else 0.0} if series.section == "Samples" else {}
    return {"Name": series.name, "Count": _json_number(count), "Sum": total, **mean, "Labels": dict(series.labels)}


def _json_number(value: float) -> float:
    """Return a whole number as an integer, because Go does not decode `1.0` into one."""
    return int(value) if float(value).is_integer() else value
