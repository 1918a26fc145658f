"""Assembles the parts of a node that save, schedule, load and restore snapshots."""

from collections.abc import Callable, Sequence
from pathlib import Path

import holdfast
from holdfast.cluster.leader_loop import Job
from holdfast.cluster.peer.network import PeerNetwork
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.snapshot.copies import copy_id
from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.restore import Restorer
from holdfast.cluster.snapshot.safety_copies import SafetyCopies
from holdfast.cluster.snapshot.save import SnapshotMaker
from holdfast.cluster.snapshot.spool import Spool
from holdfast.core.mounts.router import SystemMount
from holdfast.core.recovery.restore.records import Declarations
from holdfast.server.config import (
    NodeConfig,
)
from holdfast.server.initialization.progress import InitializationGate
from holdfast.server.process.disk import DiskWatch
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.service.backup_target import BackupTargetMonitor
from holdfast.server.service.checks import FailedCheck
from holdfast.server.snapshots.comparison import SnapshotComparer
from holdfast.server.snapshots.loaded import LoadedSnapshots
from holdfast.server.snapshots.schedule import SnapshotSchedule, target_of
from holdfast.server.sys.safety_copies import safety_copy_mounts
from holdfast.server.sys.snapshots import SnapshotPaths
from holdfast.server.telemetry.metrics import Metrics
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction


class NodeSnapshots:
    """The parts. local_runtime: has the machine's wall clock instead of the cluster's."""

    def __init__(
        self,
        config: NodeConfig,
        *,
        raft: RaftNode,
        consensus: Consensus,
        network: PeerNetwork,
        seal: SealManager,
        barrier: Callable[[], Barrier],
        replication: NodeReplication,
        declarations: Declarations,
        disk: DiskWatch,
        metrics: Metrics,
        gate: InitializationGate,
        requests_waiting: Callable[[], bool],
        runtime: Runtime,
        local_runtime: Runtime,
    ) -> None:
        data_dir = Path(config.data_dir)
        self.maker = SnapshotMaker(
            raft,
            node_id=config.node_id,
            version=holdfast.__version__,
            runtime=runtime,
            requests_waiting=requests_waiting,
        )
        self.distribution = Distribution(
            raft,
            network,
            Spool(data_dir / "restore"),
            node_id=config.node_id,
            runtime=local_runtime,
        )
        self.safety_copies = SafetyCopies(
            raft,
            network,
            self.maker,
            self.distribution,
            data_dir=data_dir,
            node_id=config.node_id,
            barrier=barrier,
            check_disk_space=disk.check_here,
        )
        comparer = SnapshotComparer(
            declarations,
            lambda: Transaction(raft, barrier()),
            runtime,
        )
        self.restorer = Restorer(
            raft,
            consensus,
            seal,
            self.distribution,
            node_id=config.node_id,
            check_writes=replication.fence.check_writes,
            check_whole=replication.check_whole,
            safety_copies=self.safety_copies,
            compare=comparer.compare,
        )
        self.schedule: SnapshotSchedule | None = None
        self.target_monitor: BackupTargetMonitor | None = None
        self.target = None
        if config.snapshots is not None:
            self.target = target = target_of(config.snapshots)
            self.target_monitor = BackupTargetMonitor(target, lambda: not (seal.sealed or replication.in_drill()))
            self.schedule = SnapshotSchedule(
                config.snapshots,
                target,
                folder=data_dir / "backup",
                maker=self.maker,
                consensus=consensus,
                seal=seal,
                metrics=metrics,
                check_disk_space=disk.check_here,
                in_drill=replication.in_drill,
                is_initializing=gate.is_pending,
                is_copying=lambda: not replication.state_tracker.whole,
                copy_id=lambda: copy_id(raft.state, raft.lineage),
                runtime=runtime,
            )
        self.loaded = LoadedSnapshots(seal, self.distribution, self.schedule, runtime)

    def list_jobs(self) -> list[Job]:
        """Return the background jobs."""
        jobs = [Job("loaded snapshots", self.loaded.step), Job("safety copies", self.safety_copies.step)]
        if self.schedule is not None:
            jobs.append(Job("snapshots", self.schedule.step))
        if self.target_monitor is not None:
            jobs.append(Job("backup target", self.target_monitor.step))
        return jobs

    def mounts(self) -> list[SystemMount]:
        """Return the `sys/` mounts."""
        return [*SnapshotPaths(self.restorer, self.schedule).mounts(), *safety_copy_mounts(self.safety_copies)]

    def failures(self) -> Sequence[FailedCheck]:
        """Return the failed checks of the backup target."""
        return [] if self.target_monitor is None else self.target_monitor.failures()

    def start(self) -> None:
        """Start the distribution and the schedule."""
        self.distribution.start()
        if self.schedule is not None:
            self.schedule.start()

    def stop(self) -> None:
        """Stop the parts that use keys. The node stops `distribution` later."""
        self.loaded.stop()
        if self.schedule is not None:
            self.schedule.stop()
