"""The gauges of a node's service."""

from collections.abc import Callable, Iterator, Sequence

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.server.service.checks import Check, FailedCheck
from holdfast.server.service.monitor import Service
from holdfast.server.service.reasons import Reason


class ServiceCollector(Collector):
    """Reports what the health checks report."""

    def __init__(self, summarize: Callable[[], Service], failed_checks: Callable[[], Sequence[FailedCheck]]) -> None:
        self._failed_checks = failed_checks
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
        checks = GaugeMetricFamily(
            "holdfast_failed_checks", "The node's failing checks of links, certificates and backups.", labels=["check"]
        )
        failing = [failure.check for failure in self._failed_checks()]
        for check in Check:
            checks.add_metric([check.value], failing.count(check))
        yield checks
