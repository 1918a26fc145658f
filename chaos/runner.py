"""Executes one run, from setup to verdict. DESIGN.md lists the phases."""

import contextlib
import dataclasses
import shutil
import signal
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holdfast.chaos import outcome as outcomes
from holdfast.chaos.checkers.contract import Checker, Evidence, Measure, NodeEvidence
from holdfast.chaos.checkers.final_state import serving_after_healing_s
from holdfast.chaos.checkers.measures import ALWAYS
from holdfast.chaos.clock import Clock
from holdfast.chaos.cluster import ChaosCluster, ClusterError, deep_merge, wait_serving
from holdfast.chaos.fault_scheduler import FaultScheduler, plan
from holdfast.chaos.history import NEMESIS, RUNNER, History
from holdfast.chaos.hosts.contract import Capability, Host
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.incident_timeline import compare_timelines
from holdfast.chaos.live_view import Live
from holdfast.chaos.monitor import Monitor
from holdfast.chaos.outcome import Judgement, Outcome, Result
from holdfast.chaos.scenario import Scenario
from holdfast.chaos.signal_recorder import SignalRecorder
from holdfast.chaos.world import CAPTURES, World
from holdfast.client import errors

SETUP_S = 60.0
"""The seconds that a new cluster has to start serving requests."""

AFTER_RECOVERY_S = 1.0
"""The seconds for which the workloads continue after the cluster recovers."""

SERVED_S = 20.0
"""The maximum additional seconds to wait for a successful write: a rate limit may still reject requests."""

WORKLOAD_END_S = 90.0
AGREEMENT_S = 20.0
"""The seconds that the replicas have to reach the same index at the end."""

NODES_FOLDER = "nodes"

_WITHOUT_VAULT_MODE = {"vault_mode": False}
"""The workloads' policies and their models of tokens and KV versions assume the rules of this mode."""

THROWAWAY = {"chaos": {"throwaway": True}}
"""The node configuration that lets the user who runs a node inspect its process."""


@dataclass(frozen=True)
class Settings:
    """Options for a run. None selects the scenario's default.

    minutes: the duration in real minutes.
    keep: retain the nodes' data and keys.
    former: the interpreter of an older installation, for upgrades.
    """

    seed: int
    folder: Path
    nodes: int | None = None
    minutes: float | None = None
    time_scale: float | None = None
    keep: bool = False
    former: Path | None = None


@dataclass
class Run:
    """One execution of a scenario. problems: error messages; any entry fails the run."""

    scenario: Scenario
    settings: Settings
    host: Host
    clock: Clock = field(default_factory=Clock)
    problems: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.time_scale = self.settings.time_scale or self.scenario.time_scale
        self.count = self.settings.nodes or self.scenario.nodes
        self._interrupted = threading.Event()

    def interrupt(self) -> None:
        """Stop early: all faults are healed, and the run fails."""
        self._interrupted.set()

    def go(self) -> Outcome:
        """Execute all phases. Failures are reported in the outcome."""
        folder = self.settings.folder
        with History(folder / outcomes.HISTORY, self.clock) as history:
            replicas: dict[str, dict[str, Any]] = {}
            cluster: ChaosCluster | None = None
            world: World | None = None
            try:
                history.note(RUNNER, "phase", value="setup")
                cluster = self._make(history)
                world = self._world(cluster, history)
                with self._watched(cluster, world) as (monitor, live):
                    self._phases(cluster, world, live)
                    replicas = self._agreement(cluster)
                    monitor.record_exits()
            except (KeyboardInterrupt, Exception) as problem:  # noqa: BLE001  the verdict says what it was
                self.problems.append(f"the run was aborted: {str(problem) or type(problem).__name__}")
            finally:
                history.note(RUNNER, "phase", value="end")
                if cluster is not None:
                    cluster.close()
                else:
                    self.host.close()
            outcome = self._judge(cluster, world, history, replicas)
        outcomes.write(outcome, folder)
        self._tidy()
        return outcome

    def _make(self, history: History) -> ChaosCluster:
        folder = self.settings.folder / NODES_FOLDER
        folder.mkdir(mode=0o700)
        config = deep_merge(_WITHOUT_VAULT_MODE, self.scenario.node_config)
        if Capability.NETNS not in self.host.capabilities:  # the host inspects nodes to attribute connections
            config = deep_merge(config, THROWAWAY)
        cluster = ChaosCluster(folder, self.host, self.count, config)
        cluster.noted = lambda node, what, details: history.note(NEMESIS, what, node=node, details=details)
        return cluster

    def _world(self, cluster: ChaosCluster, history: History) -> World:
        return World(
            cluster=cluster,
            links=Links(self.host.apply),
            capabilities=self.host.capabilities,
            history=history,
            clock=self.clock,
            seed=self.settings.seed,
            folder=self.settings.folder,
            time_scale=self.time_scale,
            former=self.settings.former,
            facts={CAPTURES: [str(self.host.capture)]},
            stopping=self._interrupted,
        )

    @contextlib.contextmanager
    def _watched(self, cluster: ChaosCluster, world: World) -> Iterator[tuple[Monitor, Live]]:
        monitor = Monitor(cluster, world)
        live = Live(self.scenario.name, world, monitor)
        live.start()
        try:
            yield monitor, live
        finally:
            live.stop()
            monitor.stop()

    def _phases(self, cluster: ChaosCluster, world: World, live: Live) -> None:
        self._bring_up(cluster, world, live.monitor)
        stop = threading.Event()
        threads = [
            threading.Thread(target=self._work, args=(index, world, stop), name=workload.name, daemon=True)
            for index, workload in enumerate(self.scenario.workload)
        ]
        threads.append(threading.Thread(target=SignalRecorder(world).run, args=(stop,), name="signals", daemon=True))
        scheduler = FaultScheduler(world, self.problems)
        live.faults = lambda: scheduler.active
        total_s = self.settings.minutes * 60 * self.time_scale if self.settings.minutes else self.scenario.duration_s
        try:
            world.history.note(RUNNER, "phase", value="faults")
            for thread in threads:
                thread.start()
            scheduler.perform(plan(self.scenario.timeline, self.scenario.duration_s, total_s), total_s)
        finally:
            world.history.note(RUNNER, "phase", value="healing")
            scheduler.heal_all()
            world.links.heal()
            recovered = self._recover(cluster, world)
            stop.set()
            for thread in threads:
                thread.join(WORKLOAD_END_S)
                if thread.is_alive():
                    self.problems.append(f"the workload {thread.name} did not end within {WORKLOAD_END_S:.0f} s")
        if self._interrupted.is_set():
            self.problems.append("the run was interrupted")
        elif recovered:
            world.history.note(RUNNER, "phase", value="final")
            for workload in self.scenario.workload:
                workload.finish(world)

    def _bring_up(self, cluster: ChaosCluster, world: World, monitor: Monitor) -> None:
        for step in self.scenario.setup:
            step(world)
        for node_id in cluster.nodes:
            cluster.launch(node_id)
        cluster.wait_listening(list(cluster.nodes))
        cluster.initialize(self.scenario.shares, self.scenario.threshold)
        monitor.start()
        if self.scenario.unseal:
            for node_id in cluster.nodes:
                cluster.unseal(node_id)
            wait_serving(cluster, SETUP_S)
        for workload in self.scenario.workload:
            workload.prepare(world)

    def _work(self, index: int, world: World, stop: threading.Event) -> None:
        workload = self.scenario.workload[index]
        try:
            workload.run(world, stop)
        except Exception as problem:  # noqa: BLE001  a workload that broke is reported with the others
            self.problems.append(f"the workload {workload.name} crashed: {type(problem).__name__}: {problem}")

    def _recover(self, cluster: ChaosCluster, world: World) -> bool:
        """Resume, restart and unseal the nodes. Return whether the cluster serves within the recovery time."""
        begin_s = world.history.elapsed_s()
        try:
            for node_id in list(cluster.nodes):
                cluster.nodes[node_id].signal(signal.SIGCONT)
                if not cluster.nodes[node_id].running:
                    cluster.start(node_id)
            if self.scenario.reseal:
                for node_id in list(cluster.nodes):
                    cluster.unseal(node_id)
            leader = wait_serving(cluster, max(1.0, self.scenario.recovery_s - (world.history.elapsed_s() - begin_s)))
        except (ClusterError, errors.HoldfastError) as problem:
            self.problems.append(f"the cluster did not recover within {self.scenario.recovery_s:.0f} s: {problem}")
            return False
        world.history.note(RUNNER, "serving", node=leader, value=round(world.history.elapsed_s() - begin_s, 3))
        self.clock.sleep(AFTER_RECOVERY_S)
        world.until(lambda: serving_after_healing_s(world.history.entries) is not None, SERVED_S, every_s=0.2)
        return True

    def _agreement(self, cluster: ChaosCluster) -> dict[str, dict[str, Any]]:
        """Return each replica's state once all have applied the same index, or after AGREEMENT_S."""
        end_ns = self.clock.now_ns() + int(AGREEMENT_S * 1e9)
        while True:
            states = cluster.query_all(lambda client: dataclasses.asdict(client.raft.replica_state()))
            same = len({state["applied_index"] for state in states.values()}) == 1
            if (same and len(states) == len(cluster.nodes)) or self.clock.now_ns() > end_ns:
                return states
            self.clock.sleep(0.1)

    def _judge(
        self, cluster: ChaosCluster | None, world: World | None, history: History, replicas: dict[str, dict[str, Any]]
    ) -> Outcome:
        nodes = {
            node.node_id: NodeEvidence(
                node.node_id,
                node.directory,
                node.data_dir,
                node.log_file,
                replicas.get(node.node_id, {}),
                tuple(cluster.exit_codes.get(node.node_id, ())) if cluster is not None else (),
            )
            for node in (cluster.nodes.values() if cluster is not None else ())
        }
        for node in nodes.values():
            if unforeseen := set(node.exit_codes) - self.scenario.expected_exit_codes:
                codes = ", ".join(map(str, sorted(unforeseen)))
                self.problems.append(f"{node.node_id} exited unexpectedly (exit code {codes}); see its log")
        evidence = Evidence(self.settings.folder, nodes, world.facts if world is not None else {})
        checkers = self.scenario.list_checkers(self.host.capabilities)
        judgements = [self._checked(checker, history, evidence) for checker in checkers]
        measures = {m.name: self._measured(m, history, evidence) for m in [*ALWAYS, *self.scenario.measures]}
        incident = self.scenario.incident
        return Outcome(
            scenario=self.scenario.name,
            summary=self.scenario.summary,
            result=outcomes.decide(self.problems, judgements, self.scenario.caught_by),
            seed=self.settings.seed,
            nodes=self.count,
            minutes=self.settings.minutes,
            time_scale=self.time_scale,
            host=self.host.name,
            problems=self.problems,
            judgements=judgements,
            measures=measures,
            elapsed_s=round(history.elapsed_s(), 1),
            caught_by=list(self.scenario.caught_by),
            model=incident.title if incident is not None else "",
            told=compare_timelines(incident, history.entries, self.time_scale) if incident is not None else [],
        )

    def _checked(self, checker: Checker, history: History, evidence: Evidence) -> Judgement:
        try:
            verdict = checker.check(history.entries, evidence)
        except Exception as problem:  # noqa: BLE001  a checker that breaks has not decided
            return Judgement(checker.name, None, f"the checker crashed: {type(problem).__name__}: {problem}")
        return Judgement(verdict.checker, verdict.ok, verdict.summary, dict(verdict.details))

    def _measured(self, measure: Measure, history: History, evidence: Evidence) -> float | int | str | None:
        try:
            return measure.measure(history.entries, evidence)
        except Exception as problem:  # noqa: BLE001  the others and the verdict are worth having
            self.problems.append(f"the measure {measure.name} crashed: {type(problem).__name__}: {problem}")
            return None

    def _tidy(self) -> None:
        """Keep the nodes' logs; remove their data and keys."""
        folder = self.settings.folder
        logs = folder / "logs"
        logs.mkdir(exist_ok=True)
        for log in sorted((folder / NODES_FOLDER).rglob("node.log")):
            shutil.copyfile(log, logs / f"{log.parent.name}.log")
        if not self.settings.keep:
            shutil.rmtree(folder / NODES_FOLDER, ignore_errors=True)


def not_run(scenario: Scenario, settings: Settings, reason: str) -> Outcome:
    """Write and return the outcome of a scenario that this machine cannot run."""
    outcome = Outcome(
        scenario=scenario.name,
        summary=scenario.summary,
        result=Result.NOT_RUN,
        seed=settings.seed,
        nodes=settings.nodes or scenario.nodes,
        minutes=settings.minutes,
        time_scale=settings.time_scale or scenario.time_scale,
        problems=[reason],
        caught_by=list(scenario.caught_by),
    )
    outcomes.write(outcome, settings.folder)
    return outcome
