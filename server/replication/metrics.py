"""Prometheus metrics for replication. Label values are the IDs that operators gave to secondaries."""

from collections.abc import Iterator

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import Role
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.server.replication.readiness import Readiness
from holdfast.server.replication.status import SILENT_S

_BY = ["secondary"]


class ReplicationCollector(Collector):
    """Collects the metrics at each scrape. A cluster without replication exports none."""

    def __init__(self, replication: Replication, readiness: Readiness, raft: RaftNode, runtime: Runtime) -> None:
        self._replication = replication
        self._readiness = readiness
        self._raft = raft
        self._runtime = runtime

    def collect(self) -> Iterator[Metric]:
        replication_state = self._replication.state_tracker.current
        if replication_state is None:
            return
        yield GaugeMetricFamily(
            "holdfast_replication_epoch",
            "The replication epoch, which each promotion increments.",
            value=replication_state.epoch.number,
        )
        if replication_state.role is Role.PRIMARY:
            yield from self._of_primary()
        if replication_state.following is not None:
            yield from self._of_secondary()

    def _of_primary(self) -> Iterator[Metric]:
        connected = GaugeMetricFamily(
            "holdfast_replication_secondary_connected", "1 if the secondary has reported recently.", labels=_BY
        )
        entries = GaugeMetricFamily(
            "holdfast_replication_secondary_lag_entries", "Replication lag in log entries.", labels=_BY
        )
        seconds = GaugeMetricFamily(
            "holdfast_replication_secondary_lag_seconds", "Upper bound of the replication lag.", labels=_BY
        )
        canary = GaugeMetricFamily(
            "holdfast_replication_secondary_canary_seconds",
            "Round-trip time of the latest canary, or the age of an unacknowledged canary. Leader only.",
            labels=_BY,
        )
        applied = self._raft.status().applied_index
        for secondary in (
            self._replication.state_tracker.current.secondaries if self._replication.state_tracker.current else ()
        ):
            heard = self._replication.source.heard.get(secondary.id)
            fresh = heard is not None and self._runtime.monotonic() - heard.at_s < SILENT_S
            connected.add_metric([secondary.id], float(fresh))
            round_trip_s = self._replication.canaries.round_trip_s(secondary.id)
            if round_trip_s is not None:
                canary.add_metric([secondary.id], round_trip_s)
            if heard is not None:
                entries.add_metric([secondary.id], max(0, applied - heard.report.index))
                if heard.report.lag_ms >= 0:
                    silent_s = self._runtime.monotonic() - heard.at_s
                    seconds.add_metric([secondary.id], heard.report.lag_ms / 1000 + silent_s)
        yield from (connected, entries, seconds, canary)
        yield CounterMetricFamily(
            "holdfast_replication_sent_bytes", "Bytes sent to secondaries.", value=self._replication.source.sent_bytes
        )

    def _of_secondary(self) -> Iterator[Metric]:
        """Yield a secondary's metrics. Only its leader receives data and has them."""
        receiver = self._replication.receiver
        progress, bookmark = receiver.progress, receiver.current
        if receiver.primary is None:
            return
        index = 0 if bookmark is None else bookmark.index
        gauges: list[tuple[str, str, float]] = [
            (
                "whole",
                "1 when the cluster can be promoted: copied, unsealed and checked.",
                not self._readiness.problems(),
            ),
            ("lag_entries", "Replication lag in log entries.", max(0, progress.head - index)),
            ("copying", "1 while a copy is in progress.", progress.state == "copying"),
        ]
        if progress.current_s > float("-inf"):
            gauges.append(("lag_seconds", "Upper bound of the replication lag.", receiver.lag_s))
        if (result := self._readiness.result) is not None:
            gauges.append(("check_passed", "1 when the latest readiness check passed.", not result.problems))
            gauges.append(("check_timestamp_seconds", "When the latest readiness check ended.", result.checked_at))
        for name, text, number in gauges:
            yield GaugeMetricFamily(f"holdfast_replication_{name}", text, value=float(number))
        for name, text, number in (
            ("received_records", "Records received from the primary.", progress.received),
            ("received_bytes", "Bytes received from the primary.", receiver.primary.received_bytes),
            ("repairs", "Repairs started because the state differed from the primary's.", progress.repaired),
        ):
            yield CounterMetricFamily(f"holdfast_replication_{name}", text, value=number)
