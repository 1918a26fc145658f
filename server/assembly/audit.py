"""A node's audit devices, and the check of the disks that they and the stores write to."""

from dataclasses import dataclass

from holdfast.core.audit_search.failures import DeviceFailures
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.host import Host
from holdfast.server.audit.auditing import Auditing
from holdfast.server.audit.settings import device_settings
from holdfast.server.process.disk import DiskWatch


@dataclass(frozen=True, kw_only=True)
class AuditParts:
    """The components that can keep a node from serving although it has a quorum and its keys."""

    auditing: Auditing
    disk: DiskWatch


def build_audit(base: BaseParts, consensus: ConsensusParts, host: Host) -> AuditParts:
    """Set up the audit devices and the disk space checks."""
    config = base.config
    auditing = Auditing(
        node_id=config.node_id,
        consensus=consensus.instrumented,
        barrier=consensus.barrier,
        metrics=base.metrics,
        runtime=base.runtime,
        calls=base.network,
        settings=device_settings(config.audit, config.node_id, base.own_paths, config.data_dir),
        failures=DeviceFailures(base.data_dir),
        other_clusters=lambda: consensus.replication.source.lease_queries.clusters(),
    )
    consensus.raft.test_audit = auditing.fitness.test_members
    disk = host.watch_disk(config, base.stores, auditing, consensus.instrumented)
    disk.set_impaired = auditing.successors.set_impaired
    consensus.clock_sync.set_impaired = auditing.successors.set_impaired
    base.metrics.watch_disk(lambda: disk.available_bytes)
    return AuditParts(auditing=auditing, disk=disk)
