"""DNS faults: on the target, node names resolve to the wrong address or do not resolve.

On hosts with private mounts, each node resolves names through its own /etc/hosts. A change affects later lookups but
not established connections. Nodes must be advertised by name (the host's `names=True`), or no lookup happens.
"""

import socket
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

from holdfast.chaos.hosts.contract import CLIENTS, Capability
from holdfast.chaos.hosts.namespaces import CLIENTS_ADDRESS, CLIENTS_NAME, NO_NAME_SERVER, RESOLV_CONF
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

NOWHERE = "192.0.2.1"
"""An address that is reserved for documentation (RFC 5737)."""


@fault("DNS lies to {target}: {how}", Capability.MOUNTS)
def lying_names(world: World, target: Target, how: str = "nowhere") -> Injection:
    """Falsify the targets' lookups of other nodes.

    how: "nowhere" (an unassigned address), "unknown" (no such name) or "swapped" (the next node's address).
    """
    targets = resolve(world, target)
    healing = [_lie(world, node_id, how) for node_id in targets]

    def heal() -> None:
        for undo in healing:
            undo()

    return Injection(targets, heal)


@fault("the name server does not respond", Capability.MOUNTS)
def dns_outage(world: World) -> Injection:
    """Send every node's lookups to a name server that never responds, so that they hang until they time out."""
    targets = resolve(world, "all")
    shared = Path(f"/proc/{world.cluster.nodes[targets[0]].pid}/root{RESOLV_CONF.resolve()}")
    if not shared.exists() or shared.read_text() != NO_NAME_SERVER:
        raise FaultError(
            f"cannot inject a DNS outage: the nodes must be running, with a {RESOLV_CONF} of their own; make sure that"
            " the file exists, and run the scenario with --host=netns or --host=vswitch"
        )
    with ExitStack() as undo:
        server = undo.enter_context(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        server.bind((CLIENTS_ADDRESS, 53))
        undo.callback(_edit(shared, lambda _original: f"nameserver {CLIENTS_ADDRESS}\n"))
        for node_id in targets:
            undo.callback(_lie(world, node_id, "unknown"))
        return Injection(targets, undo.pop_all().close)


def falsify_hosts(hosts: str, how: str) -> str:
    """Return the hosts file with every entry except localhost falsified."""
    lines = [line.split() for line in hosts.splitlines() if line.strip()]
    unchanged = [line for line in lines if "localhost" in line]
    others = [line for line in lines if "localhost" not in line]
    addresses = [line[0] for line in others]
    wrong_addresses = {
        "nowhere": [NOWHERE] * len(others),
        "unknown": [],
        "swapped": [*addresses[1:], *addresses[:1]],
    }[how]
    falsified = [[address, *line[1:]] for address, line in zip(wrong_addresses, others, strict=False)]
    return "".join(" ".join(line) + "\n" for line in [*unchanged, *falsified])


@fault("DNS lies to clients: {how}", Capability.MOUNTS)
def lying_names_to_clients(world: World, how: str = "nowhere") -> Injection:  # noqa: ARG001
    """Falsify the workload clients' lookups of nodes by editing the sandbox's /etc/hosts."""
    hosts = Path("/etc/hosts")
    if CLIENTS_NAME not in hosts.read_text():
        raise FaultError(
            "cannot inject a DNS fault: the clients use this machine's real /etc/hosts; run the scenario with"
            " --host=netns or --host=vswitch"
        )
    return Injection([CLIENTS], _lie_in(hosts, how))


def _lie(world: World, node_id: str, how: str) -> Callable[[], None]:
    pid = world.cluster.nodes[node_id].pid
    if pid is None:
        raise FaultError(f"cannot inject a DNS fault: {node_id} is not running")
    seen, ours = Path(f"/proc/{pid}/root/etc/hosts"), Path("/etc/hosts")
    if seen.samefile(ours):
        raise FaultError(
            f"cannot inject a DNS fault: {node_id} has no /etc/hosts of its own; run the scenario with"
            " --host=netns or --host=vswitch"
        )
    return _lie_in(seen, how)


def _lie_in(seen: Path, how: str) -> Callable[[], None]:
    return _edit(seen, lambda hosts: falsify_hosts(hosts, how))


def _edit(seen: Path, change: Callable[[str], str]) -> Callable[[], None]:
    """Change a file in place, and return a function that restores it."""
    file = seen.open("r+")  # stays open, because the node may have exited before the fault is healed
    original = file.read()

    def write(text: str) -> None:
        file.seek(0)
        file.truncate()
        file.write(text)
        file.flush()

    write(change(original))

    def undo() -> None:
        write(original)
        file.close()

    return undo
