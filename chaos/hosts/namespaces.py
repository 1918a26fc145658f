"""Gives each node its own network namespace and address. Subclasses provide the network that connects them.

Works only inside the sandbox, whose mounts and namespaces are destroyed when the run ends.
"""

import os
from abc import ABC, abstractmethod
from collections.abc import Sequence
from pathlib import Path

from holdfast.chaos.hosts.capture import CAPTURE
from holdfast.chaos.hosts.contract import CLIENTS, Endpoint, HostError, LinkState
from holdfast.chaos.hosts.sandbox import SANDBOX_ENV_VAR
from holdfast.chaos.hosts.tools import machine_capabilities, run

NETWORK = "10.77.0"
CLIENTS_ADDRESS = f"{NETWORK}.254"
NODES_MAX = 250
DOMAIN = "chaos.test"
CLIENTS_NAME = f"{CLIENTS}.{DOMAIN}"
API_PORT, CLUSTER_PORT, METRICS_PORT = 8200, 8201, 8202

RESOLV_CONF = Path("/etc/resolv.conf")
NO_NAME_SERVER = f"# {DOMAIN}\n"
"""The content of the nodes' resolv.conf: a name that is not in a hosts file fails at once."""

_BIND_HOSTS_SCRIPT = f"""set -e
mount --bind "$0" /etc/hosts
if [ -e {RESOLV_CONF} ]; then mount --bind "$1" {RESOLV_CONF}; fi
shift
exec "$@"
"""
"""Runs in the node's mount namespace to give the node its own /etc/hosts, and the nodes' resolv.conf."""


class NamespaceHost(ABC):
    """Base class of the hosts that use network namespaces.

    folder: the directory for the nodes' hosts files.
    names: advertise nodes by DNS name instead of by IP address.
    """

    name = ""
    own: frozenset[str] = frozenset()
    """The fault injection features of this network environment, regardless of which tools are installed."""

    def __init__(self, folder: Path, *, names: bool = False) -> None:
        self._folder = folder
        self._names = names
        self.addresses: dict[str, str] = {}

    @property
    def capabilities(self) -> frozenset[str]:
        """The fault injection features of this network environment, with those of the machine's installed tools."""
        return self.own | machine_capabilities()

    @property
    def capture(self) -> Path:
        return self._folder / CAPTURE

    def open(self, node_ids: Sequence[str]) -> None:
        """Create the network and a namespace for each node. Raises HostError."""
        if not os.environ.get(SANDBOX_ENV_VAR):
            raise HostError(f"the host {self.name} works only inside the sandbox; start runs with holdfast-chaos")
        Path("/run/netns").mkdir(exist_ok=True)
        self._folder.mkdir(parents=True, exist_ok=True)
        self._make_network()
        self._write_resolv_conf()
        for node_id in node_ids:
            self.add(node_id)

    def add(self, node_id: str) -> None:
        """Create the namespace and interface of an additional node."""
        number = len(self.addresses) + 1
        if number > NODES_MAX:
            raise HostError(f"cannot add {node_id}: the test network holds at most {NODES_MAX} nodes")
        address = f"{NETWORK}.{number}"
        run(["ip", "netns", "add", node_id])
        run(["ip", "-batch", "-"], f"link add v{number} type veth peer name p{number}\n")
        self._before_moving(number)
        run(["ip", "-batch", "-"], f"link set p{number} netns {node_id} name eth0\n")
        run(
            ["ip", "-n", node_id, "-batch", "-"],
            f"link set lo up\naddress add {address}/24 dev eth0\nlink set eth0 up\n",
        )
        self.addresses[node_id] = address
        self._join(number, node_id)
        self._write_hosts()

    def endpoint(self, node_id: str) -> Endpoint:
        """Return the node's own address with the default ports."""
        name = f"{node_id}.{DOMAIN}"
        return Endpoint(
            self.addresses[node_id],
            API_PORT,
            CLUSTER_PORT,
            METRICS_PORT,
            dialled_api=f"{name}:{API_PORT}" if self._names else "",
            dialled_cluster=f"{name}:{CLUSTER_PORT}" if self._names else "",
            dns_names=("localhost", name),
        )

    def command(self, node_id: str) -> tuple[str, ...]:
        """Return a prefix that enters the node's network namespace and a new mount namespace.

        The harness's later mounts propagate into that mount namespace.
        """
        return (
            *("nsenter", f"--net=/run/netns/{node_id}"),
            *("unshare", "--mount", "--propagation", "slave"),
            *("/bin/sh", "-c", _BIND_HOSTS_SCRIPT, str(self.hosts_file(node_id)), str(self._folder / RESOLV_CONF.name)),
        )

    def hosts_file(self, node_id: str) -> Path:
        """Return the file that is bind-mounted as the node's /etc/hosts. Modify it in place; do not replace it."""
        return self._folder / f"{node_id}.hosts"

    def started(self, node_id: str, pid: int) -> None:  # noqa: B027
        """Do nothing: the process is killed when the PID namespace is destroyed."""

    def close(self) -> None:  # noqa: B027
        """Do nothing: all resources are destroyed with the namespaces."""

    @abstractmethod
    def apply(self, state: LinkState) -> None:
        """Apply the network state."""

    @abstractmethod
    def _make_network(self) -> None:
        """Create the network that connects the nodes."""

    @abstractmethod
    def _join(self, number: int, node_id: str) -> None:
        """Attach the interface v<number> of a node."""

    def _before_moving(self, number: int) -> None:  # noqa: B027
        """Configure both ends of the node's veth pair, v<number> and p<number>. Subclasses may override this."""

    def address(self, end: str) -> str:
        """Return the IP address of a node or of the clients."""
        return CLIENTS_ADDRESS if end == CLIENTS else self.addresses[end]

    def hosts_lines(self) -> str:
        """Return the correct names and addresses in /etc/hosts format."""
        lines = ["127.0.0.1 localhost"]
        lines += [f"{address} {node_id}.{DOMAIN}" for node_id, address in self.addresses.items()]
        return "\n".join([*lines, f"{CLIENTS_ADDRESS} {CLIENTS_NAME}"]) + "\n"

    def _write_resolv_conf(self) -> None:
        target = RESOLV_CONF.resolve()
        if target.is_relative_to("/run"):  # as with systemd-resolved; the sandbox has its own, empty /run
            target.parent.mkdir(parents=True, exist_ok=True)
            target.touch()
        (self._folder / RESOLV_CONF.name).write_text(NO_NAME_SERVER)

    def _write_hosts(self) -> None:
        for node_id in [*self.addresses, CLIENTS]:
            path = self.hosts_file(node_id)
            fresh = not path.exists()
            with path.open("w" if fresh else "r+") as file:  # a concurrent lookup must not find the file empty
                file.write(self.hosts_lines())
                file.truncate()
            if node_id == CLIENTS and fresh:
                run(["mount", "--bind", str(path), "/etc/hosts"])
