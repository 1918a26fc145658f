"""Exports the number of requests with a doubtful spelling (`core/strict_requests/`)."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.core.measurements import Measurements
from holdfast.core.strict_requests.spellings import Spelling


class DoubtfulRequestCollector(Collector):
    """Has a series for every spelling from the start, so that its first occurrence is an increase."""

    def __init__(self, measurements: Measurements) -> None:
        self._measurements = measurements

    def collect(self) -> Iterator[Metric]:
        family = CounterMetricFamily(
            "holdfast_doubtful_requests",
            "Requests that succeeded with a spelling that an empty variable also produces, by spelling.",
            labels=["spelling"],
        )
        for spelling in Spelling:
            family.add_metric([spelling.value], self._measurements.doubtful_requests[spelling.value])
        yield family
