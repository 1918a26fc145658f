"""Exports the limits of a process as metrics."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.core.fairness.limit import LimitRegistry

CAPACITY = "holdfast_limit_capacity"
IN_USE = "holdfast_limit_in_use"
WAITING = "holdfast_limit_waiting"


class LimitCollector(Collector):
    """Reads the limits at each scrape."""

    def __init__(self, limits: LimitRegistry) -> None:
        self._limits = limits

    def collect(self) -> Iterator[Metric]:
        capacity = GaugeMetricFamily(CAPACITY, "The size of a limited resource.", labels=["limit"])
        in_use = GaugeMetricFamily(IN_USE, "How much of a limited resource is in use.", labels=["limit"])
        waiting = GaugeMetricFamily(WAITING, "Requests or jobs that wait for a limited resource.", labels=["limit"])
        reached = CounterMetricFamily(
            "holdfast_limit_reached", "Times that work was rejected, closed or postponed at a limit.", labels=["limit"]
        )
        for limit in self._limits.states():
            capacity.add_metric([limit.name], limit.capacity)
            in_use.add_metric([limit.name], limit.in_use)
            waiting.add_metric([limit.name], limit.waiting)
            reached.add_metric([limit.name], limit.reached)
        yield from (capacity, in_use, waiting, reached)
