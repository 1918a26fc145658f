"""Runs one drill: creates a cluster, stages an incident, lets operators resolve it, and removes everything."""

import contextlib
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from holdfast.chaos.clock import Clock
from holdfast.chaos.cluster import PROBE_TIMEOUT_S, ChaosCluster, wait_serving
from holdfast.chaos.drills.contract import DrillObservation, DrillSettings, Incident, NodeObservation
from holdfast.chaos.drills.folder import UNRECORDED, Folder, shell
from holdfast.chaos.drills.report import Record, clock, expand_variables, facts, hint, text
from holdfast.chaos.history import History
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.world import World
from holdfast.client import Client, errors
from holdfast.client.operator_results import PeerList, SealStatus
from holdfast.client.system.parent_watch import kill_on_exit

# The drill observes its cluster through the nodes' status and an application that keeps reading and writing.

ORDERS = {"database": "postgres://shop@db.example/orders", "password": "only-of-a-drill"}
"""The secret that the application reads, at `secret/shop/orders`."""


class ClusterObserver:
    """Observes the cluster on demand. Each observation takes at most a few seconds."""

    def __init__(self, cluster: ChaosCluster, folder: Folder) -> None:
        self._cluster = cluster
        self._folder = folder
        self._application: Client = cluster.client(timeout_s=PROBE_TIMEOUT_S, max_retries=0)
        with cluster.client(timeout_s=30.0) as client:
            client.kv.put("shop/orders", ORDERS)

    def observe(self) -> DrillObservation:
        """Return the current state of the cluster and the commands run so far."""
        statuses: Mapping[str, SealStatus] = self._cluster.query_all(lambda client: client.sys.seal_status())
        return DrillObservation(
            typed=self._folder.typed(),
            nodes={node_id: NodeObservation(status.sealed, status.progress) for node_id, status in statuses.items()},
            members=self._members(),
            served=self._served(),
        )

    def close(self) -> None:
        """Close the application's client."""
        self._application.close()

    def _members(self) -> Mapping[str, bool]:
        answers: Mapping[str, PeerList] = self._cluster.query_all(lambda client: client.raft.list_peers())
        if not answers:
            return {}
        latest = max(answers.values(), key=lambda response: (response.term, response.index))
        return {peer.node_id: peer.voter and peer.eligible for peer in latest.peers}

    def _served(self) -> bool:
        """Return whether the application can read its original secret and can write."""
        with contextlib.suppress(errors.HoldfastError):
            if self._application.kv.get("shop/orders").data == ORDERS:
                self._application.kv.put("shop/last-order", {"number": "1"})
                return True
        return False


SERVES_S = 60.0
"""The timeout, in seconds, for the new cluster to serve, and for an incident or a rehearsed step to take effect."""

POLL_INTERVAL_S = 0.3
DRILL_S_MAX = 8 * 3600.0
"""An abandoned drill ends after this many seconds."""


class Drill:
    """One drill. say: prints a line to the operator. answers: the shell's output descriptor; None to inherit."""

    def __init__(
        self, incident: Incident, shape: DrillSettings, folder: Folder, say: Callable[[str], None], answers: int | None
    ) -> None:
        self._incident, self._shape, self._folder, self._say, self._answers = incident, shape, folder, say, answers

    def hold(self, *, rehearse: bool) -> tuple[dict[str, Any], str]:
        """Run the drill until the operator exits the shell. Return the report as data and as text.

        Raises FaultError, HostError or ClusterError if the cluster or the incident cannot be set up.
        """
        with self._world() as (world, cluster):
            watch = ClusterObserver(cluster, self._folder)
            try:
                self._break(world, cluster, watch)
                record = Record(self._incident, time.monotonic())
                self._folder.write_next_step(hint(record), record.alert_s)
                self._alert()
                if rehearse:
                    self._rehearse(record, watch)
                else:
                    self._people(record, watch)
            finally:
                watch.close()
        return facts(record, self._shape, rehearsed=rehearse), text(record)

    @contextmanager
    def _world(self) -> Iterator[tuple[World, ChaosCluster]]:
        host, clock_ = ProxyHost(self._folder.path / "network"), Clock()
        nodes = self._folder.path / "nodes.d"
        nodes.mkdir(mode=0o700)
        with History(self._folder.path / "history.jsonl", clock_) as history:
            try:
                cluster = ChaosCluster(nodes, host, self._shape.nodes, self._shape.node_config())
            except BaseException:
                host.close()
                raise
            try:
                self._bring_up(cluster)
                yield (
                    World(cluster, Links(host.apply), host.capabilities, history, clock_, 0, self._folder.path),
                    cluster,
                )
            finally:
                cluster.kill(*cluster.nodes)  # their data is discarded anyway
                cluster.close()

    def _bring_up(self, cluster: ChaosCluster) -> None:
        for node_id in cluster.nodes:
            cluster.launch(node_id)
        cluster.wait_listening(list(cluster.nodes))
        cluster.initialize(self._shape.shares, self._shape.threshold)
        for node_id in cluster.nodes:
            cluster.unseal(node_id)
        wait_serving(cluster, SERVES_S)
        holders = self._folder.write_shares(cluster.shares)
        self._write_environment(
            cluster,
            {
                "HOLDFAST_CACERT": str(cluster.ca_file.resolve()),
                "HOLDFAST_TOKEN": cluster.token,
                "SHARES": str(holders[0].parent),
                "OTHER_SHARES": " ".join(map(str, holders[1 : self._shape.threshold])),
                "SNAPSHOT": str(self._folder.snapshot),
            },
        )

    def _write_environment(self, cluster: ChaosCluster, names: Mapping[str, str]) -> None:
        addresses = [node.api_address for node in cluster.nodes.values()]
        numbered = {f"NODE_{number}": address for number, address in enumerate(addresses, 1)}
        self._folder.write_environment({"HOLDFAST_ADDR": ",".join(addresses), **numbered, **names}, addresses)

    def _break(self, world: World, cluster: ChaosCluster, watch: ClusterObserver) -> None:
        """Stage the incident and wait until it takes effect."""
        self._say(
            "The cluster serves an application, the shop. An incident is about to occur; the timer starts with"
            " the alert."
        )
        for line in self._incident.prepare:
            self._run_unrecorded(line)
        if not world.until(lambda: watch.observe().served, SERVES_S):
            raise FaultError("the drill's cluster is not serving requests")
        self._write_environment(cluster, self._incident.inject(world, self._shape))
        for line in self._incident.fault_commands:
            self._run_unrecorded(line)
        if self._incident.stops_applications and not world.until(lambda: not watch.observe().served, SERVES_S):
            raise FaultError("the incident had no effect: applications are still served")

    def _run_unrecorded(self, line: str) -> None:
        """Run a setup command without recording it. Raises FaultError with its error output."""
        result = subprocess.run(
            [*shell(interactive=False), "-c", line],
            env={**self._folder.environment(), UNRECORDED: "1"},
            capture_output=True,
            text=True,
            check=False,
            timeout=SERVES_S,
        )
        if result.returncode != 0:
            raise FaultError(f"`{line}` failed: {result.stderr.strip()}")

    def _alert(self) -> None:
        self._say(f"\nALERT  {expand_variables(self._incident.alert, self._folder.names)}\n")
        self._say(
            "You are on call, and the time runs. `holdfast` speaks to the drill's cluster here, and to no other.\n"
            f"  another terminal   . {self._folder.environment_file}\n"
            f"  unseal keys        in {self._folder.path}/shares, a file for each holder: {self._shape.threshold} of "
            f"{self._shape.shares} unseal\n"
            "  the next step      holdfast operator drill -hint\n"
            "  the end            exit\n"
        )

    def _people(self, record: Record, watch: ClusterObserver) -> None:
        """Run the operator's shell, interactively or from standard input, until it exits."""
        interactive = sys.stdin.isatty()
        if interactive:
            signal.signal(signal.SIGINT, lambda *_: None)  # Ctrl-C is for the shell and its commands
        process = subprocess.Popen(shell(interactive=interactive), env=self._folder.environment(), stdout=self._answers)
        kill_on_exit(process.pid)
        announced = False
        while process.poll() is None and time.monotonic() - record.alert_s < DRILL_S_MAX:
            progressed = self._observe(record, watch)
            if interactive and record.waiting is None and not announced:
                self._say("All steps are complete. Type `exit` to end the drill and show the report.")
                announced = True
            if interactive and progressed:
                process.send_signal(signal.SIGWINCH)  # makes the shell redraw its prompt below the message
        if process.poll() is None:
            process.kill()
            process.wait()
        end_s = time.monotonic() + (0 if interactive else SERVES_S)  # a script may exit before its effects show
        self._observe(record, watch)
        while record.waiting is not None and time.monotonic() < end_s:
            self._observe(record, watch)

    def _rehearse(self, record: Record, watch: ClusterObserver) -> None:
        """Run the runbook's commands in order. Stop at a step that has no effect."""
        while (step := record.waiting) is not None:
            self._say(f"$ {step.command}")
            process = subprocess.Popen(
                [*shell(interactive=False), "-c", step.command], env=self._folder.environment(), stdout=self._answers
            )
            kill_on_exit(process.pid)
            process.wait(SERVES_S)
            end_s = time.monotonic() + SERVES_S
            while step.name not in record.reached:
                self._observe(record, watch)
                if time.monotonic() > end_s:
                    return

    def _observe(self, record: Record, watch: ClusterObserver) -> bool:
        """Observe the cluster and print newly reached steps. Return whether there were any."""
        time.sleep(POLL_INTERVAL_S)
        began_s = time.monotonic()
        reached = record.observe(watch.observe(), time.monotonic())
        for step in reached:
            self._say(f"[{clock(record.reached[step.name])}] {step.name}")
        self._folder.write_next_step(hint(record), began_s)
        return bool(reached)
