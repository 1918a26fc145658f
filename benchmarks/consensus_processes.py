"""Starts, controls and kills worker processes that run only a node's consensus layer.

The worker module is named as a string because benchmarks must not import the node.
"""

import json
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import TracebackType
from typing import Any

import yaml

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

MODULE = "holdfast.server.consensus_worker"
RESPONSE_TIMEOUT_S = 120.0
"""The timeout for a worker's response, in addition to the duration of the command."""

READY_TIMEOUT_S = 60.0
"""The timeout for electing a leader and for all members to catch up."""

ELECTION_TIMEOUT_S = 10
"""The load runs in the leader's process, so a leader that stalls on a busy machine must remain the leader.

The failover from a killed leader does not depend on this timeout.
"""


class WorkerLost(Exception):
    """A worker exited or did not respond. Its log file has the reason."""


class Worker:
    """A worker process. Commands and responses are JSON lines (`server/consensus_worker.py`)."""

    def __init__(self, node: LocalNode) -> None:
        self.node = node
        self._process: subprocess.Popen[bytes] | None = None
        self.started_at_s = 0.0

    @property
    def node_id(self) -> str:
        """The node's id."""
        return self.node.node_id

    def start(self) -> None:
        """Start the process and wait until it participates in consensus."""
        command = [sys.executable, "-m", MODULE, "--config", str(self.node.config_file)]
        with self.node.log_file.open("ab") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log)
        self.receive()
        self.started_at_s = time.monotonic()

    def ask(self, do: str, **order: float | str) -> dict[str, Any]:
        """Send the command named `do`, with the parameters `order`, to the worker and wait for its response."""
        self.send(do, **order)
        return self.receive(float(order.get("seconds", 0.0)))

    def send(self, do: str, **order: float | str) -> None:
        """Send the command named `do`, with the parameters `order`. Read the response with `receive`."""
        assert self._process is not None
        assert self._process.stdin is not None
        self._process.stdin.write(json.dumps({"do": do, **order}).encode() + b"\n")
        self._process.stdin.flush()

    def receive(self, seconds: float = 0.0) -> dict[str, Any]:
        """Return the next response. seconds: extends the timeout for a long command. Raises WorkerLost."""
        process = self._process
        assert process is not None
        assert process.stdout is not None
        watchdog = threading.Timer(seconds + RESPONSE_TIMEOUT_S, process.kill)
        watchdog.start()
        try:
            line = process.stdout.readline()
        finally:
            watchdog.cancel()
        if not line:
            tail = self.node.log_tail(5)
            raise WorkerLost(f"{self.node_id} did not respond; the end of {self.node.log_file}:\n{tail}")
        response: dict[str, Any] = json.loads(line)
        return response

    def kill(self) -> None:
        """Send SIGKILL and wait for the process to exit."""
        if self._process is not None:
            self._process.kill()
            self._close(self._process)

    def stop(self) -> None:
        """Close stdin, which makes the worker exit. Kill the worker after a timeout."""
        if self._process is not None:
            assert self._process.stdin is not None
            self._process.stdin.close()
            try:
                self._process.wait(20)
            except subprocess.TimeoutExpired:
                self._process.kill()
            self._close(self._process)

    def _close(self, process: subprocess.Popen[bytes]) -> None:
        process.wait()
        for pipe in (process.stdin, process.stdout):
            if pipe is not None:
                pipe.close()
        self._process = None


class Group:
    """The workers of one cluster, as a context manager that terminates them on exit."""

    def __init__(self, folder: Path, count: int, *, log_tail: int | None = None) -> None:
        """Create certificates and configuration files in `folder`. `log_tail` sets `raft.log_tail`."""
        cluster = LocalCluster.create(folder, count)
        for node in cluster.nodes:
            config = yaml.safe_load(node.config_file.read_text())
            config["raft"] = {"election_timeout": ELECTION_TIMEOUT_S}
            config["seal"] = {"seal_on_quorum_loss": False}  # the default grace period limits the election timeout
            if log_tail is not None:
                config["raft"]["log_tail"] = log_tail
            node.config_file.write_text(yaml.safe_dump(config))
        self.workers = [Worker(node) for node in cluster.nodes]

    def __enter__(self) -> Group:
        try:
            for worker in self.workers:
                worker.start()
        except BaseException:
            self._kill()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if kind is None:
            for worker in self.workers:
                worker.stop()
        self._kill()

    def _kill(self) -> None:
        for worker in self.workers:
            worker.kill()

    def wait_for_leader(self) -> Worker:
        """Wait until the leader is ready and all members are connected and caught up, and return the leader."""
        leaders: list[Worker] = []

        def found() -> bool:
            leaders[:] = [worker for worker in self.workers if _is_ready_leader(worker.ask("status"))]
            return bool(leaders)

        self.wait_for(found, "a leader with all members caught up")
        return leaders[0]

    def others(self, leader: Worker) -> list[Worker]:
        """Return all workers except the leader."""
        return [worker for worker in self.workers if worker is not leader]

    def wait_for(self, condition: Callable[[], bool], what: str) -> None:
        """Poll until `condition` is true. Raises WorkerLost after READY_TIMEOUT_S."""
        deadline = time.monotonic() + READY_TIMEOUT_S
        while not condition():
            if time.monotonic() > deadline:
                raise WorkerLost(f"timed out after {READY_TIMEOUT_S:.0f} s waiting for {what}")
            time.sleep(0.05)


def _is_ready_leader(status: dict[str, Any]) -> bool:
    peers = status["peers"]
    level = all(peer["match_index"] >= status["commit_index"] for peer in peers)
    connected = all(peer["connected"] or peer["member"]["node_id"] == status["node_id"] for peer in peers)
    return bool(status["ready"] and level and connected)
