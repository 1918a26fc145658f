"""A host for machines without namespaces: nodes run on loopback behind a TCP relay that injects faults.

One relay process proxies every node's API port and cluster port. It identifies the source of a connection by the
process that owns the socket, so it can cut, delay or throttle each node-to-node and client-to-node link. Because it
relays TCP, it cannot drop or reorder packets, and a cut link stalls data instead of discarding it.
"""

import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from holdfast.chaos.hosts.capture import CAPTURE
from holdfast.chaos.hosts.contract import Capability, Endpoint, HostError, LinkState
from holdfast.chaos.hosts.helper_process import HelperProcess
from holdfast.chaos.hosts.relay import Message
from holdfast.chaos.hosts.tools import machine_capabilities
from holdfast.client.local.node import LOOPBACK, free_ports


class ProxyHost:
    """Cuts links in one or both directions, delays them, limits their bandwidth."""

    name = "proxy"
    own: frozenset[str] = frozenset(
        {
            Capability.DROP,
            Capability.DROP_ONEWAY,
            Capability.DELAY,
        }
    )

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._relay: HelperProcess | None = None
        self._endpoints: dict[str, Endpoint] = {}
        self._pids: dict[str, int] = {}
        self._state = LinkState()

    @property
    def capabilities(self) -> frozenset[str]:
        """The fault injection features of the TCP relay, with those of the machine's installed tools."""
        return self.own | machine_capabilities()

    @property
    def capture(self) -> Path:
        return self._folder / CAPTURE

    def open(self, node_ids: Sequence[str]) -> None:
        """Start the relay, and choose ports for each node."""
        self._folder.mkdir(parents=True, exist_ok=True)
        self._relay = HelperProcess("holdfast.chaos.hosts.relay", str(self.capture))
        for node_id in node_ids:
            self.add(node_id)

    def close(self) -> None:
        """Stop the relay."""
        if self._relay is not None:
            self._relay.close()

    def add(self, node_id: str) -> None:
        """Allocate ports for an additional node, and have the relay proxy them."""
        api, cluster, metrics, dialled_api, dialled_cluster = free_ports(5)
        self._endpoints[node_id] = Endpoint(
            LOOPBACK,
            api,
            cluster,
            metrics,
            dialled_api=f"{LOOPBACK}:{dialled_api}",
            dialled_cluster=f"{LOOPBACK}:{dialled_cluster}",
        )
        self._send_line({node_id: [(dialled_api, api), (dialled_cluster, cluster)]})

    def endpoint(self, node_id: str) -> Endpoint:
        """Return the node's loopback ports and the relay ports that proxy them."""
        return self._endpoints[node_id]

    def command(self, node_id: str) -> tuple[str, ...]:  # noqa: ARG002
        """Return an empty prefix: nodes run directly on this machine."""
        return ()

    def started(self, node_id: str, pid: int) -> None:
        """Attribute this process's connections to the node."""
        self._pids[node_id] = pid
        self._send_line({})

    def apply(self, state: LinkState) -> None:
        """Send the state to the relay.

        Raises HostError for packet-level faults, or if connections cannot be attributed to nodes.
        """
        for quality in state.quality.values():
            if quality.loss or quality.duplicate or quality.reorder or quality.corrupt:
                raise HostError("--host=proxy cannot drop, duplicate, reorder or corrupt packets; use --host=vswitch")
        if state != LinkState() and (
            closed := [node_id for node_id, pid in self._pids.items() if _is_uninspectable(pid)]
        ):
            raise HostError(f"only root can identify the connections of {', '.join(closed)}")
        self._state = state
        self._send_line({})

    def _send_line(self, ports: dict[str, list[tuple[int, int]]]) -> None:
        if self._relay is None:
            raise HostError("the TCP relay is not running: call ProxyHost.open first")
        cut = [(link.source, link.target) for link in sorted(self._state.cut)]
        slow = [
            (link.source, link.target, quality.delay_ms, quality.jitter_ms, quality.bandwidth_kbps)
            for link, quality in sorted(self._state.quality.items())
        ]
        self._relay.send_line(msgspec.json.encode(Message(ports, dict(self._pids), cut, slow)) + b"\n")


def _is_uninspectable(pid: int) -> bool:
    """Return whether the process's file descriptors are unreadable, as for a node that protects its memory."""
    try:
        os.listdir(f"/proc/{pid}/fd")
    except PermissionError:
        return True
    except FileNotFoundError:  # the process has exited
        return False
    return False
