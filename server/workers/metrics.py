"""Adds the workers' counters and histograms to those of the main process, so that a node has one set of metrics."""

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric

from holdfast.server.telemetry import limits, outbound

_SUMMED_GAUGES = (
    limits.CAPACITY,
    limits.IN_USE,
    limits.WAITING,
    outbound.DESTINATIONS,
    "process_resident_memory_bytes",
    "process_virtual_memory_bytes",
)

type _Key = tuple[str, tuple[tuple[str, str], ...]]
"""A sample's name and labels."""

type _Totals = dict[str, dict[_Key, float]]
"""Sample values by the name of their family."""


def snapshot(families: Iterable[Metric]) -> list[tuple[str, str, dict[str, str], float]]:
    """Return the family, name, labels and value of each of a worker's samples that can be added up."""
    return [
        (family.name, sample.name, sample.labels, sample.value)
        for family in families
        if family.type in ("counter", "histogram") or family.name in _SUMMED_GAUGES
        for sample in family.samples
        if not sample.name.endswith("_created")
    ]


class WorkerMetrics:
    """The latest samples of each worker. Those of a worker that has exited remain, so that no counter decreases."""

    def __init__(self) -> None:
        self.ready = 0
        self.restarts = 0
        self.handovers = 0
        self._running: dict[int, _Totals] = {}
        self._exited: _Totals = {}

    def count_hand_over(self) -> None:
        """Count a request that a worker has passed to the main process."""
        self.handovers += 1

    def update(self, worker: int, samples: Sequence[Any]) -> None:
        """Store a worker's `snapshot`."""
        totals = self._running[worker] = {}
        for family, name, labels, value in samples:
            totals.setdefault(family, {})[name, tuple(sorted(labels.items()))] = value

    def exited(self, worker: int) -> None:
        """Add a worker's last counts to the permanent totals."""
        for family, values in self._running.pop(worker, {}).items():
            if family not in _SUMMED_GAUGES:
                _add(self._exited.setdefault(family, {}), values)

    def merge(self, families: Iterable[Metric]) -> Iterator[Metric]:
        """Yield the main process's families with the workers' samples added, and the families about the workers."""
        for family in families:
            added: dict[_Key, float] = {}
            for totals in (self._exited, *self._running.values()):
                _add(added, totals.get(family.name, {}))
            if added:
                family.samples = [
                    sample._replace(
                        value=sample.value + added.pop((sample.name, tuple(sorted(sample.labels.items()))), 0)
                    )
                    for sample in family.samples
                ]
                for (name, labels), value in added.items():
                    family.add_sample(name, dict(labels), value)
            yield family
        yield GaugeMetricFamily("holdfast_workers", "Worker processes that are serving clients.", value=self.ready)
        yield CounterMetricFamily(
            "holdfast_worker_handovers", "Requests that workers passed to the main process.", value=self.handovers
        )
        yield CounterMetricFamily(
            "holdfast_worker_restarts",
            "Worker processes that crashed or got stuck and were replaced.",
            value=self.restarts,
        )


def _add(totals: dict[_Key, float], values: dict[_Key, float]) -> None:
    for key, value in values.items():
        totals[key] = totals.get(key, 0.0) + value
