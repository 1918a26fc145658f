"""The host interface: where nodes run, and the links between them. Contains only data types and protocols."""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple, Protocol

CLIENTS = "clients"
"""The link endpoint name of the harness, where the workload clients run."""


class HostError(Exception):
    """A host is unavailable or a host operation failed."""


class Capability(enum.StrEnum):
    """A feature that a fault may require. If no host provides it, the scenario is NOT RUN, which is not a pass."""

    DROP = "drop"
    """Links can be cut in both directions; traffic is dropped silently."""
    DROP_ONEWAY = "drop-oneway"
    """A link can be cut in one direction."""
    DELAY = "delay"
    """Delay, jitter and bandwidth of a link."""
    PACKETS = "packets"
    """Loss, duplication, reordering and corruption of packets on a link."""
    NETNS = "netns"
    """Each node has its own network namespace and address."""
    MOUNTS = "mounts"
    """Each node has private mounts, such as size-limited file systems and its own /etc/hosts."""
    COMPILER = "compiler"
    """A C compiler is installed, for preload shims."""
    HAPROXY = "haproxy"
    """HAProxy is installed, as a load balancer for clients."""
    PROMTOOL = "promtool"
    """promtool is installed, to evaluate the alert rules."""


class Link(NamedTuple):
    """A one-way link from `source` to `target`. Each is a node id or CLIENTS."""

    source: str
    target: str


@dataclass(frozen=True)
class LinkImpairment:
    """The impairments of a link.

    Probabilities range from 0 to 1. Jitter is uniformly distributed from 0 to `jitter_ms` and is added to the delay.
    Bandwidth is in kilobits per second; 0 means unlimited. A reordered packet overtakes delayed packets.
    """

    delay_ms: float = 0.0
    jitter_ms: float = 0.0
    loss: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0
    corrupt: float = 0.0
    bandwidth_kbps: float = 0.0


@dataclass(frozen=True)
class LinkState:
    """The state of the whole network. Links that are not listed are healthy."""

    cut: frozenset[Link] = frozenset()
    quality: Mapping[Link, LinkImpairment] = field(default_factory=dict)


@dataclass(frozen=True)
class Endpoint:
    """A node's listen addresses.

    dialled_api, dialled_cluster: the advertised host:port; empty if it equals the listen address.
    dns_names: the DNS names in the node's certificate.
    """

    host: str
    api_port: int
    cluster_port: int
    metrics_port: int
    dialled_api: str = ""
    dialled_cluster: str = ""
    dns_names: tuple[str, ...] = ("localhost",)


class Host(Protocol):
    """An environment for nodes. Call `open`, start nodes with `command`, and call `close` to clean up."""

    @property
    def name(self) -> str: ...

    @property
    def capabilities(self) -> frozenset[str]: ...

    @property
    def capture(self) -> Path:
        """The capture file for traffic between nodes and from clients (see `capture.py`)."""

    def open(self, node_ids: Sequence[str]) -> None:
        """Set up the environment of each node. Raises HostError."""

    def close(self) -> None:
        """Release all resources. Idempotent, and safe to call at any time."""

    def add(self, node_id: str) -> None:
        """Set up the environment of an additional node."""

    def endpoint(self, node_id: str) -> Endpoint:
        """Return the node's listen and advertised addresses."""

    def command(self, node_id: str) -> tuple[str, ...]:
        """Return the command prefix that runs a program in the node's environment.

        The prefix must exec the program without forking, so that the program keeps the started process's pid.
        """

    def started(self, node_id: str, pid: int) -> None:
        """Register the node's process. Some hosts use the pid to attribute connections to nodes."""

    def apply(self, state: LinkState) -> None:
        """Apply the network state. Raises HostError if the host does not support it."""
