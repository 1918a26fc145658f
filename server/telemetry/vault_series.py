"""Declares the metrics that have Vault's names. Their types, units and labels are those of Vault 1.21."""

import enum
from typing import NamedTuple


class Kind(enum.StrEnum):
    """A metric's type in the Prometheus format."""

    GAUGE = "gauge"
    COUNTER = "counter"
    SUMMARY = "summary"
    """A timer, in milliseconds."""
    UNTYPED = "untyped"
    """A counter that was released without a type."""


class Series(NamedTuple):
    """One of Vault's metrics. `cluster` and `peer_id` are added to each sample; other labels come from the source."""

    json_name: str
    kind: Kind
    labels: str
    """Separated by spaces."""
    description: str
    source: str = ""
    """The metric that it repeats, if any."""

    @property
    def name(self) -> str:
        """The name in the Prometheus format."""
        return self.json_name.replace(".", "_")


def _repeat(json_name: str, source: str, labels: str = "", kind: Kind = Kind.GAUGE) -> Series:
    return Series(json_name, kind, labels, f"The same as `{source}`.", source)


def _timer(json_name: str, description: str) -> Series:
    return Series(json_name, Kind.SUMMARY, "", description)


def _counter(json_name: str, description: str, labels: str = "") -> Series:
    return Series(json_name, Kind.COUNTER, labels, description)


def _gauge(json_name: str, description: str, labels: str = "cluster") -> Series:
    return Series(json_name, Kind.GAUGE, labels, description)


_DECLARED = (
    _timer("vault.audit.log_request", "Time until an audit device stored a request's entry, or all had failed."),
    _counter("vault.audit.log_request_failure", "Request entries that no audit device stored."),
    _timer("vault.audit.log_response", "Time until an audit device stored a response's entry, or all had failed."),
    _counter("vault.audit.log_response_failure", "Response entries that no audit device stored."),
    _repeat("vault.autopilot.failure_tolerance", "holdfast_autopilot_failure_tolerance"),
    _repeat("vault.autopilot.healthy", "holdfast_autopilot_healthy"),
    _repeat("vault.autopilot.node.healthy", "holdfast_autopilot_node_healthy", "node_id"),
    _counter("vault.cache.hit", "Lookups that found a value in the cache of decoded records."),
    _counter("vault.cache.miss", "Lookups that found no current value in the cache of decoded records."),
    _counter("vault.cache.write", "Values added to the cache of decoded records."),
    _gauge("vault.core.active", "1 on the unsealed leader."),
    _timer("vault.core.handle_login_request", "Duration of the logins that this node received."),
    _timer(
        "vault.core.handle_request",
        "Duration of the other requests that this node received through any API, except operations on a node, such"
        " as health checks and scrapes.",
    ),
    _repeat("vault.core.in_flight_requests", "holdfast_requests_in_flight", "cluster"),
    _timer("vault.core.leadership_lost", "How long this node had been the leader when it lost or gave up that role."),
    _gauge(
        "vault.core.mount_table.num_entries",
        "On the leader: mounts in all namespaces, including the built-in ones.",
        "cluster local type",
    ),
    _gauge("vault.core.replication.dr.primary", "1 on a primary for disaster recovery."),
    _gauge("vault.core.replication.dr.secondary", "1 on a disaster recovery secondary."),
    _gauge("vault.core.replication.performance.primary", "1 on a primary for performance replication."),
    _gauge("vault.core.replication.performance.secondary", "1 on a performance secondary."),
    _counter("vault.core.response_status_code", "Responses to requests below `/v1/`, by HTTP status.", "code type"),
    _timer("vault.core.step_down", "Duration of this node's transfers of leadership."),
    _gauge("vault.core.unsealed", "1 when this node is unsealed."),
    _repeat("vault.expire.num_irrevocable_leases", "holdfast_leases_irrevocable"),
    _gauge(
        "vault.expire.num_leases",
        "On the leader: leases plus tokens. Unlike Vault's, it includes root tokens that never expire.",
        "",
    ),
    _repeat("vault.identity.entity.count", "holdfast_entities", "cluster"),
    _repeat("vault.quota.lease_count.violation", "holdfast_lease_quota_refusals_total", "cluster name", Kind.UNTYPED),
    _repeat("vault.quota.rate_limit.violation", "holdfast_rate_limit_refusals_total", "cluster name", Kind.UNTYPED),
    _counter("vault.raft.apply", "Batches that this node committed. All writes of a request are one batch."),
    _timer("vault.raft.commitTime", "Time from a batch's proposal to its durable application."),
    _timer(
        "vault.raft.leader.lastContact",
        "On the leader: time since each other voter responded, sampled at each scrape and every 10 s.",
    ),
    _repeat("vault.raft.peers", "holdfast_peers"),
    _counter("vault.raft.state.candidate", "Times this node became a candidate."),
    _counter("vault.raft.state.follower", "Times this node became a follower."),
    _counter("vault.raft.state.leader", "Times this node became the leader."),
    _repeat("vault.raft_storage.stats.applied_index", "holdfast_applied_index", "cluster peer_id"),
    _repeat("vault.raft_storage.stats.commit_index", "holdfast_commit_index", "cluster peer_id"),
    _gauge(
        "vault.raft_storage.stats.fsm_pending", "Log entries that are committed and not yet applied.", "cluster peer_id"
    ),
    _repeat("vault.raft_storage.stats.term", "holdfast_term", "cluster peer_id"),
    _repeat("vault.secret.kv.count", "holdfast_secrets", "cluster"),
    _repeat("vault.token.count", "holdfast_tokens", "cluster"),
    _gauge(
        "vault.token.count.by_auth",
        "On the leader: stored tokens, by the type of the auth method that issued them.",
        "auth_method cluster namespace",
    ),
    _gauge(
        "vault.token.count.by_ttl",
        "On the leader: stored tokens, by their initial TTL. `+Inf` is over 30 days, or no TTL.",
        "cluster creation_ttl namespace",
    ),
    _timer("vault.token.create", "Duration of the requests that returned a new token, including wrapping tokens."),
)

SERIES = {series.name: series for series in _DECLARED}
