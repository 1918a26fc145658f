"""What the composition root gives to `Core`, and the system mounts that every core has."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from holdfast.cluster.hsm.processes import Hsm
from holdfast.core.access.engine import AccessAnalysisEngine
from holdfast.core.access.evaluator import Services
from holdfast.core.attention.engine import AttentionEngine
from holdfast.core.attention.fallbacks import (
    ReadFallbacks,
    read_own_fallbacks,
)
from holdfast.core.attention.scan import MountChecks
from holdfast.core.audit_search.cluster import ClusterSearch
from holdfast.core.audit_search.engine import AuditSearchEngine
from holdfast.core.audit_search.node import NodeSearch
from holdfast.core.binary.backends import Backends
from holdfast.core.dry_run.engine import DryRunEngine
from holdfast.core.fairness.limit import LimitRegistry
from holdfast.core.identity.mfa.logins import mfa_mounts
from holdfast.core.imports.engine import ImportEngine
from holdfast.core.leases.engine import lease_mounts
from holdfast.core.leases.other_clusters import OtherClusters
from holdfast.core.leases.unmounting import SecondariesNeed, Unmounter
from holdfast.core.logins.engine import lockout_mounts
from holdfast.core.managed_keys.engine import ManagedKeysEngine
from holdfast.core.managed_keys.grants import Grants
from holdfast.core.mounts.router import Router, SystemMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import BINARY_TYPE
from holdfast.core.namespaces.engine import namespace_mounts
from holdfast.core.network.engine import network_mounts
from holdfast.core.network.explanation import find_network_rule
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.network.matching import find_problem
from holdfast.core.outbound.engine import DestinationsEngine, ReadReports
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.intake import Intake
from holdfast.core.pipeline.role import NO_REPLICATION, ClusterRole
from holdfast.core.pipeline.stored_names import StoredNames
from holdfast.core.plugin import Engine
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.policy import Policy
from holdfast.core.policy.approval_routes import approval_mounts
from holdfast.core.policy.engine import policy_mounts
from holdfast.core.policy.imported import policy_import_mounts
from holdfast.core.policy.passwords import password_mounts
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.policy.validation import validation_mounts
from holdfast.core.quotas.engine import quota_mounts
from holdfast.core.quotas.leases import LeaseQuotas
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.recovery.restore.engine import RepairEngine
from holdfast.core.recovery.restore.passwords import RunSubrequest
from holdfast.core.removal.engine import RemovalEngine
from holdfast.core.sys.diagnostics import CheckMembers, Diagnostics
from holdfast.core.sys.introspection import Introspection
from holdfast.core.sys.system import system_mounts
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.vault_mode.engine import vault_mode_mount
from holdfast.core.watch.subscription import events_mount
from holdfast.core.wrapping.engine import wrapping_mounts
from holdfast.storage.cache import BUDGET_BYTES


@dataclass(frozen=True, kw_only=True)
class Plugins:
    """What can be mounted."""

    engines: Mapping[str, Engine]
    methods: Mapping[str, Engine] = field(default_factory=dict)
    system: Sequence[SystemMount] = ()
    """The system mounts of the node, beside those of the core."""
    audit_search: ClusterSearch | None = None
    """Without it, a search of the audit logs finds no device that it can read."""
    binary: Backends | None = None
    """The processes of binary plugins. `engines` and `methods` then have their `BinaryEngine`."""
    destinations: ReadReports | None = None
    """Returns the destinations that the plugins on all nodes have called."""
    fallbacks: ReadFallbacks = read_own_fallbacks
    """Returns the fallbacks that the plugins on all nodes are using."""
    check_members: CheckMembers | None = None
    hsm: Hsm | None = None


@dataclass(frozen=True, kw_only=True)
class Guards:
    """What can reject or hold back a request."""

    lease_quotas: LeaseQuotas
    network: NetworkGuard
    rate_limiter: RateLimiter | None = None
    limits: LimitRegistry = field(default_factory=LimitRegistry)
    """Where the core registers its limits."""
    write_queues: RecordQueues | None = None
    """The queues of contended records and folders, if the batches of performance secondaries also observe them."""
    policy: Policy | None = None
    """Replaces the stored policies."""
    role: Callable[[], ClusterRole] = field(default=lambda: NO_REPLICATION)
    """Returns the current replication role. Clear the caches when it starts or stops serving requests."""
    check_initialized: Callable[[], None] = field(default=lambda: None)
    """Raises Unavailable until the cluster has finished initializing itself."""
    check_leader: Callable[[], None] = field(default=lambda: None)
    """Raises NoLeader once this node has been without a leader for too long to serve even stale reads."""
    check_awake: Callable[[], None] = field(default=lambda: None)
    """Raises NoLeader while this node must serve nothing because it was paused. `check_leader` includes it."""
    check_disk_space: Callable[[], None] = field(default=lambda: None)
    """Raises NoSpace when secrets engines must not store more data."""
    check_fence: Callable[[], None] = field(default=lambda: None)
    """Raises Unavailable while this cluster must not write."""
    check_side_effects: Callable[[], None] = field(default=lambda: None)
    """Raises Unavailable while this cluster must not change external systems."""
    secondaries_need: SecondariesNeed = field(default=lambda _mounts, _removed_at: False)
    other_clusters: Callable[[], OtherClusters | None] = field(default=lambda: None)
    waited_s: Callable[[], float] = field(default=lambda: 0.0)
    """Returns how long a request may have waited unread (`SuspensionDetector`)."""


@dataclass(frozen=True, kw_only=True)
class Settings:
    """The settings that the main process and the workers share."""

    longest_ttl_s: int = LONGEST_TTL_S
    default_ttl_s: int = 0
    """0 means none."""
    api_url: str = ""
    """The URL that this node advertises to clients."""
    cache_bytes: int = BUDGET_BYTES
    limits: Limits = field(default_factory=Limits)


def build_router(
    plugins: Plugins,
    guards: Guards,
    intake: Intake,
    policies: StoredPolicies,
    batch: BatchTokens,
    run_subrequest: RunSubrequest,
) -> Router:
    """Return the router with all system mounts. Some of them describe the routes, so they use the router itself."""
    engines, transaction = plugins.engines, intake.committer.transaction
    search = plugins.audit_search or ClusterSearch(NodeSearch(intake.node_id, {}, transaction))
    checks = MountChecks(engines, plugins.methods, intake.runtime.explain_purge_hold)

    def list_api_addresses() -> list[str]:
        return [] if intake.in_worker else [peer.member.api_address for peer in intake.consensus.status().peers]

    def mounts(router: Router) -> list[SystemMount]:
        async def find_rule_problem(scope: Scope, path: str) -> str:
            return await find_problem(transaction(), scope, path, router.patterns)

        unmounter = Unmounter(engines, plugins.methods, guards.check_side_effects, guards.secondaries_need, guards.role)
        network = partial(find_network_rule, router.patterns)
        analysis = Services(policies, batch, search, router.find, router.mounted, network, guards.other_clusters)
        grants = Grants(policies)
        return [
            *system_mounts(engines, plugins.methods, batch, unmounter, list_api_addresses, grants),
            ManagedKeysEngine(plugins.hsm, grants, guards.check_side_effects).mount(),
            *password_mounts(),
            *policy_import_mounts(),
            *policy_mounts(policies, batch, router.find, network),
            *lockout_mounts(),
            *network_mounts(guards.network, intake.node_id, find_rule_problem),
            *namespace_mounts(unmounter),
            *lease_mounts(engines, plugins.methods, guards.check_side_effects, guards.other_clusters),
            *AuditSearchEngine(search).mounts(),
            *AccessAnalysisEngine(analysis).mounts(),
            *RemovalEngine(engines, plugins.methods, search, guards.other_clusters).mounts(),
            *validation_mounts(policies),
            vault_mode_mount(analysis),
            *quota_mounts(guards.lease_quotas),
            *wrapping_mounts(),
            events_mount(),
            *mfa_mounts(),
            *approval_mounts(),
            *Introspection(analysis).mounts(),
            *StoredNames(engines, router.find).mounts(),
            *Diagnostics(router.mounted, intake.runtime.on_inconsistent, plugins.check_members).mounts(),
            *AttentionEngine(
                checks, intake.committer.gate, intake.runtime.on_inconsistent, plugins.fallbacks, guards.other_clusters
            ).mounts(),
            *RepairEngine(checks.declarations, guards.check_side_effects, guards.role, run_subrequest).mounts(),
            *DestinationsEngine(intake.node_id, plugins.destinations).mounts(),
            *ImportEngine(lambda: intake.role().primary is not None, engines.get(BINARY_TYPE)).mounts(),
            *DryRunEngine(intake, router, policies, batch).mounts(),
            *plugins.system,
        ]

    return Router(engines, mounts, plugins.methods)
