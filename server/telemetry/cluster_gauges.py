"""Gauges about the whole cluster. Only the leader reports them, so their sum over all nodes is the cluster's value."""

from collections.abc import Callable, Iterator
from itertools import product

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from holdfast.cluster.raft.autopilot import AutopilotState
from holdfast.core.background.usage import Usage
from holdfast.core.mounts.table import Kind
from holdfast.core.plugin import attention
from holdfast.core.plugin.usage import Measure
from holdfast.proto.errors import Fatal, Unavailable


class UsageCollector(Collector):
    """Reports the latest usage survey. latest: returns None if this node has no current result."""

    def __init__(self, latest: Callable[[], Usage | None]) -> None:
        self._latest = latest

    def collect(self) -> Iterator[Metric]:
        usage = self._latest()
        if usage is None:
            return
        totals = dict.fromkeys(Measure, 0)
        for measure, engine_type in usage.reported:
            totals[measure] += usage.reported[measure, engine_type]
        gauges: list[tuple[str, str, float]] = [
            ("tokens", "stored service tokens, including expired tokens that await cleanup.", usage.tokens),
            ("leases", "leases of dynamic secrets. Tokens are not leases.", usage.leases),
            ("entities", "identity entities.", usage.entities),
            ("namespaces", "namespaces, including the root namespace.", usage.namespaces),
            ("secrets", "KV secrets, including deleted secrets that can be recovered.", totals[Measure.SECRETS]),
            (
                "pki_certificates_expiring",
                "PKI issuers, and managed certificates that will not be renewed, that expire within 30 days.",
                totals[Measure.EXPIRING_CERTIFICATES],
            ),
            (
                "pki_certificates_expired",
                "PKI issuers and enabled managed certificates that have expired.",
                totals[Measure.EXPIRED_CERTIFICATES],
            ),
            (
                "rotations_failing",
                "secrets, credentials, keys and certificates whose rotation or renewal has failed or is overdue.",
                totals[Measure.FAILING_ROTATIONS],
            ),
            ("usage_incomplete_mounts", "mounts that the last usage survey failed to count.", usage.incomplete_mounts),
            ("usage_timestamp_seconds", "Unix time at which the last usage survey finished.", usage.finished_at),
            ("usage_duration_seconds", "the duration of the last usage survey, with its pauses.", usage.duration_s),
        ]
        for name, text, value in gauges:
            yield GaugeMetricFamily(f"holdfast_{name}", f"On the leader: {text}", value=value)
        mounts = GaugeMetricFamily(
            "holdfast_mounts", "On the leader: enabled secrets engines and auth methods.", labels=["kind"]
        )
        for kind in Kind:
            mounts.add_metric([kind.value], usage.mounts.get(kind, 0))
        yield mounts
        items = GaugeMetricFamily(
            "holdfast_attention_items",
            "On the leader: what `holdfast operator attention` lists, in all namespaces.",
            labels=["kind", "reason"],
        )
        for labels in product(attention.Kind, attention.Reason):
            items.add_metric(labels, usage.attention_items.get(labels, 0))
        yield items


class AutopilotCollector(Collector):
    """Reports the health of the members. state: returns autopilot's view; raises Unavailable except on the leader."""

    def __init__(self, state: Callable[[], AutopilotState]) -> None:
        self._state = state

    def collect(self) -> Iterator[Metric]:
        try:
            state = self._state()
        except Unavailable, Fatal:
            return
        yield GaugeMetricFamily(
            "holdfast_autopilot_healthy",
            "On the leader: 1 if all members replicate and are ready.",
            value=float(state.healthy),
        )
        yield GaugeMetricFamily(
            "holdfast_autopilot_failure_tolerance",
            "On the leader: how many more voters can fail before the service stops.",
            value=state.failure_tolerance,
        )
        members = GaugeMetricFamily(
            "holdfast_autopilot_node_healthy",
            "On the leader: 1 for each member that replicates and is ready.",
            labels=["node_id"],
        )
        for server in state.servers:
            members.add_metric([server.node_id], float(server.healthy))
        yield members
