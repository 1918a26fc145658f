"""The `sys/` mounts for operating a node and its cluster. Their handlers are in `server/sys/`."""

from collections.abc import Callable, Sequence
from functools import partial

import holdfast
from holdfast.core.fairness.limit import LimitState
from holdfast.core.mounts.router import SystemMount
from holdfast.core.recovery.restore.records import Declarations
from holdfast.engines.kv.sys_paths import kv_mounts
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.later import Later
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.members import MemberParts
from holdfast.server.azure_vault.engine import AzureVaultEngine
from holdfast.server.config import SELF_SEALING_NOTICE
from holdfast.server.import_status import ImportStatus
from holdfast.server.replication.filters import PathFilters
from holdfast.server.settings.copies import export_settings
from holdfast.server.sys.capacity import capacity_mount
from holdfast.server.sys.drill import DrillPaths
from holdfast.server.sys.import_preflight import PreflightPaths
from holdfast.server.sys.inconsistencies import InconsistencyPaths
from holdfast.server.sys.join import Redemption
from holdfast.server.sys.keys import KeyPaths
from holdfast.server.sys.leadership import LeadershipPaths
from holdfast.server.sys.metrics import ObservingPaths
from holdfast.server.sys.providers import SealProviderPaths, name_differences
from holdfast.server.sys.purge_hold import purge_hold_mount
from holdfast.server.sys.raft import RaftPaths
from holdfast.server.sys.seal import Conditions, Founding, SealPaths
from holdfast.server.sys.service_status import ServiceStatusPaths


def build_operator_mounts(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    leader: LeaderParts,
    members: MemberParts,
    import_status: ImportStatus,
    later: Later,
) -> list[SystemMount]:
    """Return the operator's mounts."""
    drill = DrillPaths(consensus.raft, audit.auditing.event)
    base.metrics.add_collector(drill)
    read_conditions = partial(_read_conditions, base, consensus, keys, leader, members, import_status, later)
    return [
        *drill.mounts(),
        *_seal_mounts(base, consensus, keys, leader, read_conditions, later),
        *_key_mounts(base, consensus, audit, keys, later),
        *_member_mounts(base, consensus, keys, members, later),
        *_data_mounts(base, consensus, audit, leader),
        *_recovery_mounts(base, consensus, audit, leader),
        *_observation_mounts(base, leader, members, later),
    ]


def _seal_mounts(
    base: BaseParts,
    consensus: ConsensusParts,
    keys: KeyParts,
    leader: LeaderParts,
    read_conditions: Callable[[], Conditions],
    later: Later,
) -> Sequence[SystemMount]:
    settings = base.config.seal
    return SealPaths(
        version=holdfast.__version__,
        consensus=consensus.instrumented,
        seal=consensus.seal,
        sealing=keys.sealing,
        on_quorum_return=settings.on_quorum_return,
        founding=Founding(
            bootstrap=leader.bootstrap,
            found_cluster=keys.automatic_join.found_cluster,
            wrap_new_key=keys.sealing.enrolment.wrap_new_key if settings.is_declared else None,
            warnings=(SELF_SEALING_NOTICE,) if settings.needs_key_holders_after_outage else (),
        ),
        read_health=lambda: later.health.node.report_when_settled(),
        read_conditions=read_conditions,
        runtime=base.local_runtime,
    ).mounts()


def _read_conditions(
    base: BaseParts,
    consensus: ConsensusParts,
    keys: KeyParts,
    leader: LeaderParts,
    members: MemberParts,
    import_status: ImportStatus,
    later: Later,
) -> Conditions:
    sources = (base.certificates, consensus.feature_level, leader.snapshots.safety_copies)
    return Conditions(
        reminder=" ".join(filter(None, (source.reminder() for source in sources))),
        differing_providers=name_differences(keys.sealing.providers.differences),
        differing_settings=members.settings.list_names(),
        ignored_settings=members.ignored_settings,
        import_state=import_status.get_state(),
        in_drill=consensus.replication.in_drill(),
        initialization_advice=leader.initialization.advise(),
        join_problem=keys.automatic_join.problem,
        seconds_until_seal=keys.sealing.seconds_until_seal(),
        is_waking=keys.sealing.is_waking,
        failed_checks=later.health.node.failed_checks(),
    )


def _key_mounts(
    base: BaseParts, consensus: ConsensusParts, audit: AuditParts, keys: KeyParts, later: Later
) -> list[SystemMount]:
    sealing = keys.sealing
    return [
        *KeyPaths(
            consensus=consensus.instrumented,
            seal=consensus.seal,
            make_token=lambda txn: later.requests.core.create_root_token(txn),
            recover=sealing.recover_root_key,
            root_rotation=sealing.root_rotation,
            event=audit.auditing.event,
            runtime=base.runtime,
        ).mounts(),
        *SealProviderPaths(
            base.config.node_id,
            consensus=consensus.instrumented,
            calls=base.network,
            wraps=sealing.wraps,
            manager=sealing.providers,
            enrolment=sealing.enrolment,
            runtime=base.runtime,
        ).mounts(),
    ]


def _member_mounts(
    base: BaseParts, consensus: ConsensusParts, keys: KeyParts, members: MemberParts, later: Later
) -> list[SystemMount]:
    return [
        *RaftPaths(
            consensus.instrumented,
            consensus.raft,
            members.health,
            admitted=keys.joining.admitted,
            identify=base.network.identify,
            check_reaches_leader=keys.automatic_join.loopback.check,
            clock_skew_ms=consensus.clock_sync.skew_ms,
            runtime=base.runtime,
        ).mounts(),
        *LeadershipPaths(
            consensus.instrumented,
            folder=base.data_dir,
            runtime=base.runtime,
            api_scheme=base.config.api.scheme,
            query_member=members.statuses.query,
            drain_plugins=base.plugin_host.drained,
        ).mounts(),
        *consensus.feature_level.mounts(),
        *Redemption(
            consensus.instrumented,
            lambda request: later.requests.core.serve_unauthenticated(request),
            settings=export_settings(base.config),
            runtime=base.runtime,
        ).mounts(),
    ]


def _data_mounts(
    base: BaseParts, consensus: ConsensusParts, audit: AuditParts, leader: LeaderParts
) -> list[SystemMount]:
    filters = PathFilters(consensus.replication, consensus.instrumented, consensus.barrier)
    return [
        *leader.snapshots.mounts(),
        *kv_mounts(leader.snapshots.loaded, filters.check_transfer),
        *PreflightPaths(
            consensus.raft,
            base.network,
            consensus.barrier,
            base.plugins,
            base.plugin_host.settings,
            audit.auditing.devices,
            base.runtime,
        ).mounts(),
        AzureVaultEngine(base.config.azure).mount(),
    ]


def _recovery_mounts(
    base: BaseParts, consensus: ConsensusParts, audit: AuditParts, leader: LeaderParts
) -> list[SystemMount]:
    """Return the mounts that also accept an operation token."""
    replication = consensus.replication
    tokens = replication.create_operation_tokens(consensus.seal, audit.auditing)
    return [
        purge_hold_mount(base.purge_hold, consensus.clock_sync, tokens, audit.auditing.event),
        *InconsistencyPaths(
            tokens=tokens,
            consensus=consensus.instrumented,
            barrier=consensus.barrier,
            replication=replication,
            snapshots=leader.snapshots.loaded,
            event=audit.auditing.event,
            runtime=base.runtime,
        ).mounts(),
        *replication.mounts(
            tokens,
            consensus.seal,
            leader.snapshots.safety_copies,
            audit.auditing,
            Declarations(leader.upkeep.engines, leader.upkeep.methods),
        ),
    ]


def _observation_mounts(base: BaseParts, leader: LeaderParts, members: MemberParts, later: Later) -> list[SystemMount]:
    async def describe_calls() -> list[tuple[str, str, str, float]]:
        return [*base.interceptor.describe_calls(), *await base.workers.calls_in_progress()]

    async def read_limits() -> list[LimitState]:
        return [*base.metrics.limits.states(), *await base.workers.limit_states()]

    return [
        *ServiceStatusPaths(
            health=lambda: later.health.node.report(),
            members=members.health,
            differing_settings=members.settings.describe,
            is_vault_mode=lambda: later.requests.core.inspector.is_vault_mode(),
            calls=base.network,
            runtime=base.runtime,
        ).mounts(),
        *ObservingPaths(
            base.config,
            leader.metrics_renderer,
            base.runtime,
            describe_calls,
            base.workers.follow_log,
        ).mounts(),
        capacity_mount(base.config.node_id, read_limits),
        *leader.versions.mounts(),
    ]
