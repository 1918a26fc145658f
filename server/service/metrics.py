"""The gauges of a node's service."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.server.service.monitor import Service
from holdfast.server.service.reasons import Reason


class ServiceCollector(Collector):
    """Reports what the health checks report."""

    def __init__(self, summarize: Callable[[], Service]) -> None:
        self._summarize = summarize

    def collect(self) -> Iterator[Metric]:
        service = self._summarize()
        yield GaugeMetricFamily(
            "holdfast_ready", "1 if the node does what its role requires.", value=float(service.ready)
        )
        reasons = GaugeMetricFamily(
            "holdfast_service_reason", "1 for the reason why the node does not serve every request.", labels=["reason"]
        )
        for reason in Reason:
            reasons.add_metric([reason.value], float(reason == service.reason))
        yield reasons
