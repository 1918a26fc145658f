"""Collects what only Vault's metrics report. `vault_aliases.py` turns these families into the served series."""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping

from prometheus_client.core import Metric
from prometheus_client.registry import Collector
from prometheus_client.samples import Sample

from holdfast.cluster.raft.consensus import Consensus, ConsensusStatus, Role
from holdfast.cluster.replication import records
from holdfast.core.background.usage import Usage
from holdfast.core.measurements import Measurements, Timer
from holdfast.core.mounts.table import Kind
from holdfast.server.telemetry.quantiles import export_timer

NAMESPACE_LABELS_MAX = 50
"""The namespaces with the most tokens have their own series. The others share one."""

_BUILT_IN_MOUNTS = {(Kind.SECRET, False): 2, (Kind.SECRET, True): 1, (Kind.AUTH, False): 1, (Kind.AUTH, True): 0}
"""Vault's tables include `sys/` and `identity/`, the local `cubbyhole/`, and `auth/token/` of each namespace."""


class ProcessMeter(Collector):
    """The timers and counters of one process, which a node adds up."""

    def __init__(self) -> None:
        self.core = Measurements()
        self.statuses: defaultdict[int, int] = defaultdict(int)
        """The number of responses of Vault's API, by HTTP status."""
        self.commits = Timer()
        self.step_downs = Timer()

    def collect(self) -> list[Metric]:
        core = self.core
        statuses = [({"code": str(code), "type": f"{code // 100}xx"}, count) for code, count in self.statuses.items()]
        return [
            export_timer("vault_core_handle_request", core.requests),
            export_timer("vault_core_handle_login_request", core.logins),
            export_timer("vault_token_create", core.token_creations),
            export_timer("vault_audit_log_request", core.audit_requests),
            export_timer("vault_audit_log_response", core.audit_responses),
            export_timer("vault_raft_commitTime", self.commits),
            export_timer("vault_core_step_down", self.step_downs),
            _counter("vault_audit_log_request_failure", core.audit_request_failures),
            _counter("vault_audit_log_response_failure", core.audit_response_failures),
            _counter("vault_cache_hit", core.cache.hits),
            _counter("vault_cache_miss", core.cache.misses),
            _counter("vault_cache_write", core.cache.insertions),
            _counter("vault_raft_apply", sum(self.commits.buckets.values())),
            _family("vault_core_response_status_code", "counter", statuses),
        ]


class LeadershipMeter(Collector):
    """Counts a node's changes of role, and samples the leader's contact with the voters."""

    def __init__(self, consensus: Consensus, clock: Callable[[], float]) -> None:
        self._consensus = consensus
        self._clock = clock
        self._role: Role | None = None
        self._since_s = 0.0
        self._changes = dict.fromkeys(Role, 0)
        self._tenures = Timer()
        self._contacts = Timer()
        consensus.on_role_change(self._note_role)

    def _note_role(self, status: ConsensusStatus) -> None:
        if status.role is self._role:
            return
        now_s = self._clock()
        if self._role is Role.LEADER:
            self._tenures.observe(now_s - self._since_s)
        self._changes[status.role] += 1
        self._role = status.role
        self._since_s = now_s

    def collect(self) -> list[Metric]:
        if self._role is Role.LEADER:
            status = self._consensus.status()
            for peer in status.peers:
                if peer.member.voter and peer.member.node_id != status.node_id:
                    self._contacts.observe(peer.last_contact_ms / 1000)
        return [
            export_timer("vault_core_leadership_lost", self._tenures),
            export_timer("vault_raft_leader_lastContact", self._contacts),
            *[_counter(f"vault_raft_state_{role.value}", count) for role, count in self._changes.items()],
        ]


class ReplicationRoles(Collector):
    """Reports the cluster's role in each mode of replication. state: returns None without replication."""

    def __init__(self, state: Callable[[], records.ReplicationState | None]) -> None:
        self._state = state

    def collect(self) -> list[Metric]:
        state = self._state()
        families = []
        for mode in records.Mode:
            part = None if state is None else state.part(mode)
            for role in records.Role:
                has_role = part is not None and part.role is role
                families.append(_family(f"vault_core_replication_{mode.value}_{role.value}", "gauge", [({}, has_role)]))
        return families


class UsageDetails(Collector):
    """Reports the mounts and tokens of the latest usage survey. latest: returns None if this node has no result."""

    def __init__(self, latest: Callable[[], Usage | None]) -> None:
        self._latest = latest

    def collect(self) -> list[Metric]:
        usage = self._latest()
        if usage is None:
            return []
        mounts = []
        for (kind, is_local), built_in in _BUILT_IN_MOUNTS.items():
            local = usage.local_mounts[kind]
            enabled = local if is_local else usage.mounts[kind] - local
            labels = {"type": "auth" if kind is Kind.AUTH else "logical", "local": str(is_local).lower()}
            mounts.append((labels, enabled + built_in * usage.namespaces))
        return [
            _family("vault_core_mount_table_num_entries", "gauge", mounts),
            _by_namespace("vault_token_count_by_auth", "auth_method", usage.token_groups.by_method),
            _by_namespace("vault_token_count_by_ttl", "creation_ttl", usage.token_groups.by_ttl),
        ]


def _by_namespace(name: str, label: str, counts: Mapping[tuple[str, str], int]) -> Metric:
    totals: Counter[str] = Counter()
    for (namespace, _), count in counts.items():
        totals[namespace] += count
    largest = dict(totals.most_common(NAMESPACE_LABELS_MAX))
    bounded: Counter[tuple[str, str]] = Counter()
    for (namespace, value), count in counts.items():
        bounded[namespace if namespace in largest else "_other", value] += count
    samples = [({"namespace": namespace, label: value}, count) for (namespace, value), count in bounded.items()]
    return _family(name, "gauge", samples)


def _counter(name: str, value: float) -> Metric:
    return _family(name, "counter", [({}, value)])


def _family(name: str, kind: str, samples: Iterable[tuple[dict[str, str], float]]) -> Metric:
    family = Metric(name, "", kind)
    for labels, value in samples:
        family.samples.append(Sample(name, labels, float(value)))
    return family
