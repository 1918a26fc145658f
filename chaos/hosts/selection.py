"""Selects the first host that is available on this machine and has the capabilities that a scenario needs."""

import functools
from collections.abc import Iterable
from pathlib import Path

from holdfast.chaos.hosts import sandbox
from holdfast.chaos.hosts.contract import Capability, Host, HostError, LinkState
from holdfast.chaos.hosts.helper_process import HelperProcess
from holdfast.chaos.hosts.namespaces import CLIENTS_ADDRESS, NamespaceHost
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.chaos.hosts.tools import INSTALL, is_installed, machine_capabilities, run
from holdfast.chaos.hosts.vswitch import VswitchHost

# Nodes in network namespaces, joined by a bridge of the kernel; links are cut by nftables.
#
# All rules are one set of (from, to) address pairs on the bridge, changed in one transaction: a partition happens at
# one moment, for all nodes.

_TABLE = """
table bridge chaos {
  set cut { type ipv4_addr . ipv4_addr; }
  chain between { type filter hook forward priority 0; ip saddr . ip daddr @cut counter drop; }
  chain to_clients { type filter hook input priority 0; ip saddr . ip daddr @cut counter drop; }
  chain from_clients { type filter hook output priority 0; ip saddr . ip daddr @cut counter drop; }
}
"""


class NetnsHost(NamespaceHost):
    """Cuts links with nftables. Does not support delay or packet loss."""

    name = "netns"
    own: frozenset[str] = frozenset(
        {
            Capability.NETNS,
            Capability.MOUNTS,
            Capability.DROP,
            Capability.DROP_ONEWAY,
        }
    )

    _capturing: HelperProcess | None = None

    def close(self) -> None:
        """Stop capturing network traffic."""
        if self._capturing is not None:
            self._capturing.close()

    def apply(self, state: LinkState) -> None:
        """Replace the nftables rules so that exactly the given links are cut."""
        if state.quality:
            raise HostError("--host=netns cannot delay or lose packets; use --host=vswitch")
        pairs = ", ".join(sorted(f"{self.address(a)} . {self.address(b)}" for a, b in state.cut))
        add = f"add element bridge chaos cut {{ {pairs} }}\n" if pairs else ""
        run(["nft", "-f", "-"], f"flush set bridge chaos cut\n{add}")

    def _make_network(self) -> None:
        run(
            ["ip", "-batch", "-"],
            "link add br0 type bridge\n"
            "link set br0 type bridge stp_state 0 forward_delay 0\n"
            f"address add {CLIENTS_ADDRESS}/24 dev br0\n"
            "link set br0 up\n",
        )
        run(["nft", "-f", "-"], _TABLE)
        self._capturing = HelperProcess("holdfast.chaos.hosts.capture", "br0", str(self.capture))
        self._capturing.send_line(b"begin\n")

    def _join(self, number: int, node_id: str) -> None:  # noqa: ARG002
        run(["ip", "link", "set", f"v{number}", "master", "br0", "up"])


NAMES = ("netns", "vswitch", "proxy")
"""The names of the hosts (the network environments that nodes run in), in order of preference."""

_HOSTS: dict[str, type[NetnsHost | VswitchHost | ProxyHost]] = {
    "netns": NetnsHost,
    "vswitch": VswitchHost,
    "proxy": ProxyHost,
}


def create_host(name: str, folder: Path, *, seed: int, names: bool) -> Host:
    """Create the named host without opening it."""
    match name:
        case "netns":
            return NetnsHost(folder, names=names)
        case "vswitch":
            return VswitchHost(folder, seed=seed, names=names)
        case "proxy":
            return ProxyHost(folder)
    raise HostError(f"unknown host {name!r}; valid hosts are {', '.join(NAMES)}")


@functools.cache
def host_unavailable_reason(name: str) -> str:
    """Return the reason why a host is unavailable on this machine, or "" if it is available."""
    if name == "proxy":
        return ""
    for tool in ("ip", "nsenter", "unshare", *(["nft"] if name == "netns" else [])):
        if not is_installed(tool):
            return f"{tool} is not installed; {INSTALL}"
    return sandbox.unavailable_reason()


def choose(needs: Iterable[str], wanted: str = "auto") -> tuple[str, str]:
    """Choose a network environment (host) for the nodes. Return (its name, ""), or ("", reason) if none fits."""
    reasons: list[str] = []
    for name in NAMES if wanted == "auto" else (wanted,):
        if name not in _HOSTS:
            raise HostError(f"unknown host {name!r}; valid hosts are {', '.join(NAMES)}")
        if missing := sorted(set(needs) - _HOSTS[name].own - machine_capabilities()):
            reasons.append(f"{name} has no {', '.join(missing)}")
        elif reason := host_unavailable_reason(name):
            reasons.append(f"{name}: {reason}")
        else:
            return name, ""
    return "", "; ".join(reasons)
