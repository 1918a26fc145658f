"""Integrates replication with the rest of a node: restricts requests, writes and background jobs according to the
cluster's role. A cluster without replication has no overhead.
"""

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

from msgspec.structs import replace

from holdfast.cluster.changes import Changes, IdlePause
from holdfast.cluster.leader_loop import PAUSE_S
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.peer.tls import certificates
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication.records import ReplicationState
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot.copies import copy_id
from holdfast.cluster.snapshot.safety_copies import SafetyCopies
from holdfast.common.file_copies import FileCopies, copy_files
from holdfast.core import tokens
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.mounts.router import SystemMount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.pipeline.contention import RecordQueues
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.restore.records import Declarations
from holdfast.proto.errors import FailedPrecondition, HoldfastError
from holdfast.server.audit.auditing import Auditing
from holdfast.server.config import NodeConfig, list_tls_files
from holdfast.server.members.member_version import query_supported_level, serve_supported_level
from holdfast.server.replication.activation import read_api_authority
from holdfast.server.replication.connections import route_writes
from holdfast.server.replication.filters import PathFilters
from holdfast.server.replication.inheritance import Inheritance
from holdfast.server.replication.metrics import ReplicationCollector
from holdfast.server.replication.operation_token import OperationTokens
from holdfast.server.replication.readiness import CheckRequirements, Readiness
from holdfast.server.replication.recovery_log import RecoveryLog
from holdfast.server.settings.scopes import compute_digests
from holdfast.server.sys.recovery import RecoveryPaths
from holdfast.server.sys.replication import ReplicationPaths
from holdfast.server.telemetry.instrumented_consensus import InstrumentedConsensus
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier
from holdfast.storage.feature_level import NEWEST_LEVEL
from holdfast.storage.transaction import Transaction

SALTS_PER_BATCH = 500

BUSY_S = 0.05

Step = Callable[[], Awaitable[float]]

COMMIT_S = 10.0

MEMBER_S = 5.0
"""How long a cluster member has to report the feature level that it supports, in seconds."""


class NodeReplication(Replication):
    """`Replication` with the parts that need a complete node: the seal, the configuration and metrics.

    The base class needs only Raft and a peer network, so the replication tests and simulations run it alone.

    proposing: the consensus that the node's other components write through.
    can_audit: tests this node's audit devices.
    on_role_change: receives the previous and the new role after each change of the replication state.
    """

    role = ClusterRole()
    """What the cluster's replication role currently means for requests."""

    def __init__(
        self,
        config: NodeConfig,
        raft: RaftNode,
        network: PeerNetwork,
        proposing: InstrumentedConsensus,
        barrier: Callable[[], Barrier],
        metrics: Metrics,
        runtime: Runtime,
        can_audit: Callable[[], Awaitable[bool]],
        *,
        check_requirements: CheckRequirements,
        write_queues: RecordQueues,
        changes: Changes,
        on_role_change: Callable[[ClusterRole, ClusterRole], None],
    ) -> None:
        super().__init__(
            raft,
            network,
            authority=certificates(Path(config.cluster.tls.ca_file).read_bytes()),
            on_change=self._on_state_changed,
            on_failure=metrics.leader_work_failed,
            runtime=runtime,
            folder_queues=write_queues,
            changes=changes,
            region=config.aws.region,
        )
        self._on_role_change = on_role_change
        self._config = config
        self._api_authority = read_api_authority(config, FileCopies(list_tls_files(config)))
        self._members = network
        serve_supported_level(network)
        self._proposing = proposing
        self.readiness = Readiness(self, raft, barrier, runtime, can_audit, check_requirements)
        metrics.add_collector(ReplicationCollector(self, self.readiness, raft, runtime))

    def reload_certificates(self) -> None:
        """Read the CAs that other clusters are told to trust. Raises FailedPrecondition and OSError."""
        files = copy_files(*list_tls_files(self._config))
        self._api_authority = read_api_authority(self._config, files)
        self.set_authority(certificates(files.read(self._config.cluster.tls.ca_file)))

    async def check_members(self) -> int:
        """Return the highest feature level that all members support. Raise FailedPrecondition if one is unreachable."""
        status, level = self._raft.status(), NEWEST_LEVEL.value
        for member in (peer.member.node_id for peer in status.peers if peer.member.node_id != status.node_id):
            try:
                level = min(level, await query_supported_level(self._members, member, timeout_s=MEMBER_S))
            except HoldfastError as error:
                raise FailedPrecondition(
                    f"cannot query the version of {member} ({error.message}): start or remove that node, and retry"
                ) from None
        return level

    def own_namespaces(self, consensus: Consensus, barrier: Callable[[], Barrier], index: MountIndex) -> Step:
        """Return the leader job that creates this cluster's token salt in each namespace.

        Each cluster has its own salt per namespace. When the primary creates a namespace, it creates only the primary's
        salt, so a secondary must add its own. barrier: returns the barrier or raises Sealed.
        """
        complete: Tables | None = None
        salted: set[str] = set()

        def clear() -> None:
            nonlocal complete
            complete = None
            salted.clear()

        index.on_clear(clear)

        async def step() -> float:
            """Create this cluster's token salt in each replicated namespace that lacks one.

            This continues after a promotion, for the namespaces that were replicated just before it.
            """
            nonlocal complete
            state_tracker = self.state_tracker
            serves = state_tracker.current is not None and not state_tracker.closed and state_tracker.whole
            if not serves or not consensus.leads():
                clear()  # a copy may replace the local records
                return IdlePause(PAUSE_S)
            if (tables := await index.tables()) is complete:
                return IdlePause(PAUSE_S)
            unchecked = [scope for scope in tables.scopes if not scope.is_root and scope.uuid not in salted]
            txn = Transaction(consensus, barrier())
            async for scope in paced(unchecked[:SALTS_PER_BATCH]):
                view = txn.view(tokens.tokens_prefix(scope))
                if await view.get("salt") is None:
                    tokens.create_salt(view, self._runtime.random_bytes)
                else:
                    salted.add(scope.uuid)
            if txn.writes:
                current = (await stored_namespaces(txn)).by_path  # no salt may outlive a deleted namespace
                if current == tables.namespaces.by_path:
                    await consensus.propose(txn.batch(), timeout_s=COMMIT_S)
            if unchecked:
                return BUSY_S
            complete = tables
            salted.intersection_update(scope.uuid for scope in tables.scopes)
            return PAUSE_S

        return step

    def path_filters(self, consensus: Consensus, barrier: Callable[[], Barrier], index: MountIndex) -> PathFilters:
        """Create and install the paths filters. barrier: returns the barrier or raises Sealed."""
        filters = PathFilters(self, consensus, barrier, index)
        self.amend_filters = filters.amend
        return filters

    def create_operation_tokens(self, seal: SealManager, auditing: Auditing) -> OperationTokens:
        """Create the issuer of this cluster's operation tokens."""
        log = RecoveryLog(Path(self._config.data_dir), auditing.event, self._runtime)
        return OperationTokens(
            self._proposing,
            seal,
            log,
            lambda: self._raft.state.restored_at,
            lambda: copy_id(self._raft.state, self._raft.lineage),
            self._runtime,
        )

    def mounts(
        self,
        tokens: OperationTokens,
        seal: SealManager,
        safety_copies: SafetyCopies,
        auditing: Auditing,
        plugins: Declarations,
    ) -> Sequence[SystemMount]:
        """Return the `sys/replication` and `sys/recovery` mounts."""
        event, runtime = auditing.event, self._runtime
        recovery = RecoveryPaths(
            tokens,
            replication=self,
            devices=auditing.devices,
            consensus=self._proposing,
            barrier=lambda: seal.barrier,
            event=event,
            runtime=runtime,
        )
        paths = ReplicationPaths(
            self,
            readiness=self.readiness,
            tokens=tokens,
            raft=self._raft,
            consensus=self._proposing,
            seal=seal,
            safety_copies=safety_copies,
            api_authority=lambda: self._api_authority,
            event=event,
            check_members=self.check_members,
            plugins=plugins,
            inheritance=Inheritance(
                digests=compute_digests(self._config),
                devices=auditing.devices,
                consensus=self._proposing,
                barrier=lambda: seal.barrier,
            ),
            runtime=self._runtime,
        )
        return [*paths.mounts(), *recovery.mounts()]

    def is_secondary(self) -> bool:
        """Return whether this cluster is a DR or performance secondary."""
        return self.state_tracker.secondary

    def unless_secondary(self, step: Step, *, shared: bool = True) -> Step:
        """Wrap a job so that a secondary skips it. If `shared` is false, the job uses only cluster-local data and also
        runs on a performance secondary.
        """

        async def if_ours() -> float:
            left = self.state_tracker.secondary if shared else self.state_tracker.closed
            return IdlePause(PAUSE_S) if left or not self.state_tracker.whole else await step()

        return if_ours

    def _on_state_changed(self) -> None:
        """Reconfigure the node after a change of the replication state."""
        state_tracker, proposing = self.state_tracker, self._proposing
        proposing.check = None if state_tracker.current is None else self.check
        proposing.check_read = self.check_read if state_tracker.secondary else None
        check_serving = self.reject if state_tracker.closed else self.check_serving if state_tracker.secondary else None
        before, self.role = (
            self.role,
            ClusterRole(
                check_serving=check_serving,
                check_tokens=None if check_serving is None else self.check_whole,
                check_retry=None if state_tracker.current is None else self.check_retry,
                primary=route_writes(self, proposing),
                gaps=_find_promotion_gaps(state_tracker.current),
                own_state=_without_other_clusters(state_tracker.current),
            ),
        )
        self._on_role_change(before, self.role)


def _find_promotion_gaps(state: ReplicationState | None) -> frozenset[bytes]:
    epochs = () if state is None else state.shared_epochs
    return frozenset(gap for epoch in epochs if epoch.promotion is not None for gap in epoch.promotion.gaps)


def _without_other_clusters(state: ReplicationState | None) -> ReplicationState | None:
    if state is None:
        return None
    return replace(
        state,
        primary=None,
        secondaries=(),
        siblings=(),
        invitations=(),
        announce_to=(),
        awaiting_secondary=False,
        upstream=_without_other_clusters(state.upstream),
    )
