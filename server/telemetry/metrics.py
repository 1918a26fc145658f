"""A node's Prometheus metrics, in its own registry.

Labels are method names, outcomes and similar values. They never contain a path, mount, token or client address.
"""

from bisect import bisect_left
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

import msgspec
from prometheus_client import (
    CollectorRegistry,
    Counter,
    Gauge,
    GCCollector,
    Histogram,
    ProcessCollector,
    generate_latest,
)
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, HistogramMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.raft.consensus import ConsensusStatus, Role
from holdfast.core.fairness.limit import LimitRegistry
from holdfast.core.outbound.resources import Resources
from holdfast.server.telemetry.limits import LimitCollector
from holdfast.server.telemetry.outbound import OutboundCollector
from holdfast.server.telemetry.vault_aliases import VaultAliases, declare_counters
from holdfast.server.telemetry.vault_series import SERIES
from holdfast.server.telemetry.vault_sources import ProcessMeter

LATENCY_BUCKETS_S = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 10.0, 30.0)


class CallMeter(Collector):
    """Counts and times calls by method and outcome. Not thread-safe: use it only on the event loop.

    It is a custom collector because recording happens on every call and must be cheap, while scrapes are rare.
    """

    _counted = "holdfast_requests", "Completed requests, by method and outcome."
    _timed = "holdfast_request_seconds", "Time from a request's arrival to its response."
    _labels: Sequence[str] = ("method",)

    def __init__(self) -> None:
        self._calls: dict[tuple[str, str], int] = {}
        self._seconds: dict[str, float] = {}
        self._buckets: dict[str, list[int]] = {}

    def call_done(self, method: str, outcome: str, seconds: float) -> None:
        """Count a call."""
        try:
            self._calls[method, outcome] += 1
            self._seconds[method] += seconds
        except KeyError:
            self._calls[method, outcome] = 1
            self._seconds[method] = self._seconds.get(method, 0.0) + seconds
            self._buckets.setdefault(method, [0] * (len(LATENCY_BUCKETS_S) + 1))
        self._buckets[method][bisect_left(LATENCY_BUCKETS_S, seconds)] += 1

    def collect(self) -> Iterator[Metric]:
        calls = CounterMetricFamily(*self._counted, labels=[*self._labels, "outcome"])
        for (method, outcome), count in self._calls.items():
            calls.add_metric([method, outcome] if self._labels else [outcome], count)
        yield calls
        seconds = HistogramMetricFamily(*self._timed, labels=self._labels)
        for method, counts in self._buckets.items():
            total, buckets = 0, []
            for bound, count in zip((*map(str, LATENCY_BUCKETS_S), "+Inf"), counts, strict=True):
                total += count
                buckets.append((bound, total))
            seconds.add_metric([method] if self._labels else [], buckets, self._seconds[method])
        yield seconds


class ProposalMeter(CallMeter):
    """Counts and times Raft proposals. The method is always the empty string."""

    _counted = "holdfast_proposals", "Batches proposed by this node, by outcome."
    _timed = "holdfast_proposal_seconds", "Time from a proposal to its durable application."
    _labels = ()


CONTENT_TYPE = "text/plain; version=1.0.0; charset=utf-8; escaping=underscores"


class NodeState(msgspec.Struct, frozen=True, kw_only=True):
    """The node's state at the time of a scrape."""

    consensus: ConsensusStatus
    initialized: bool
    sealed: bool
    in_flight: int = 0
    watches: int = 0


class _Registry(CollectorRegistry):
    """A registry whose families pass through `merge`, which adds the samples of other processes."""

    def __init__(self) -> None:
        super().__init__(auto_describe=False)
        self.merge: Callable[[Iterable[Metric]], Iterable[Metric]] = iter

    def collect(self) -> Iterable[Metric]:
        return self.merge(super().collect())


class Metrics:
    """The metrics of one node. Each counter is a callable that takes its label values."""

    def __init__(self, *, version: str, in_worker: bool = False) -> None:
        self._version = version
        self._aliases_of: Callable[[list[Metric]], list[Metric]] = lambda _: []
        self._registry = _Registry()
        self._refreshers: list[Callable[[], Awaitable[None]]] = []
        self.refresh_counters: Callable[[], Awaitable[None]] | None = None
        """Fetches the workers' metrics. Other processes supply only gauges."""
        ProcessCollector(registry=self._registry)
        GCCollector(registry=self._registry)
        self.calls = CallMeter()
        """The request metrics of the gateways."""
        self._registry.register(self.calls)
        self.process = ProcessMeter()
        self._registry.register(self.process)
        self.limits = LimitRegistry(in_worker=in_worker)
        self._registry.register(LimitCollector(self.limits))
        self._outbound = OutboundCollector()
        self._registry.register(self._outbound)
        self._count_requests()
        self._measure_consensus()
        self._count_rejections()
        self._measure_snapshots()
        self._measure_leader_work()

    def watch_outbound(self, resources: Resources) -> None:
        """Export the limits and the destinations of outbound calls."""
        self.limits.add(*resources.limits)
        self._outbound.destinations = resources.destinations

    def _count_requests(self) -> None:
        self.forward_done = self._counter("forwards", "Requests forwarded to the leader, by outcome.", "outcome")
        self.submission_done = self._counter(
            "batch_submissions",
            "Batches that this follower or its workers evaluated and sent to the leader, by outcome.",
            "outcome",
        )
        self.request_shed = self._counter(
            "requests_shed", "Requests without a valid token that were rejected because of overload, by lane.", "lane"
        )
        self.loop_lag = self._histogram("event_loop_lag", "How late the event loop ran a periodic timer.")
        self.loop_stalled = self._counter("event_loop_stalls", "Times the event loop was more than 0.25 s late.")
        self.audit_failure = self._counter(
            "audit_failures",
            "Entries that an audit device failed to record, by device and cause.",
            "device",
            "error",
        )

    def _measure_consensus(self) -> None:
        self._proposals = ProposalMeter()
        self._registry.register(self._proposals)
        self.read_barrier_done = self._histogram(
            "read_barrier", "Time a linearizable read waited to know that the local state is current."
        )
        self.sealed_on_quorum_loss = self._counter(
            "quorum_loss_seals", "Times this node sealed itself because contact with a quorum was lost."
        )
        self.root_key_handover = self._counter(
            "root_key_handovers",
            "Requests for the root key that this node handled, by purpose and outcome.",
            "why",
            "outcome",
        )
        self.watch_disk = self._gauge(
            "disk_room_bytes",
            "Free space above the reserve on this node's fullest disk; below 0, writes are rejected.",
        ).set_function

    def _count_rejections(self) -> None:
        self.rate_limit_rejected = self._counter(
            "rate_limit_refusals",
            "Requests that a rate limit quota rejected, by quota name and namespace id.",
            "quota",
            "namespace",
        )
        self.lease_quota_rejected = self._counter(
            "lease_quota_refusals",
            "Leases that a lease count quota rejected, by quota name and namespace id.",
            "quota",
            "namespace",
        )
        self.network_rule_rejected = self._counter(
            "network_rule_refusals",
            "Requests that a network rule rejected (enforced) or would have rejected (staged, or open for"
            " break-glass), by rule name and namespace id.",
            "rule",
            "namespace",
            "mode",
        )
        self.watch_break_glass = self._gauge(
            "break_glass_until_timestamp_seconds",
            "Unix time until which break-glass suspends the network rules; 0 while they are enforced.",
        ).set_function

    def _measure_snapshots(self) -> None:
        self._snapshot_success = self._gauge(
            "snapshot_last_success_timestamp_seconds",
            "When this node last saved a scheduled snapshot, in Unix time; 0 before the first.",
        )
        self.snapshot_interval = self._gauge(
            "snapshot_interval_seconds", "This node's `snapshots.interval`; 0 without scheduled snapshots."
        )
        self.snapshot_found = self._gauge(
            "snapshot_last_found_timestamp_seconds",
            "The time of the newest snapshot that this node found in the target as a new leader; 0 if it found none.",
        )
        self._snapshot_index = self._gauge("snapshot_last_index", "The Raft index of the last scheduled snapshot.")
        self._snapshot_bytes = self._gauge("snapshot_last_size_bytes", "The size of the last scheduled snapshot.")
        self._snapshot_seconds = self._gauge(
            "snapshot_last_duration_seconds",
            "The duration of the last scheduled snapshot, including its verification at the target.",
        )
        self.scheduled_snapshot_failed = self._counter(
            "snapshot_failures", "Scheduled snapshots that this node could not save."
        )

    def _measure_leader_work(self) -> None:
        self.leader_work_failed = self._counter(
            "leader_work_failures", "Steps of the leader's background jobs that failed and are retried, by job.", "work"
        )
        self.lease_revoked = self._counter(
            "lease_revocations", "Lease revocations that this node attempted as leader, by outcome.", "outcome"
        )
        self._lease_overdue = self._gauge(
            "lease_revocation_overdue_seconds",
            "On the leader: how long the oldest expired lease has been waiting for revocation; 0 if none is waiting.",
        )
        self._leases_waiting = self._gauge(
            "lease_revocations_waiting",
            "On the leader: expired leases that are not revoked yet, as counted within the last 15 s.",
        )
        self._revocation_queues = Gauge(
            "holdfast_revocation_queue_length",
            "On the leader: revoked or expired tokens and leases that await cleanup, as counted within the last 20 s.",
            ["queue"],
            registry=self._registry,
        )
        self._leases_irrevocable = self._gauge(
            "leases_irrevocable",
            "On the leader: irrevocable leases, up to 1000; see sys/leases/count?type=irrevocable.",
        )

    def _counter(self, name: str, text: str, *labels: str) -> Callable[..., None]:
        counter = Counter(f"holdfast_{name}", text, labels, registry=self._registry)
        return (lambda *values: counter.labels(*values).inc()) if labels else counter.inc

    def _gauge(self, name: str, text: str) -> Gauge:
        return Gauge(f"holdfast_{name}", text, registry=self._registry)

    def _histogram(self, what: str, text: str) -> Callable[[float], None]:
        return Histogram(f"holdfast_{what}_seconds", text, buckets=LATENCY_BUCKETS_S, registry=self._registry).observe

    def watch(self, state: Callable[[], NodeState]) -> None:
        """Register a function that supplies the node's state at each scrape."""
        self._registry.register(_StateCollector(state, self._version))

    def add_collector(self, collector: Collector) -> None:
        """Register another component's collector."""
        self._registry.register(collector)

    def add_workers(
        self, refresh: Callable[[], Awaitable[None]], merge: Callable[[Iterable[Metric]], Iterable[Metric]]
    ) -> None:
        """Include the metrics of worker processes. refresh: fetches them. merge: adds them to this process's."""
        self.refresh_counters = refresh
        self._registry.merge = merge

    def before_scrape(self, refresh: Callable[[], Awaitable[None]]) -> None:
        """Register a function that fetches the values of gauges from other nodes."""
        self._refreshers.append(refresh)

    async def refresh(self) -> None:
        """Fetch the current values from other processes. Call this before a scrape."""
        if self.refresh_counters is not None:
            await self.refresh_counters()
        for refresh in self._refreshers:
            await refresh()

    def families(self) -> Iterable[Metric]:
        """Return all metric families, including the sources of Vault's, which are not served in this form."""
        return self._registry.collect()

    def add_vault_aliases(self, *, cluster: str, node_id: str, clock: Callable[[], float]) -> None:
        """Serve metrics under Vault's names."""
        aliases = VaultAliases(cluster=cluster, node_id=node_id)
        self._aliases_of = lambda families: aliases.build(families, clock())

    def proposal_done(self, outcome: str, seconds: float, *, is_applied: bool) -> None:
        """Count a proposal."""
        self._proposals.call_done("", outcome, seconds)
        if is_applied:
            self.process.commits.observe(seconds)

    def clear_snapshot_times(self) -> None:
        """Reset the times of the last scheduled snapshot, as after a restart."""
        self._snapshot_success.set(0)
        self.snapshot_found.set(0)

    def scheduled_snapshot_saved(self, *, at_s: float, size: int, seconds: float, index: int) -> None:
        """Record a scheduled snapshot that was saved and verified."""
        self._snapshot_success.set(at_s)
        self._snapshot_bytes.set(size)
        self._snapshot_seconds.set(seconds)
        self._snapshot_index.set(index)

    def revocation_queue(self, queue: str, length: int) -> None:
        """Record the length of one of the leader's revocation queues."""
        self._revocation_queues.labels(queue).set(length)

    def leases_waiting(self, *, overdue_s: float, irrevocable: int, waiting: int) -> None:
        """Record the leader's backlog of lease revocations."""
        self._lease_overdue.set(overdue_s)
        self._leases_waiting.set(waiting)
        self._leases_irrevocable.set(irrevocable)

    def exposition(self) -> bytes:
        """Return all metrics in the Prometheus text format."""
        return declare_counters(generate_latest(_Collected(self.families_with_aliases())))

    def families_with_aliases(self) -> list[Metric]:
        """Return the metric families to serve: Holdfast's own, and those with Vault's names."""
        families = list(self._registry.collect())
        return [family for family in families if family.name not in SERIES] + self._aliases_of(families)


class _Collected(Collector):
    """Metrics that are already collected, in the form that `generate_latest` takes."""

    def __init__(self, families: list[Metric]) -> None:
        self._families = families

    def collect(self) -> list[Metric]:
        return self._families


class _StateCollector:
    """Reads gauges from the node at scrape time, so that nothing has to keep them up to date."""

    def __init__(self, state: Callable[[], NodeState], version: str) -> None:
        self._state = state
        self._version = version

    def collect(self) -> Iterator[Metric]:
        state = self._state()
        consensus = state.consensus
        sessions = sum(peer.connected for peer in consensus.peers if peer.member.node_id != consensus.node_id)
        gauges: list[tuple[str, str, float]] = [
            ("term", "The Raft term.", consensus.term),
            ("last_index", "The index of the last log entry.", consensus.last_index),
            ("commit_index", "The index up to which the log is committed.", consensus.commit_index),
            ("applied_index", "The index up to which the log is applied.", consensus.applied_index),
            (
                "state_compared_index",
                "The latest log index at which this node's state matched that of a majority.",
                consensus.state_compared_index,
            ),
            (
                "state_scrubbed_index",
                "The log index of the state that the last scrub verified.",
                consensus.state_scrubbed_index,
            ),
            ("state_differing", "Members whose state differs from this leader's.", len(consensus.state_differing)),
            ("foreign_peers", "Peers that are rejected for having another history.", len(consensus.foreign_peers)),
            ("log_sync_seconds", "Median duration of the Raft log's recent syncs.", consensus.sync_s),
            ("slow_disk", "1 when the Raft log's syncs take at least 100 ms.", consensus.slow_disk),
            ("leader_known", "1 when a leader is known.", bool(consensus.leader_id)),
            ("quorum_contact_age_seconds", "Time since contact with a quorum.", consensus.quorum_contact_age_s),
            ("initialized", "1 when the cluster is initialized.", state.initialized),
            ("sealed", "1 when this node is sealed.", state.sealed),
            ("peers", "Members of the cluster, this node included.", len(consensus.peers)),
            ("sessions", "Peers that this node has a session with.", sessions),
            ("requests_in_flight", "Requests in flight.", state.in_flight),
            ("watches", "Open watches of secrets.", state.watches),
        ]
        for name, text, number in gauges:
            yield GaugeMetricFamily(f"holdfast_{name}", text, value=float(number))
        role = GaugeMetricFamily("holdfast_role", "1 for the role that this node has.", labels=["role"])
        for candidate in Role:
            role.add_metric([candidate.value], float(consensus.role is candidate))
        yield role
        build = GaugeMetricFamily("holdfast_build_info", "Always 1.", labels=["version"])
        build.add_metric([self._version], 1.0)
        yield build
