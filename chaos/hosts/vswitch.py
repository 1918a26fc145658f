"""Nodes in network namespaces, connected by a user-space switch that injects packet-level faults.

Checksum and segmentation offloads are disabled on all interfaces, because the switch must see frames as they would
appear on the wire.
"""

import array
import fcntl
import socket
import struct
from pathlib import Path

from holdfast.chaos.hosts.contract import CLIENTS, Capability, HostError, LinkState
from holdfast.chaos.hosts.helper_process import HelperProcess
from holdfast.chaos.hosts.namespaces import CLIENTS_ADDRESS, NamespaceHost
from holdfast.chaos.hosts.switch import Port, message
from holdfast.chaos.hosts.tools import run

SIOCETHTOOL = 0x8946
OFFLOADS = {"receive checksum": 0x15, "checksum": 0x17, "scatter": 0x19, "TSO": 0x1F, "GSO": 0x24, "GRO": 0x2C}
"""The ETHTOOL_S* commands of linux/ethtool.h that switch checksum and segmentation offloads."""


class VswitchHost(NamespaceHost):
    """Cuts links, and delays, drops, duplicates, reorders and corrupts packets."""

    name = "vswitch"
    own: frozenset[str] = frozenset(
        {
            Capability.NETNS,
            Capability.MOUNTS,
            Capability.DROP,
            Capability.DROP_ONEWAY,
            Capability.DELAY,
            Capability.PACKETS,
        }
    )

    def __init__(self, folder: Path, *, seed: int, names: bool = False) -> None:
        super().__init__(folder, names=names)
        self._seed = seed
        self._switch: HelperProcess | None = None
        self._state = LinkState()

    def apply(self, state: LinkState) -> None:
        """Send the cut and impaired links to the switch process."""
        self._state = state
        self._send_line(message(state))

    def close(self) -> None:
        """Stop the switch."""
        if self._switch is not None:
            self._switch.close()

    def _make_network(self) -> None:
        self._switch = HelperProcess("holdfast.chaos.hosts.switch", str(self._seed), str(self.capture))
        run(["ip", "-batch", "-"], "link add v0 type veth peer name eth0\n")
        self._before_moving(0)
        disable_offloads("eth0")
        run(["ip", "-batch", "-"], f"address add {CLIENTS_ADDRESS}/24 dev eth0\nlink set eth0 up\n")
        self._attach("v0", CLIENTS, _mac(run(["ip", "-o", "link", "show", "eth0"])))

    def _before_moving(self, number: int) -> None:
        disable_offloads(f"v{number}")
        if number:
            disable_offloads(f"p{number}")

    def _join(self, number: int, node_id: str) -> None:
        self._attach(f"v{number}", node_id, _mac(run(["ip", "-n", node_id, "-o", "link", "show", "eth0"])))

    def _attach(self, interface: str, end: str, mac: str) -> None:
        run(["ip", "link", "set", interface, "promisc", "on", "up"])
        self._send_line(message(self._state, [Port(end, interface, mac)]))

    def _send_line(self, line: bytes) -> None:
        if self._switch is None:
            raise HostError("the virtual switch is not running: call VswitchHost.open first")
        self._switch.send_line(line)


def disable_offloads(interface: str) -> None:
    """Disable an interface's checksum and segmentation offloads. Raises HostError."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        for name, number in OFFLOADS.items():
            value = array.array("B", struct.pack("II", number, 0))
            request = struct.pack("16sP", interface.encode(), value.buffer_info()[0])
            try:
                fcntl.ioctl(sock.fileno(), SIOCETHTOOL, request.ljust(40, b"\0"))
            except OSError as problem:
                if name not in ("scatter", "receive checksum"):
                    raise HostError(f"the {name} offload of {interface} cannot be switched off: {problem}") from problem


def _mac(shown: str) -> str:
    return shown.split("link/ether ", 1)[1].split()[0]
