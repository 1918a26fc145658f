"""Prometheus collectors for the cluster's keys and the auto-unseal providers. Labels are operator-chosen names."""

from collections.abc import Callable, Iterator, Mapping, Sequence

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.seal.key_manager import KeyManager
from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.providers.declarations import Difference
from holdfast.cluster.seal.providers.health import ProviderStatus


class KeyCollector(Collector):
    """Collects key metrics at each scrape. Only an unsealed leader reports the key terms and re-encryption."""

    def __init__(self, manager: KeyManager) -> None:
        self._manager = manager

    def collect(self) -> Iterator[Metric]:
        if (undecryptable := self._manager.retirement.undecryptable) is not None:
            text = "Records that no key of this cluster decrypts, as of the latest check."
            yield GaugeMetricFamily("holdfast_undecryptable_records", text, value=undecryptable)
        seen = self._manager.seen
        if seen is None:
            return
        gauges: list[tuple[str, str, float]] = [
            ("key_term", "The active key term, which encrypts new data.", seen.term),
            ("key_terms", "The number of key terms in the keyring.", seen.terms),
            (
                "key_encryptions_reserved",
                "Encryptions reserved under the active key term, by all nodes.",
                seen.encryptions,
            ),
        ]
        if seen.reencryption is not None:
            progress = seen.reencryption
            gauges += [
                (
                    "reencryption_under_way",
                    "1 while data is being re-encrypted under the active key term.",
                    not progress.finished_ms,
                ),
                (
                    "reencryption_scanned_records",
                    "Records that the latest re-encryption pass has scanned.",
                    progress.scanned,
                ),
                (
                    "reencryption_rewritten_records",
                    "Records that the latest re-encryption pass has rewritten.",
                    progress.rewritten,
                ),
            ]
        for name, text, number in gauges:
            yield GaugeMetricFamily(f"holdfast_{name}", text, value=float(number))


_LABELS = ["name", "type"]


class SealProviderCollector(Collector):
    """Collects provider metrics at each scrape. A provider that was never checked has no health sample."""

    def __init__(
        self,
        statuses: Callable[[], Sequence[ProviderStatus]],
        differences: Callable[[], Mapping[str, Difference]] = dict,
    ) -> None:
        self._differences = differences
        self._statuses = statuses

    def collect(self) -> Iterator[Metric]:
        healthy = GaugeMetricFamily(
            "holdfast_seal_provider_healthy",
            "1 if the auto-unseal provider decrypted the root key at the last attempt.",
            labels=_LABELS,
        )
        success = GaugeMetricFamily(
            "holdfast_seal_provider_last_success_timestamp_seconds",
            "Unix time of the auto-unseal provider's last successful attempt since the node started.",
            labels=_LABELS,
        )
        duration = GaugeMetricFamily(
            "holdfast_seal_provider_check_seconds",
            "The duration of the auto-unseal provider's last attempt.",
            labels=_LABELS,
        )
        for status in self._statuses():
            labels = [status.name, status.type]
            if status.checked_s is not None:
                healthy.add_metric(labels, float(status.health is Health.HEALTHY))
                duration.add_metric(labels, status.duration_s)
            if status.succeeded_s is not None:
                success.add_metric(labels, status.succeeded_s)
        differs = GaugeMetricFamily(
            "holdfast_seal_provider_differs",
            "1 for each setting in which an auto-unseal provider differs from the node's file or needs an old key.",
            labels=["name", "setting"],
        )
        for name, difference in self._differences().items():
            for setting in difference.settings:
                differs.add_metric([name, setting], 1)
        yield from (healthy, success, duration, differs)
