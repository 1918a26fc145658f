"""Builds the metrics with Vault's names (`vault_series.py`), so that existing alerts and dashboards work. Pure.

A series repeats one of Holdfast's metrics, or comes from a collector of `vault_sources.py`.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping

from prometheus_client.core import Metric
from prometheus_client.samples import Sample

from holdfast.server.telemetry.quantiles import RecentQuantiles
from holdfast.server.telemetry.vault_series import SERIES, Kind, Series

_COUNTER_TYPES = [
    (f"# TYPE {name} untyped\n".encode(), f"# TYPE {name} counter\n".encode())
    for name, series in SERIES.items()
    if series.kind is Kind.COUNTER
]


class VaultAliases:
    """Builds the series of one node."""

    def __init__(self, *, cluster: str, node_id: str) -> None:
        identity = {"cluster": cluster, "peer_id": node_id}
        self._identity = {
            name: {label: identity[label] for label in series.labels.split() if label in identity}
            for name, series in SERIES.items()
        }
        self._quantiles: defaultdict[str, RecentQuantiles] = defaultdict(RecentQuantiles)

    def build(self, families: Iterable[Metric], now_s: float) -> list[Metric]:
        """Return the series for the metrics of all of a node's processes. A series is absent while its source is."""
        samples: defaultdict[str, list[Sample]] = defaultdict(list)
        for family in families:
            for sample in family.samples:
                samples[sample.name].append(sample)
        _derive_gauges(samples)
        return [
            self._build_family(name, series, sources, now_s)
            for name, series in SERIES.items()
            if (sources := samples[series.source or name])
        ]

    def _build_family(self, name: str, series: Series, sources: list[Sample], now_s: float) -> Metric:
        is_counter = series.kind in (Kind.COUNTER, Kind.UNTYPED)
        family = Metric(name, series.description, "unknown" if is_counter else series.kind)
        if series.kind is Kind.SUMMARY:
            family.samples = self._quantiles[name].summarize(name, sources, now_s)
            return family
        for sample in _sum_by_quota(sources) if series.kind is Kind.UNTYPED else sources:
            family.samples.append(Sample(name, sample.labels | self._identity[name], sample.value))
        return family


def declare_counters(exposition: bytes) -> bytes:
    """Give Vault's counters their type. The client library would append `_total` to the name of a counter."""
    for untyped, counter in _COUNTER_TYPES:
        exposition = exposition.replace(untyped, counter, 1)
    return exposition


def _derive_gauges(samples: Mapping[str, list[Sample]]) -> None:
    def add(name: str, value: float) -> None:
        samples[name].append(Sample(name, {}, value))

    leads = any(role.value and role.labels["role"] == "leader" for role in samples["holdfast_role"])
    for sealed in samples["holdfast_sealed"]:
        add("vault_core_unsealed", 1 - sealed.value)
        add("vault_core_active", float(leads and not sealed.value))
    for leases, tokens in zip(samples["holdfast_leases"], samples["holdfast_tokens"], strict=True):
        add("vault_expire_num_leases", leases.value + tokens.value)
    for committed, applied in zip(samples["holdfast_commit_index"], samples["holdfast_applied_index"], strict=True):
        add("vault_raft_storage_stats_fsm_pending", max(0, committed.value - applied.value))


def _sum_by_quota(samples: Iterable[Sample]) -> list[Sample]:
    """Add up the namespaces, because Vault has only the quota's name as a label."""
    counts: defaultdict[str, float] = defaultdict(float)
    for sample in samples:
        counts[sample.labels["quota"]] += sample.value
    return [Sample("", {"name": quota}, count) for quota, count in counts.items()]
