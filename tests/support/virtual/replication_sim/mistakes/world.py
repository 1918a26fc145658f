"""The three clusters, what the operator has in hand, and how each command changes the model."""

import asyncio
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.mistakes.commands import on_primary
from support.virtual.replication_sim.mistakes.console import Command, Console, Effect, Snapshot
from support.virtual.replication_sim.mistakes.inventory import WRITE_PREFIX, Holdings, Inventory
from support.virtual.replication_sim.mistakes.ledger import Ledger
from support.virtual.replication_sim.world import BaseWorld, api_path, describe

from holdfast.cluster.replication.records import Mode
from holdfast.core.request import Response
from holdfast.engines.kv import KvEngine
from holdfast.gateways.common.snapshots import SNAPSHOT_PATH
from holdfast.proto.errors import Fatal, HoldfastError, OutcomeUnknown


class MistakesWorld(BaseWorld):
    """The state of one run.

    snapshots, secondary_tokens: all that were ever created, so most are outdated.
    focus, last_drawn: the cluster and the kind of the last command.
    estranged: the clusters that may have been told to forget another, or have lost their memory of it.
    """

    def __init__(self, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, ("london", "paris", "berlin"))
        self.london, self.paris, self.berlin = self.clusters
        for cluster in self.clusters:
            cluster.engines = (KvEngine,)
        self.console = Console()
        self.inventory = Inventory(self.clusters)
        self.ledger = Ledger()
        self.snapshots: list[Snapshot] = []
        self.secondary_tokens: list[tuple[Cluster, str]] = []
        self.focus = self.london
        self.last_drawn: object = None
        self.estranged: set[Cluster] = set()
        self.acquainted: set[tuple[Cluster, Cluster]] = set()
        """The pairs in which the first cluster has ever listed the second in its replication state."""
        self._cluster_ids: dict[Cluster, str] = {}
        self._discarded: dict[Cluster, frozenset[str]] = {}
        """The unsent writes that a cluster discarded while its data still had them, until its copy ends."""

    def check_writes(self) -> None:
        self.raise_violations()
        self._note_identities()
        self._note_relations()
        holdings = self.inventory.scan_all()
        self._complete_discards(holdings)
        self.ledger.check(holdings.values())

    def _complete_discards(self, holdings: Mapping[Cluster, Holdings]) -> None:
        """A discard before the copy takes effect with the copy. After a promotion instead, the writes must remain."""
        for cluster in [cluster for cluster in self._discarded if not holdings[cluster].awaits_copy]:
            discarded = self._discarded.pop(cluster)
            self.ledger.excuse(Holdings(unsent=discarded), holdings.values())

    def _note_identities(self) -> None:
        """A cluster that has taken another's ID has forgotten its own relations, and is mistaken for that one."""
        for cluster in self.clusters:
            if cluster.node is not None:
                cluster_id = cluster.site.cluster_id
                if self._cluster_ids.setdefault(cluster, cluster_id) != cluster_id:
                    self._cluster_ids[cluster] = cluster_id
                    self.estranged.update(one for one, other in self._cluster_ids.items() if other == cluster_id)

    def _note_relations(self) -> None:
        for cluster in self.clusters:
            for site in cluster.replication_state.known_sites() if cluster.replicates else ():
                self.acquainted.add((cluster, self.network.clusters[next(iter(site.nodes))]))

    async def execute(self, command: Command) -> Response:
        """Send a command, and record what the operator agreed to unless it is rejected. Raises the command's error."""
        cluster = command.cluster
        self.trace.add(f"  {command}")
        self._note_relations()
        before = Holdings() if command.effect is Effect.NONE else self.inventory.scan(cluster)
        if command.upload is not None:
            cluster.shares += [share for share in command.upload.shares if share not in cluster.shares]
        try:
            response = await self.console.send(command)
        except OutcomeUnknown, asyncio.CancelledError:
            self._record_consent(command, before)
            raise
        self._record_consent(command, before)
        return response

    async def attempt(self, command: Command) -> Response | None:
        """Execute a command that may fail."""
        try:
            return await self.execute(command)
        except HoldfastError as error:
            self.note_failure(error)
            return None

    def note_failure(self, error: HoldfastError) -> None:
        self.trace.add(f"    {describe(error)}")
        if isinstance(error, Fatal) or type(error).__name__ in ("Internal", "HoldfastError"):
            raise Violation(f"health: a command failed with {describe(error)}")

    def _record_consent(self, command: Command, before: Holdings) -> None:
        cluster = command.cluster
        if command.effect is Effect.REPLACE_DATA:
            self.ledger.replaced |= before.active
        elif command.effect is Effect.DISCARD_UNSENT:
            remaining = self.inventory.scan_all() | {cluster: replace(before, unsent=frozenset())}
            self.ledger.excuse(Holdings(unsent=before.unsent), remaining.values())
            if before.awaits_copy:
                self._discarded[cluster] = self._discarded.get(cluster, frozenset()) | (before.unsent & before.data)
        elif command.effect is Effect.DELETE_SAFETY_COPY:
            kept = dict(before.safety_copies)
            name = command.path.rpartition("/")[2]
            deleted = Holdings(safety_copies={name: kept.pop(name, Holdings())})
            remaining = self.inventory.scan_all() | {cluster: replace(before, safety_copies=kept)}
            self.ledger.excuse(deleted, remaining.values())

    def destroy_disks(self, cluster: Cluster) -> None:
        self.trace.add(f"  {cluster} loses its disks")
        self.check_writes()
        cluster.crash()
        destroyed = self.inventory.scan(cluster)
        self.inventory.erase(cluster)
        self.ledger.excuse(destroyed, self.inventory.scan_all().values())
        self.estranged.add(cluster)

    async def write(self, cluster: Cluster, secret: str) -> None:
        """Write a new value, and expect it to last if it is acknowledged. Raises the request's error."""
        value = self.unique(WRITE_PREFIX)
        await self.execute(Command(cluster, api_path(secret), {"data": {"value": value}}))
        self.ledger.paths[value] = secret
        if any(one is not None and one.restoring for one in (cluster, cluster.upstream)):
            self.ledger.replaced.add(value)  # the operator asked for that restore, and Ctrl-C does not stop it
        self.counts["acknowledged write"] += 1

    async def invite(self, primary: Cluster, mode: Mode, secondary_id: str) -> str:
        token = (await self.execute(on_primary(primary, mode, "secondary-token", id=secondary_id))).data["token"]
        self.secondary_tokens.append((primary, token))
        return token

    async def save_snapshot(self, cluster: Cluster) -> None:
        label = self.unique(f"{cluster}-snapshot-")
        parts = (await self.execute(Command(cluster, SNAPSHOT_PATH, operation="read", note=label))).data["parts"]
        self.snapshots.append(Snapshot(label, parts, tuple(cluster.shares), known_epochs(cluster)))


def known_epochs(cluster: Cluster) -> frozenset[str]:
    return frozenset(epoch.id for epoch in cluster.replication_state.epochs) if cluster.replicates else frozenset()
