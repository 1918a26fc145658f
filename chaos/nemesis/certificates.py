"""Certificate expiry: a node gets a certificate that expires in seconds and is renewed in time or too late."""

import contextlib
import os
import signal
from pathlib import Path

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.clocks import SOURCE, WallClock
from holdfast.chaos.nemesis.contract import Injection, fault
from holdfast.chaos.nemesis.preload import compile_shim, preload
from holdfast.chaos.nemesis.processes import restart_nodes
from holdfast.chaos.nemesis.services import certs_dir, holdfastd
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World

DAY_S = 86_400.0


@fault("certificate of {target} ends in {in_s:g} s", Capability.COMPILER)
def expiring_certificate(world: World, target: Target, in_s: float) -> Injection:
    """Make the targets load a certificate that expires in `in_s` seconds.

    Healing renews the certificates (`holdfastd certs renew` and SIGHUP), and restarts and unseals stopped nodes. The
    minimum certificate lifetime is one day, so the certificate is issued with the wall clock set back by about a day.
    """
    targets = resolve(world, target)
    past = WallClock(world.folder / "clocks" / "issuer")
    past.set(offset_s=in_s - DAY_S)
    environment = dict(os.environ)
    preload(environment, compile_shim(SOURCE, world.folder / "tools"), past.variables())
    for node_id in targets:
        holdfastd("certs", "renew", str(certs_dir(world)), node_id, "--days", "1", environment=environment)
        reload(world, node_id)

    def heal() -> None:
        for node_id in targets:
            renew(world, node_id)
        restart_nodes(world, [node_id for node_id in targets if not world.cluster.nodes[node_id].running])

    return Injection(targets, heal)


def renew(world: World, node_id: str) -> None:
    """Renew a node's certificate with the default lifetime and send SIGHUP, as an operator would."""
    holdfastd("certs", "renew", str(certs_dir(world)), node_id)
    reload(world, node_id)


def reload(world: World, node_id: str) -> None:
    """Send SIGHUP to the node if it is running."""
    if (pid := world.cluster.nodes[node_id].pid) is not None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGHUP)


def certificate_file(world: World, node_id: str) -> Path:
    """Return the path of a node's certificate."""
    return certs_dir(world) / f"{node_id}.crt"
