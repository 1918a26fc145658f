"""Turns a `Timer` into one of Vault's summaries. Pure.

Each process exports its buckets as counters, so a node adds up those of its workers like any other counter. The
quantiles come from the increase of that sum.
"""

import math
from bisect import bisect_left
from collections import deque
from collections.abc import Iterable, Mapping
from itertools import accumulate

from prometheus_client.core import Metric
from prometheus_client.samples import Sample

from holdfast.core.measurements import Timer, middle_of_bucket_s

QUANTILES = (0.5, 0.9, 0.99)

WINDOW_S = 10.0
"""As in Vault. A node collects its metrics at least this often, so a quantile covers up to twice as long."""

_BASELINE_SPACING_S = 1.0
"""Limits the stored baselines, however often a node is scraped."""

_MS_PER_S = 1000


def export_timer(name: str, timer: Timer) -> Metric:
    """Return the total time as a sample without labels, and the count of each bucket that is in use."""
    family = Metric(name, "", "counter")
    family.samples = [Sample(name, {"bucket": str(bucket)}, count) for bucket, count in timer.buckets.items()]
    family.samples.append(Sample(name, {}, timer.total_s))
    return family


class RecentQuantiles:
    """Remembers the earlier counts of one timer."""

    def __init__(self) -> None:
        self._baselines: deque[tuple[float, Mapping[int, float]]] = deque([(-math.inf, {})])
        """The time of earlier collections and their buckets. The first is the newest from before the window."""

    def summarize(self, name: str, exported: Iterable[Sample], now_s: float) -> list[Sample]:
        """Return a summary's samples in milliseconds. As in Vault, the quantiles of an idle window are NaN."""
        buckets: dict[int, float] = {}
        total_s = 0.0
        for sample in exported:
            if sample.labels:
                buckets[int(sample.labels["bucket"])] = sample.value
            else:
                total_s = sample.value
        before = self._advance(buckets, now_s)
        recent = sorted([bucket for bucket, count in buckets.items() if count > before.get(bucket, 0)])
        ranks = list(accumulate([buckets[bucket] - before.get(bucket, 0) for bucket in recent]))
        samples = []
        for quantile in QUANTILES:
            seconds = middle_of_bucket_s(recent[bisect_left(ranks, quantile * ranks[-1])]) if recent else math.nan
            samples.append(Sample(name, {"quantile": str(quantile)}, seconds * _MS_PER_S))
        samples.append(Sample(f"{name}_sum", {}, total_s * _MS_PER_S))
        samples.append(Sample(f"{name}_count", {}, sum(buckets.values())))
        return samples

    def _advance(self, buckets: Mapping[int, float], now_s: float) -> Mapping[int, float]:
        """Remember the current buckets, and return those from the start of the window."""
        baselines = self._baselines
        if now_s - baselines[-1][0] >= _BASELINE_SPACING_S:
            baselines.append((now_s, buckets))
        while len(baselines) > 1 and now_s - baselines[1][0] >= WINDOW_S:
            baselines.popleft()
        return baselines[0][1]
