"""The replicated state of a node: Raft, the cluster's clock, the seal, and replication between clusters."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from holdfast.cluster.changes import Changes
from holdfast.cluster.raft.consensus import Consensus, Member
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.node_operations import not_joined
from holdfast.core.pipeline.role import ClusterRole
from holdfast.proto.errors import Uninitialized
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.host import Host
from holdfast.server.assembly.later import Later
from holdfast.server.clock.sync import ClockSync
from holdfast.server.config import (
    NodeConfig,
    core_settings,
)
from holdfast.server.initialization.progress import InitializationGate
from holdfast.server.join.automatic import defers_founding
from holdfast.server.members.feature_level import FeatureLevelManager
from holdfast.server.plugin_gate import PluginGate
from holdfast.server.process import identity
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.requirements import host as requirements
from holdfast.server.requirements.members import MemberRequirements
from holdfast.server.requirements.stored import StoredRequirements
from holdfast.server.telemetry.cluster_limits import observe_peer_calls, observe_raft_queues
from holdfast.server.telemetry.instrumented_consensus import InstrumentedConsensus
from holdfast.server.telemetry.vault_sources import LeadershipMeter, ReplicationRoles
from holdfast.storage.barrier import Barrier


@dataclass(frozen=True, kw_only=True)
class ConsensusParts:
    """The components that also work while the node is sealed."""

    raft: RaftNode
    instrumented: InstrumentedConsensus
    """What all other components read and write through: Raft with metrics, and the checks of clock and replication."""
    clock_sync: ClockSync
    seal: SealManager
    changes: Changes
    """Wakes the idle background jobs."""
    barrier: Callable[[], Barrier]
    """Returns the unsealed barrier. Raises Uninitialized or Sealed."""
    initialization_gate: InitializationGate
    write_queues: RecordQueues
    requirements: MemberRequirements
    replication: NodeReplication
    plugin_gate: PluginGate
    feature_level: FeatureLevelManager


def build_consensus(base: BaseParts, host: Host, later: Later) -> ConsensusParts:
    """Create the Raft log, its state machine and the seal."""
    config = base.config
    raft = _build_raft(base, host)
    clock_sync = ClockSync(base.clock, config.node_id, raft, base.network, base.purge_hold)
    base.metrics.add_collector(clock_sync)
    base.metrics.add_collector(LeadershipMeter(raft, base.runtime.monotonic))
    instrumented = InstrumentedConsensus(raft, base.metrics, base.runtime, clock_sync)
    seal = SealManager(
        instrumented,
        runtime=base.runtime,
        cluster_name=config.cluster_name,
        read_level=lambda: raft.state.feature_level,
    )
    changes = _observe_changes(raft, instrumented, seal, base.runtime)
    barrier = partial(_get_barrier, config, raft, later)
    initialization_gate = InitializationGate(raft, seal)
    write_queues = RecordQueues(core_settings(config).limits)
    member_requirements = MemberRequirements(
        StoredRequirements(base.plugins),
        requirements.Host(base.plugins, base.plugin_host.settings, base.hsm),
        raft,
        base.network,
        barrier,
        base.runtime.on_inconsistent,
    )
    replication = NodeReplication(
        config,
        raft,
        base.network,
        instrumented,
        barrier,
        base.metrics,
        base.runtime,
        can_audit=lambda: later.audit.auditing.can_audit(),
        check_requirements=member_requirements.check_promotion,
        write_queues=write_queues,
        changes=changes,
        on_role_change=partial(_on_role_change, later),
    )
    base.metrics.add_collector(ReplicationRoles(lambda: replication.state_tracker.current))
    return ConsensusParts(
        raft=raft,
        instrumented=instrumented,
        clock_sync=clock_sync,
        seal=seal,
        changes=changes,
        barrier=barrier,
        initialization_gate=initialization_gate,
        write_queues=write_queues,
        requirements=member_requirements,
        replication=replication,
        plugin_gate=PluginGate(raft, instrumented, replication, barrier),
        feature_level=FeatureLevelManager(raft, base.network, replication, base.runtime),
    )


def _observe_changes(raft: RaftNode, instrumented: Consensus, seal: SealManager, runtime: Runtime) -> Changes:
    """Observe what every job may depend on: the records, the members, the leader, the seal and the cluster's time."""
    changes = Changes()
    changes.observe(raft.applied_index)
    changes.observe(instrumented.leader_term)  # 0 until the leader has the cluster's time
    changes.observe(lambda: round(runtime.wall_clock() - runtime.monotonic()))
    changes.observe(lambda: round(runtime.monotonic() - asyncio.get_running_loop().time()))  # a suspension stops timers
    raft.on_role_change(changes.announce)
    raft.on_replaced(changes.announce)
    seal.on_change(changes.announce)
    return changes


def _build_raft(base: BaseParts, host: Host) -> RaftNode:
    config = base.config
    initial_members = tuple(
        Member(node_id=member.node_id, cluster_address=member.cluster_address, api_address=member.api_address)
        for member in config.cluster.initial_members
    )
    raft = RaftNode(
        member=Member(
            node_id=config.node_id, cluster_address=config.cluster.advertise, api_address=config.api.advertise
        ),
        initial_members=() if defers_founding(config) else initial_members,
        journal_store=base.stores.journal,
        state=base.stores.home,
        links=base.network,
        runtime=base.runtime,
        on_left_behind=partial(identity.leave_behind, base.data_dir),
        limits=config.raft.limits,
        timing=host.choose_raft_timing(config),
    )
    base.metrics.limits.add(*observe_raft_queues(raft, config.raft.limits))
    base.metrics.limits.add(observe_peer_calls(base.network))
    return raft


def _get_barrier(config: NodeConfig, raft: RaftNode, later: Later) -> Barrier:
    try:
        return later.keys.sealing.barrier
    except Uninitialized:
        if not (raft.status().peers or defers_founding(config)):
            raise not_joined() from None
        if config.initialize is not None:
            raise Uninitialized("the cluster is not initialized yet: `holdfast status` shows why it waits") from None
        raise


def _on_role_change(later: Later, before: ClusterRole, role: ClusterRole) -> None:
    if role.check_serving != before.check_serving:
        later.requests.core.clear_caches()
    if role.own_state != before.own_state:
        later.requests.watches.disturbed()
