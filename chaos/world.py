"""What faults, workloads and steps of a scenario can reach: the cluster, the network, the history, randomness and
time."""

from __future__ import annotations

import itertools
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from holdfast.chaos.clock import Clock
from holdfast.chaos.history import History
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.seeded_random import Random, seeded
from holdfast.client import Client

MARKERS = "plaintext_markers"
"""The fact that lists what must not be readable anywhere: a list of strings."""

AUDIT_FILES = "audit_files"
"""The fact that names the audit logs of all nodes: a list of paths."""

CAPTURES = "captures"
"""The fact that names files in which what went over the wire was kept: a list of paths."""


class Node(Protocol):
    """One node of the cluster under test."""

    node_id: str
    directory: Path
    environment: dict[str, str]
    """Added to the environment at the next start, for faults that need a preloaded library."""
    prefix: list[str]
    """Put in front of the command at the next start (inside the node's place), for limits and mounts."""
    daemon: list[str]
    """How `holdfastd` is run at the next start: by another installation, for upgrades."""
    place: tuple[str, ...]
    """Put in front of a command to run it where the node is: from its address, with its names."""

    @property
    def pid(self) -> int | None:
        """The process's id as the harness sees it; None while it is not running."""

    @property
    def running(self) -> bool:
        """Whether the process is alive (a stopped one is)."""

    @property
    def data_dir(self) -> Path:
        """Where the node keeps its data."""

    @property
    def config_file(self) -> Path:
        """node.yaml; it takes effect at the next start."""

    @property
    def log_file(self) -> Path:
        """Where its log lines go."""

    @property
    def api_bind(self) -> str:
        """host:port that the client port listens on."""

    @property
    def api_address(self) -> str:
        """host:port that clients dial."""

    @property
    def metrics_address(self) -> str:
        """host:port of the metrics port."""

    @property
    def cluster_address(self) -> str:
        """host:port that the other nodes dial."""


class Cluster(Protocol):
    """The nodes under test, by id. Every method that names a node does nothing to any other."""

    shares: Sequence[str]
    """The unseal shares, for steps in which people unseal. Never to be written anywhere."""
    token: str

    @property
    def nodes(self) -> Mapping[str, Node]:
        """Every node, by id."""

    @property
    def ca_file(self) -> Path:
        """The CA that clients verify the nodes with."""

    @property
    def certs_dir(self) -> Path:
        """The cluster CA (ca.crt, ca.key) and the nodes' certificates (NODE.crt, NODE.key)."""

    def client(self, *node_ids: str, token: str | None = None, timeout_s: float = 5.0, **settings: Any) -> Client:
        """A client for these nodes, by default all, with the root token unless another is given. Close it."""

    def leader(self) -> str | None:
        """The id of the node that says it leads, in the highest term; None when none does."""

    def probe(self, node_id: str) -> Client:
        """A client for this node alone that asks once and waits a second at most. It is kept, so do not close it."""

    def launch(self, node_id: str) -> None:
        """Start the process; returns at once."""

    def start(self, node_id: str) -> None:
        """Start the process; returns once its client port accepts, or raises."""

    def stop(self, node_id: str) -> None:
        """SIGTERM and wait for the graceful end."""

    def kill(self, *node_ids: str) -> None:
        """kill -9, all in the same moment, and wait until the processes are gone."""

    def pause(self, node_id: str) -> None:
        """SIGSTOP."""

    def resume(self, node_id: str) -> None:
        """SIGCONT."""

    def wipe(self, node_id: str) -> None:
        """Remove the data of a node that is not running."""

    def wait_listening(self, node_ids: Sequence[str]) -> None:
        """Wait until client ports accept."""

    def unseal(self, node_id: str) -> None:
        """Give the node as many shares as it needs; does nothing to one that is unsealed."""

    def add(self, node_id: str) -> None:
        """Make and start another node, which waits to be joined."""

    def clone(self, node_id: str) -> str:
        """Copy a node that does not run, disk and identity, to an address of its own. Returns the id of the copy, which
        is among the nodes from then on, and is not started yet."""

    def machine(self, name: str) -> tuple[str, ...]:
        """Make a place in the network where no node runs, an end of links by this name. Returns what to put in front of
        a command to run it there; it does not fork."""

    def beside(self, name: str, count: int) -> Cluster:
        """Another cluster in the same network, initialised and unsealed, with nodes NAME-1 to NAME-N. It ends with this
        one; the runner neither watches nor heals it."""

    def forget(self, node_id: str) -> None:
        """Stop a node that was removed from the cluster, and count it no more among the nodes."""


@dataclass
class World:
    """One run. `facts` is what steps and workloads leave for checkers and the report (JSON values, never secrets)."""

    cluster: Cluster
    links: Links
    capabilities: frozenset[str]
    history: History
    clock: Clock
    seed: int
    folder: Path
    time_scale: float = 1.0
    elsewhere: Cluster | None = None
    """Another cluster in the same network, where the run has one."""
    former: Path | None = None
    """The Python of an older installation, where the run has one."""
    facts: dict[str, Any] = field(default_factory=dict)
    stopping: threading.Event = field(default_factory=threading.Event)
    draws: Iterator[int] = field(default_factory=itertools.count)
    """Numbers the choices of the nemesis, each of which has a stream of its own."""

    def rng(self, *labels: str) -> Random:
        """The stream of random choices of these labels."""
        return seeded(self.seed, *labels)

    def wait(self, seconds: float) -> bool:
        """Wait so many seconds of the scenario (the time scale makes them shorter). False when the run is ending."""
        return not self.stopping.wait(seconds / self.time_scale)

    def until(self, condition: Callable[[], bool], timeout_s: float, *, every_s: float = 0.05) -> bool:
        """Wait for a condition, at most so many real seconds; whether it came true."""
        end = self.clock.now_ns() + int(timeout_s * 1e9)
        while not condition():
            if self.clock.now_ns() >= end or self.stopping.is_set():
                return False
            self.clock.sleep(every_s)
        return True
