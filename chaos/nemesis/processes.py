"""Process faults: kill, permanent loss, pause, CPU starvation and rolling restart."""

import signal
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial

from holdfast.chaos.load_balancer import LoadBalancer
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World
from holdfast.client import errors

CATCH_UP_TIMEOUT_S = 60.0
"""How long a rolling restart waits for a restarted node to catch up, in seconds."""


def restart_nodes(world: World, targets: Sequence[str], *, unseal: bool = True) -> None:
    """Start the stopped targets, then unseal them. All are started first, because quorum may depend on them."""
    for node_id in targets:
        if not world.cluster.nodes[node_id].running:
            world.cluster.start(node_id)
    if unseal:
        world.cluster.wait_listening(targets)  # on a busy machine, startup outlasts the client's retries
        for node_id in targets:
            world.cluster.unseal(node_id)


@fault("kill -9 {target}")
def kill(world: World, target: Target, *, unseal: bool = True) -> Injection:
    """Send SIGKILL to all targets simultaneously. Healing restarts them and, with `unseal`, unseals them."""
    targets = resolve(world, target)
    world.cluster.kill(*targets)
    return Injection(targets, lambda: restart_nodes(world, targets, unseal=unseal))


@fault("lose {target}")
def lose(world: World, target: Target) -> Injection:
    """Destroy the targets and their disks permanently, without removing them from the cluster membership."""
    targets = resolve(world, target)
    world.cluster.kill(*targets)
    for node_id in targets:
        world.cluster.wipe(node_id)
        world.cluster.remove_node(node_id)
    return Injection(targets, lambda: None)  # keeps the fault active until the run ends


@fault("pause {target}")
def pause(world: World, target: Target) -> Injection:
    """Suspend the targets with SIGSTOP; their connections stay open. Healing sends SIGCONT."""
    targets = resolve(world, target)
    for node_id in targets:
        world.cluster.pause(node_id)

    def resume() -> None:
        for node_id in targets:
            world.cluster.resume(node_id)

    return Injection(targets, resume)


@fault("starve {target} of CPU")
def starve(world: World, target: Target) -> Injection:
    """Let each target run for a tenth of a second at a time, between independent pauses of up to 2.5 s."""
    targets = resolve(world, target)
    healed = threading.Event()

    def throttle(node_id: str) -> None:
        node = world.cluster.nodes[node_id]
        rng = world.rng("starve", node_id)
        while node.running and not healed.wait(0.1):
            node.signal(signal.SIGSTOP)
            healed.wait(rng.uniform(0.5, 2.5))
            node.signal(signal.SIGCONT)

    threads = [threading.Thread(target=throttle, args=(node_id,), daemon=True) for node_id in targets]
    for thread in threads:
        thread.start()

    def heal() -> None:
        healed.set()
        for thread in threads:
            thread.join()

    return Injection(targets, heal)


@fault("rolling restart")
def rolling_restart(world: World) -> Injection:
    """Restart all nodes gracefully, one at a time and the leader last, as in an upgrade.

    Each node is unsealed and caught up before the next is stopped. Returns when all nodes have been restarted.
    """
    return restart_each(world)


@fault("rolling restart behind a load balancer")
def rolling_restart_behind(world: World, balancer: LoadBalancer) -> Injection:
    """Restart all nodes as `rolling_restart` does. The load balancer learns of it only from its health checks."""

    @contextmanager
    def until_healthy(node_id: str) -> Iterator[None]:
        yield
        balancer.wait_until_healthy(world, node_id)

    return restart_each(world, around=until_healthy)


def restart_each(
    world: World,
    while_down: Callable[[str], None] = lambda _: None,
    when_back: Callable[[], object] = lambda: None,
    around: Callable[[str], AbstractContextManager[object]] = nullcontext,
) -> Injection:
    """Restart the nodes one at a time, the leader last.

    while_down: called with the id of each node while it is stopped.
    when_back: called after each node has caught up.
    around: given the id of each node, returns a context that lasts from before it is stopped until it has caught up.
    """
    leader = resolve(world, "leader")
    targets = [*(node_id for node_id in resolve(world, "all") if node_id not in leader), *leader]
    for node_id in targets:
        if world.stopping.is_set():
            break
        with around(node_id):
            world.cluster.stop(node_id)
            while_down(node_id)
            restart_nodes(world, [node_id])
            if not world.until(partial(caught_up, world, node_id), CATCH_UP_TIMEOUT_S):
                if world.stopping.is_set():
                    break
                raise FaultError(
                    f"{node_id} did not catch up within {CATCH_UP_TIMEOUT_S:.0f} s of its restart: see its log"
                )
        when_back()
    return Injection(targets, lambda: restart_nodes(world, targets))


def caught_up(world: World, node_id: str) -> bool:
    """Return whether the node serves a linearizable read."""
    try:
        with world.cluster.client(node_id, timeout_s=2.0) as client:
            client.logical.read("auth/token/lookup-self")
    except errors.HoldfastError:
        return False
    return True
