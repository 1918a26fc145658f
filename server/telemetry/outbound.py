"""Exports the outbound calls of a process as metrics. No label names a mount or a server."""

from collections import Counter
from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.core.outbound.breaker import State
from holdfast.core.outbound.destinations import Destinations

DESTINATIONS = "holdfast_outbound_destinations"


class OutboundCollector(Collector):
    """Reads the destinations at each scrape."""

    def __init__(self) -> None:
        self.destinations: Destinations | None = None

    def collect(self) -> Iterator[Metric]:
        calls = CounterMetricFamily(
            "holdfast_outbound_calls", "Calls of auth methods and secrets engines to other servers.", labels=["outcome"]
        )
        states = GaugeMetricFamily(
            DESTINATIONS, "Recently called servers, counted for each mount and process.", labels=["state"]
        )
        if self.destinations is not None:
            for outcome, count in self.destinations.totals.items():
                calls.add_metric([outcome.value], count)
            counts = Counter(status.state for status in self.destinations.statuses())
            for state in State:
                states.add_metric([state.value], counts[state])
        yield from (calls, states)
