"""The background jobs of a node. Each runs in a `LeaderLoop` on every node, and asks whether it has work there."""

import asyncio
from functools import partial

from holdfast.cluster.leader_loop import Job
from holdfast.server.assembly.audit import AuditParts
from holdfast.server.assembly.base import BaseParts
from holdfast.server.assembly.consensus import ConsensusParts
from holdfast.server.assembly.health import HealthParts
from holdfast.server.assembly.keys import KeyParts
from holdfast.server.assembly.leader import LeaderParts
from holdfast.server.assembly.members import MemberParts
from holdfast.server.assembly.requests import RequestParts
from holdfast.server.configuration import binary_plugins
from holdfast.server.members.addresses import AddressUpdater
from holdfast.server.members.nearer_leader import NearerLeader


def list_jobs(
    base: BaseParts,
    consensus: ConsensusParts,
    audit: AuditParts,
    keys: KeyParts,
    leader: LeaderParts,
    members: MemberParts,
    requests: RequestParts,
    health: HealthParts,
) -> list[Job]:
    """Return the jobs in the order in which they start and stop."""
    config = base.config
    clock_sync = consensus.clock_sync
    unless_secondary = consensus.replication.unless_secondary
    jobs = [
        Job("standstill", leader.suspension.step),
        Job("clock", clock_sync.step, rest=clock_sync.rest),
        Job("purge hold", clock_sync.save_hold),
        Job("disk", audit.disk.step),
        Job("metrics interval", leader.metrics_renderer.summaries.step),
        Job("certificates", base.certificates.step),
        Job("certificate files", base.certificates.reload_if_changed),
        Job("versions", unless_secondary(leader.versions.step)),
        Job("lost audit logs", unless_secondary(audit.auditing.lost_logs.step, shared=False)),
        *leader.snapshots.list_jobs(),
        Job("feature level floor", consensus.feature_level.raise_to_floor),
        Job("feature level", consensus.replication.idle_unless_replicating(consensus.feature_level.step)),
        Job("addresses", AddressUpdater(config, consensus.raft, base.network).step),
        Job("nearer leader", NearerLeader(consensus.instrumented, base.network, base.runtime).step),
        Job("new clients", unless_secondary(leader.clients.collector.turn, shared=False)),
        Job("client retention", unless_secondary(leader.clients.recorder.turn, shared=False)),
        Job("inconsistencies", leader.inconsistencies.step),
        Job("plugin processes", base.plugin_host.step),
        Job("plugin files", binary_plugins.Manifest(base.data_dir, consensus.raft, consensus.barrier).step),
        *leader.upkeep.list_jobs(),
        Job("notifications", requests.notifier.step, rest=requests.notifier.rest),
    ]
    if (certificate := base.stores.peer_certificate) is not None:
        jobs.append(Job("peer certificate", partial(certificate.step, partial(_use_renewed_certificate, base))))
    if config.cluster.retry_join:
        jobs.append(Job("join", keys.automatic_join.step))
    if config.initialize is not None:
        jobs.append(Job("join list", leader.lone_founder.step))
    return [
        *jobs,
        Job("initialization", leader.initialization.step, rest=asyncio.sleep),
        Job("settings", members.settings.step),
        *health.node.list_jobs(),
    ]


def _use_renewed_certificate(base: BaseParts) -> None:
    base.network.reload_certificates()  # even if another file fails the checks of a full reload
    base.certificates.reload()
