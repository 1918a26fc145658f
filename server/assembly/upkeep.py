"""The leader's background maintenance jobs. A performance secondary runs them for its local records."""

from collections.abc import Callable, Sequence
from functools import partial

from holdfast.cluster.leader_loop import Job
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.removed_mounts import RemovedMounts
from holdfast.cluster.runtime import Runtime
from holdfast.core.assembly import Settings
from holdfast.core.attention.fallbacks import (
    ReadFallbacks,
)
from holdfast.core.attention.index_builder import IndexBuilder
from holdfast.core.background.deferred_writes import DeferredWrites
from holdfast.core.background.housekeeping import Housekeeper
from holdfast.core.background.mount_index import MountIndex
from holdfast.core.background.periodic import PeriodicWork, RunSubrequest
from holdfast.core.background.usage import UsageSurvey
from holdfast.core.binary.backends import Backends
from holdfast.core.binary.engine import BinaryEngine
from holdfast.core.leases.expiration_manager import ExpirationManager
from holdfast.core.leases.other_clusters import may_have_leases
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.core.removal.deletions import DeletionJob
from holdfast.core.removal.job import RemovalJob
from holdfast.server import plugins
from holdfast.server.replication.node_replication import NodeReplication
from holdfast.server.telemetry.cluster_gauges import UsageCollector
from holdfast.server.telemetry.metrics import Metrics
from holdfast.server.telemetry.vault_sources import UsageDetails
from holdfast.storage.barrier import Barrier


class Upkeep:
    """Assembles the maintenance jobs. barrier: returns the unsealed barrier, or raises Sealed. event: records an
    audit event."""

    def __init__(
        self,
        loaded: Sequence[Plugin],
        *,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        replication: NodeReplication,
        check_awake: Callable[[], None],
        revocations_per_s: float,
        usage_interval_s: float,
        metrics: Metrics,
        event: Callable[..., None],
        plugin_host: PluginHost,
        settings: Settings,
        cluster_id: Callable[[], str],
        run_subrequest: RunSubrequest,
        read_fallbacks: ReadFallbacks,
        runtime: Runtime,
    ) -> None:
        self._replication = replication
        self._check_awake = check_awake
        index = self._index = MountIndex(consensus, barrier, runtime.on_inconsistent)
        backends = Backends(
            host=plugin_host,
            consensus=consensus,
            barrier=barrier,
            index=index,
            runtime=runtime,
            is_secondary=replication.is_secondary,
            check_side_effects=self.check_side_effects,
            cluster_id=cluster_id,
            longest_ttl_s=settings.longest_ttl_s,
            default_ttl_s=settings.default_ttl_s,
        )
        self.binary = BinaryEngine(backends)
        """Serves the mounts of binary plug-ins."""
        engines = self.engines = {**plugins.served(loaded, "secret"), self.binary.type: self.binary}
        methods = self.methods = {**plugins.served(loaded, "auth"), self.binary.type: self.binary}
        self._periodic = PeriodicWork(
            consensus,
            engines=engines,
            methods=methods,
            barrier=barrier,
            runtime=runtime,
            secondary=replication.is_secondary,
            check_side_effects=self.check_side_effects,
            event=event,
            run_subrequest=run_subrequest,
            index=index,
        )
        self._housekeeper = Housekeeper(
            consensus,
            barrier=barrier,
            runtime=runtime,
            secondary=replication.is_secondary,
            removed_mounts=RemovedMounts(replication),
            index=index,
        )
        self._lease_queries = partial(
            replication.source.lease_queries.answer, partial(may_have_leases, consensus, barrier)
        )

        def can_write_shared() -> bool:
            return not replication.is_secondary() or replication.shared_writes.reachable

        self._deferred = DeferredWrites(
            consensus,
            barrier=barrier,
            can_write=can_write_shared,
            report=runtime.on_inconsistent,
            index=index,
        )
        self._removals = RemovalJob(
            consensus,
            barrier=barrier,
            engines=engines,
            methods=methods,
            runtime=runtime,
            cluster_id=cluster_id,
            is_secondary=replication.is_secondary,
            can_write_shared=can_write_shared,
            index=index,
        )
        self._deleted_entities = DeletionJob(
            consensus,
            barrier=barrier,
            runtime=runtime,
            is_secondary=replication.is_secondary,
            can_write_shared=can_write_shared,
            index=index,
        )
        self._index_builder = IndexBuilder(
            consensus,
            engines=engines,
            barrier=barrier,
            mounts=index,
            secondary=replication.is_secondary,
            report=runtime.on_inconsistent,
        )
        self._namespaces = replication.own_namespaces(consensus, barrier, index)
        self._filters = replication.path_filters(consensus, barrier, index)
        usage = self._usage = UsageSurvey(
            consensus,
            engines=engines,
            methods=methods,
            barrier=barrier,
            index=index,
            runtime=runtime,
            interval_s=usage_interval_s,
            read_fallbacks=read_fallbacks,
            default_ttl_s=settings.default_ttl_s,
            longest_ttl_s=settings.longest_ttl_s,
        )
        for collector in (UsageCollector, UsageDetails):
            metrics.add_collector(collector(lambda: None if replication.state_tracker.closed else usage.latest))
        self.leases = ExpirationManager(
            consensus,
            barrier=barrier,
            engines=engines,
            methods=methods,
            runtime=runtime,
            observer=metrics,
            rate_per_s=revocations_per_s,
            check_side_effects=self.check_side_effects,
        )
        metrics.limits.add(*self._periodic.limits, self.leases.limit)

    def check_side_effects(self) -> None:
        """Raise Unavailable while another cluster may own the external systems.

        That is so for a fenced primary, and for a node that has just woken: a peer may have been recovered meanwhile.
        """
        self._check_awake()
        self._replication.fence.check_side_effects()

    async def stop(self) -> None:
        """Cancel the work that outlives a step of its loop. Stop the loops first."""
        await self._periodic.stop()
        await self.leases.stop()

    def on_sealed(self, _reason: str) -> None:
        """Drop the decrypted mount and namespace tables."""
        self._index.clear()

    def list_jobs(self) -> Sequence[Job]:
        """Return the jobs."""
        own = partial(self._replication.unless_secondary, shared=False)
        replicating = self._replication.idle_unless_replicating

        return (
            Job("housekeeping", own(self._housekeeper.turn)),
            Job("periodic work", own(self._periodic.turn)),
            Job("plugin mounts", own(self.binary.turn)),
            Job("deferred writes", own(self._deferred.turn)),
            Job("lease queries", replicating(own(self._lease_queries))),
            Job("person removals", own(self._removals.turn)),
            Job("deleted entities", own(self._deleted_entities.turn)),
            Job("usage", own(self._usage.turn)),
            Job("attention indexes", own(self._index_builder.turn)),
            Job("namespaces", self._namespaces),
            Job("path filters", replicating(self._filters.step)),
            Job("promotion readiness", replicating(self._replication.readiness.step)),
            Job("leases", own(self.leases.turn), rest=self.leases.rest),
        )
