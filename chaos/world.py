"""The context available to faults, workloads and steps: cluster, network, history, randomness and time."""

import itertools
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from signal import Signals
from typing import Any, Protocol

from holdfast.chaos.clock import Clock
from holdfast.chaos.history import History
from holdfast.chaos.hosts.links import Links
from holdfast.chaos.seeded_random import Random, seeded
from holdfast.client import Client

MARKERS = "plaintext_markers"
"""The key in `facts` for the strings that must never appear in plaintext."""

AUDIT_FILES = "audit_files"
"""The key in `facts` for the paths of all nodes' audit logs."""

CAPTURES = "captures"
"""The key in `facts` for the paths of the network captures."""


class Node(Protocol):
    """One node of the cluster under test."""

    node_id: str
    directory: Path
    environment: dict[str, str]
    """Variables added to the node's environment at its next start, for faults that need a preloaded library."""
    prefix: list[str]
    """A wrapper command for the node's next start, such as one that sets resource limits or mounts.

    On the command line it follows the wrapper in `place`.
    """
    daemon: list[str]
    """The `holdfastd` command for the next start; upgrades point it at another installation."""
    place: tuple[str, ...]
    """The command prefix that runs a program with the node's network address and name resolution."""

    @property
    def pid(self) -> int | None:
        """The process id as the harness sees it, or None if the node is not running."""

    @property
    def worker_pids(self) -> list[int]:
        """The process ids of the node's workers."""

    @property
    def running(self) -> bool:
        """Whether the process is alive, even if paused."""

    def signal(self, number: Signals) -> None:
        """Send a signal to the process, if it is running."""

    @property
    def data_dir(self) -> Path:
        """The node's data directory."""

    @property
    def config_file(self) -> Path:
        """The path of node.yaml. Changes take effect at the next start."""

    @property
    def log_file(self) -> Path:
        """The path of the node's log."""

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
    """The nodes under test, by id. A method that takes node ids affects only those nodes."""

    shares: Sequence[str]
    """The unseal key shares, for steps that unseal manually. Never log or record them."""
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
        """Return a client for the given nodes (default: all), with the root token by default. The caller closes it."""

    def leader(self) -> str | None:
        """Return the id of the node that reports itself as leader in the highest term, or None."""

    def probe(self, node_id: str) -> Client:
        """Return a cached client for one node, with a one-second timeout and no retries. Do not close it."""

    def launch(self, node_id: str) -> None:
        """Start the process without waiting for it."""

    def start(self, node_id: str) -> None:
        """Start the process and wait until its API port accepts connections; raise if it does not."""

    def stop(self, node_id: str) -> None:
        """Send SIGTERM and wait for a graceful shutdown."""

    def kill(self, *node_ids: str) -> None:
        """Send SIGKILL to all given nodes together and wait until they exit."""

    def pause(self, node_id: str) -> None:
        """Send SIGSTOP."""

    def resume(self, node_id: str) -> None:
        """Send SIGCONT."""

    def wipe(self, node_id: str) -> None:
        """Remove the data of a node that is not running."""

    def wait_listening(self, node_ids: Sequence[str]) -> None:
        """Wait until the nodes' API ports accept connections."""

    def unseal(self, node_id: str) -> None:
        """Submit key shares until the node is unsealed, if it is sealed."""

    def add(self, node_id: str) -> None:
        """Create and start an additional node, which waits to be joined."""

    def clone(self, node_id: str) -> str:
        """Copy a stopped node's disk and identity to a new address, and return the id of the copy.

        The copy is added to `nodes` but not started.
        """

    def machine(self, name: str) -> tuple[str, ...]:
        """Add a named network endpoint without a node.

        Return the command prefix that runs a program there. The prefix does not fork.
        """

    def start_second_cluster(self, name: str, count: int) -> Cluster:
        """Start a second, initialized and unsealed cluster in the same network, with nodes NAME-1 to NAME-N.

        It is closed with this cluster. The runner checks its health signals, but does not heal it.
        """

    def remove_node(self, node_id: str) -> None:
        """Stop a node that was removed from the cluster, and remove it from `nodes`."""


@dataclass
class World:
    """The context of a run. facts: JSON values, never secrets, that steps and workloads record for the checkers."""

    cluster: Cluster
    links: Links
    capabilities: frozenset[str]
    history: History
    clock: Clock
    seed: int
    folder: Path
    time_scale: float = 1.0
    second_cluster: Cluster | None = None
    """The second cluster in the same network, if any."""
    former: Path | None = None
    """The interpreter of an older installation, if any."""
    facts: dict[str, Any] = field(default_factory=dict)
    stopping: threading.Event = field(default_factory=threading.Event)
    draws: Iterator[int] = field(default_factory=itertools.count)
    """A counter that gives each random choice of the fault injector its own random stream."""

    def rng(self, *labels: str) -> Random:
        """Return the random stream for these labels."""
        return seeded(self.seed, *labels)

    def wait(self, seconds: float) -> bool:
        """Wait for `seconds` of scenario time. Return False if the run is stopping."""
        return not self.stopping.wait(seconds / self.time_scale)

    def until(self, condition: Callable[[], bool], timeout_s: float, *, every_s: float = 0.05) -> bool:
        """Poll a condition for at most `timeout_s` real seconds, and return whether it became true."""
        end = self.clock.now_ns() + int(timeout_s * 1e9)
        while not condition():
            if self.clock.now_ns() >= end or self.stopping.is_set():
                return False
            self.clock.sleep(every_s)
        return True
