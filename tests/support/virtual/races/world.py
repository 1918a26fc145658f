"""The nodes of one seed. Their records, their wall clock and the external system can be reset to an earlier state."""

import asyncio
import copy
import enum
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from support.virtual.races.facts import decode
from support.virtual.races.interleaving import Interleaver
from support.virtual.races.steps import Area, Step, write
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Trace, Violation
from support.virtual.replication_sim.world import BaseWorld
from support.virtual.simulated_worker import SimulatedWorker

from holdfast.cluster.raft.consensus import Applied, Outcome
from holdfast.core.plugin.conformance.trial import START
from holdfast.core.request import Response
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import Conflict, Fatal, HoldfastError, Inconsistent
from holdfast.storage.batch import Batch, Put
from holdfast.storage.inconsistency import Inconsistency
from holdfast.storage.keys import KeyClass, segment_at

NAMESPACE = "team"

_SHARED = KeyClass.SHARED.value
_TIMEOUT_S = 20.0
_JOB_STEPS_MAX = 40
_INTERNAL_FAILURE = re.compile(r" logs .*(?:[Ii]nconsisten|unexpected|Traceback|(?:error|problem)=\w+Error\b)")


class Place(enum.StrEnum):
    """Where the interrupted handler runs."""

    LEADER = "leader"
    FOLLOWER = "follower"
    WORKER = "worker"
    SECONDARY = "secondary"
    BACKGROUND = "background"


@dataclass(frozen=True)
class State:
    records: Mapping[Cluster, Mapping[bytes, bytes]]
    """The encrypted records of which each cluster is the authority."""
    external: Mapping[str, Any]
    now_s: float

    def changes_since(self, earlier: State) -> set[bytes]:
        return {
            key for owner in self.records for key, _ in self.records[owner].items() ^ earlier.records[owner].items()
        }


class World(BaseWorld):
    """Only the nodes that a place needs. Background jobs run, and the wall clock moves, only on request."""

    def __init__(self, area: Area, place: Place, seed: int, folder: Path, trace: Trace) -> None:
        super().__init__(seed, folder, trace, "ab" if place in (Place.FOLLOWER, Place.SECONDARY) else "a")
        self.area = area
        self.place = place
        self.interleaver = Interleaver()
        self.now_s = START.timestamp()
        self.primary = self.clusters[0]
        """The leader that orders replicated writes."""
        self.leader = self.clusters[-1]
        """The leader of the cluster that contains `target`."""
        self.target: Cluster | SimulatedWorker = self.leader
        self.jobs: dict[str, Callable[[], Awaitable[float]]] = {}
        self.commits = 0
        """The number of batches that `leader` has committed."""
        self.after_next_commit: Callable[[], Awaitable[object]] | None = None
        self.inconsistencies: list[Inconsistency] = []
        """What any process has reported."""
        self._options: dict[str, Any] = {"timeout_s": _TIMEOUT_S, "remote_address": "10.0.0.1:50000"}
        self._tokens: dict[Cluster, str] = {}
        self._records: dict[Cluster, dict[bytes, bytes]] = {}
        self._term = 1
        self._checked_lines = 0

    async def start(self) -> None:
        self.network.latency_s = 0.001
        for cluster in self.clusters:
            cluster.engines = (KvEngine, *self.area.engines)
        if self.place is Place.FOLLOWER:
            await self._start_leader_and_follower()
        else:
            self._tokens = {cluster: await cluster.initialize() for cluster in self.clusters}
        for cluster in self.clusters:
            for name, loop in cluster.running_node().loops.items():
                if name != "clock":
                    await loop.stop()
        if self.place is Place.SECONDARY:
            await self._enable_replication()
        if self.place is Place.WORKER:
            self.target = await SimulatedWorker.start(self.leader, self.rng)
            self.leader.before_crash = self.target.kill
        for owner in self._tokens:
            self._records[owner] = {}
            self._note_changes(owner, 0, [key for key, _ in owner.state.stored_after(b"")])
            owner.running_node().consensus.raft.subscribe(partial(self._note_changes, owner))
        self._take_over_jobs()
        consensus = self.leader.running_node().consensus.instrumented
        consensus.propose = partial(self._propose, consensus.propose)

    async def _start_leader_and_follower(self) -> None:
        for node in self.clusters:
            node.members = ("a", "b")
            await node.start()
        assert await self.wait_until(lambda: any(node.node.consensus.raft.status().ready for node in self.clusters), 30)
        created = await self.primary.request("update", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
        await asyncio.sleep(0.2)
        for node in self.clusters:
            node.shares = created.data["keys"]
            await node.unseal()
        await asyncio.sleep(1)
        self.target, self.leader = sorted(self.clusters, key=lambda node: node.node.consensus.raft.leads())
        self.primary = self.leader
        self._tokens = {self.leader: created.data["root_token"]}

    async def _enable_replication(self) -> None:
        path = "sys/replication/performance"
        await self._configure(write(f"{path}/primary/enable"), self.primary)
        activation = await self._configure(write(f"{path}/primary/secondary-token", id="b"), self.primary)
        await self._configure(write(f"{path}/secondary/enable", token=activation.data["token"]), self.leader)
        writes = self.leader.running_node().consensus.replication.shared_writes
        assert await self.wait_until(lambda: not self.leader.copying and writes.reachable, 30)

    def _take_over_jobs(self) -> None:
        node = self.leader.running_node()
        self.jobs = {job.name: job.step for job in node.leader.upkeep.list_jobs()}
        node.leader.upkeep.leases._grace_s = 0
        node.consensus.instrumented.leader_term = lambda: self._term

    async def enable_vault_mode(self) -> None:
        await self._configure(write("sys/config/vault-mode", enabled=True), self.primary)
        self._options["vault_api"] = True

    async def enter_namespace(self) -> None:
        await self._configure(write(f"sys/namespaces/{NAMESPACE}"), self.primary)
        await self.replicate()
        await self.run_job("namespaces")
        self._options["namespace"] = NAMESPACE

    async def _configure(self, step: Step, cluster: Cluster) -> Response:
        if isinstance(outcome := await self.send(step, cluster), HoldfastError):
            raise outcome
        return outcome

    # Work

    async def send(self, step: Step, target: Cluster | SimulatedWorker) -> Response | HoldfastError:
        """Return a request's response or rejection. Raises Violation for an internal error."""
        token = self._tokens[self.primary if target is self.primary else self.leader]
        options = {"token": token, **self._options, **step.options}
        try:
            return await target.request(step.operation, step.path, copy.deepcopy(dict(step.data)), **options)
        except HoldfastError as error:
            if error.http_status != 500 and not isinstance(error, Inconsistent):
                return error
            kind = "exit" if isinstance(error, Fatal) else "internal error"
            raise Violation(f"{kind}: {step} raises {type(error).__name__}: {error}") from error

    async def run_job(self, name: str) -> None:
        """Run a background job until it is idle. It starts as in a new term, so it has no schedule yet."""
        self._term += 1
        leases = self.leader.running_node().leader.upkeep.leases
        for _ in range(_JOB_STEPS_MAX):
            commits = self.commits
            leases._search_at_s = 0
            try:
                pause_s = await self.leader.run(self.jobs[name]())
            except Conflict:
                continue
            await asyncio.sleep(0.05)  # for the tasks that the step has started
            await self.interleaver.resumed.wait()
            await leases.wait_for_revocations()
            if pause_s >= 1 and commits == self.commits:
                return
        raise Violation(f"progress: the job {name!r} does not become idle")

    async def replicate(self) -> None:
        """Wait until `target` has applied every write."""
        if self.place is Place.SECONDARY:
            await self.leader.run(
                self.leader.running_node().consensus.replication.role.primary.catch_up(timeout_s=_TIMEOUT_S)
            )
        elif self.place is Place.FOLLOWER:
            await self.target.run(self.target.running_node().consensus.raft.read_barrier(timeout_s=_TIMEOUT_S))
        elif self.place is Place.WORKER:
            await asyncio.sleep(0.002)

    def raise_violations(self) -> None:
        super().raise_violations()
        for found in self.inconsistencies:
            raise Violation(f"internal error: {found.path} is reported as inconsistent: {found.problem}")
        for line in filter(_INTERNAL_FAILURE.search, self.trace.lines[self._checked_lines :]):
            raise Violation(f"internal error: {line.split(maxsplit=1)[1]}")
        self._checked_lines = len(self.trace.lines)

    # State

    async def _propose(self, propose: Callable[..., Awaitable[Outcome]], batch: Batch, **options: Any) -> Outcome:
        outcome = await propose(batch, **options)
        if isinstance(outcome, Applied):
            self.commits += 1
            if pause := self.after_next_commit:
                self.after_next_commit = None
                await pause()
        return outcome

    def _note_changes(self, owner: Cluster, _revision: int, changed: Sequence[bytes]) -> None:
        classes = (KeyClass.LOCAL.value, _SHARED) if owner is self.primary else KeyClass.LOCAL.value
        owned = [key for key in changed if key.startswith(classes)]
        for key in owned if owner.node else ():
            if (record := owner.state.get(key)) is None:
                self._records[owner].pop(key, None)
            else:
                self._records[owner][key] = record.value

    def save(self) -> State:
        records = {owner: dict(records) for owner, records in self._records.items()}
        return State(records, copy.deepcopy(vars(self.area.external)), self.now_s)

    async def restore(self, state: State) -> None:
        """Commit the records of an earlier state, and empty the caches so that every read reaches storage."""
        for owner, wanted in state.records.items():
            current = self._records[owner]
            puts = tuple(Put(key, value) for key, value in sorted(wanted.items() - current.items()))
            deletes = tuple(sorted(current.keys() - wanted.keys()))
            if puts or deletes:
                await owner.run(owner.running_node().consensus.raft.propose(Batch(puts, deletes), timeout_s=_TIMEOUT_S))
        vars(self.area.external).update(copy.deepcopy(state.external))
        self.now_s = state.now_s
        for cluster in self.clusters:
            cluster.running_node().requests.core.clear_caches()
        await self.replicate()

    def decrypt_changes(self, earlier: State) -> dict[tuple[str, ...], Any]:
        """Return the records whose plaintext differs from an earlier state, by path. A deleted one is None."""
        changes = {}
        for owner, records in self._records.items():
            barrier = owner.running_node().consensus.barrier()
            for key in {key for key, _ in records.items() ^ earlier.records[owner].items()}:
                old, new = (
                    barrier.decrypt(key, one[key]) if key in one else None for one in (earlier.records[owner], records)
                )
                if old != new:
                    changes[owner.name, *self._decrypt_path(owner, key)] = new and decode(new)
        return changes

    @staticmethod
    def _decrypt_path(owner: Cluster, key: bytes) -> list[str]:
        names = [KeyClass(key[:1]).name.lower()]
        offset = 1
        while offset < len(key):
            segment = segment_at(key, offset)
            names.append(owner.running_node().consensus.barrier().open_segment(key[:offset], segment))
            offset += len(segment)
        return names
