"""Repeats metrics under Vault's names, so that existing alerts and dashboards continue to work. Pure.

A metric has an alias only if Vault's metric has the same meaning, unit and type. Vault's timers therefore have none:
they are summaries in milliseconds. Usage gauges are totals, without Vault's `namespace` and `mount_point` labels.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Mapping

from prometheus_client.core import Metric
from prometheus_client.samples import Sample

_SAME_VALUE = {
    "vault_autopilot_failure_tolerance": ("holdfast_autopilot_failure_tolerance", ()),
    "vault_autopilot_healthy": ("holdfast_autopilot_healthy", ()),
    "vault_autopilot_node_healthy": ("holdfast_autopilot_node_healthy", ()),
    "vault_core_in_flight_requests": ("holdfast_requests_in_flight", ("cluster",)),
    "vault_expire_num_irrevocable_leases": ("holdfast_leases_irrevocable", ()),
    "vault_identity_entity_count": ("holdfast_entities", ("cluster",)),
    "vault_raft_peers": ("holdfast_peers", ()),
    "vault_raft_storage_stats_applied_index": ("holdfast_applied_index", ("cluster", "peer_id")),
    "vault_raft_storage_stats_commit_index": ("holdfast_commit_index", ("cluster", "peer_id")),
    "vault_raft_storage_stats_term": ("holdfast_term", ("cluster", "peer_id")),
    "vault_secret_kv_count": ("holdfast_secrets", ("cluster",)),
    "vault_token_count": ("holdfast_tokens", ("cluster",)),
}
"""Each alias, its source gauge, and the labels that Vault adds."""

COUNTER_ALIASES = {
    "vault_quota_lease_count_violation": "holdfast_lease_quota_refusals_total",
    "vault_quota_rate_limit_violation": "holdfast_rate_limit_refusals_total",
}

JSON_NAMES = {
    name.replace(".", "_"): name
    for name in (
        "vault.autopilot.failure_tolerance",
        "vault.autopilot.healthy",
        "vault.autopilot.node.healthy",
        "vault.core.active",
        "vault.core.in_flight_requests",
        "vault.core.unsealed",
        "vault.expire.num_irrevocable_leases",
        "vault.expire.num_leases",
        "vault.identity.entity.count",
        "vault.quota.lease_count.violation",
        "vault.quota.rate_limit.violation",
        "vault.raft.peers",
        "vault.raft_storage.stats.applied_index",
        "vault.raft_storage.stats.commit_index",
        "vault.raft_storage.stats.term",
        "vault.secret.kv.count",
        "vault.token.count",
    )
}
"""Each alias, and its name in Vault's JSON format."""


def vault_aliases(families: Iterable[Metric], *, cluster: str, node_id: str) -> list[Metric]:
    """Return the aliases of a node's metrics. An alias is absent while its source is."""
    samples: defaultdict[str, list[Sample]] = defaultdict(list)
    for family in families:
        for sample in family.samples:
            samples[sample.name].append(sample)
    aliases: dict[str, Metric] = {}

    def add(name: str, source: str, labels: Mapping[str, str], value: float, kind: str = "gauge") -> None:
        assert name in JSON_NAMES
        family = aliases.setdefault(name, Metric(name, f"Vault's name for {source}.", kind))
        family.add_sample(name, dict(labels), value)

    identity, of_cluster = {"cluster": cluster, "peer_id": node_id}, {"cluster": cluster}
    for name, (source, added) in _SAME_VALUE.items():
        for sample in samples[source]:
            add(name, source, sample.labels | {label: identity[label] for label in added}, sample.value)
    leads = any(role.value and role.labels["role"] == "leader" for role in samples["holdfast_role"])
    for sealed in samples["holdfast_sealed"]:
        add("vault_core_unsealed", "the inverse of holdfast_sealed", of_cluster, 1 - sealed.value)
        add("vault_core_active", "being the unsealed leader", of_cluster, float(leads and not sealed.value))
    for leases, tokens in zip(samples["holdfast_leases"], samples["holdfast_tokens"], strict=True):
        add("vault_expire_num_leases", "holdfast_leases plus holdfast_tokens", {}, leases.value + tokens.value)
    for name, source in COUNTER_ALIASES.items():
        by_quota: defaultdict[str, float] = defaultdict(float)
        for sample in samples[source]:
            by_quota[sample.labels["quota"]] += sample.value
        for quota, count in by_quota.items():  # untyped, because the client library appends _total to a counter's name
            add(name, source, {**of_cluster, "name": quota}, count, "unknown")
    return list(aliases.values())
