"""Network faults: partitions, degraded links and flapping links."""

import threading

from holdfast.chaos.hosts.contract import Capability, Link, LinkImpairment
from holdfast.chaos.nemesis import partitions
from holdfast.chaos.nemesis.contract import Fault, FaultError, Injection, fault, format_argument
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World


@fault("isolate {target}", Capability.DROP)
def isolate(world: World, target: Target) -> Injection:
    """Cut each target off from all other nodes. Clients can still reach it."""
    nodes = resolve(world, target)
    return _cut(world, nodes, partitions.isolated(nodes, _all_nodes(world)))


@fault("deafen {target}", Capability.DROP_ONEWAY)
def deafen(world: World, target: Target) -> Injection:
    """Create an asymmetric partition: the targets can send to other nodes but cannot receive from them."""
    nodes = resolve(world, target)
    return _cut(world, nodes, partitions.deaf(nodes, _all_nodes(world)))


@fault("silence {target}", Capability.DROP_ONEWAY)
def silence(world: World, target: Target) -> Injection:
    """Create an asymmetric partition: the targets can receive from other nodes but cannot send to them."""
    nodes = resolve(world, target)
    return _cut(world, nodes, partitions.mute(nodes, _all_nodes(world)))


@fault("part {target} from the rest", Capability.DROP)
def part(world: World, target: Target) -> Injection:
    """Partition the targets from the other nodes. With `part("minority")`, the leader stays in the majority."""
    return _part(world, resolve(world, target))


@fault("part leader with a minority", Capability.DROP)
def part_leader_with_minority(world: World) -> Injection:
    """Partition the leader into the largest possible minority."""
    count = len(world.cluster.nodes)
    if count < 3:
        raise FaultError("partitioning the leader into a minority requires at least three nodes")
    return _part(world, [*resolve(world, "leader"), *resolve(world, "followers")[: (count - 1) // 2 - 1]])


@fault("bridge", Capability.DROP)
def bridge(world: World) -> Injection:
    """Partition the cluster into two halves, with one follower that reaches both."""
    [middle] = resolve(world, "follower")
    others = [node for node in _all_nodes(world) if node != middle]
    half = len(others) // 2
    return _cut(world, [middle], partitions.bridge(middle, others[:half], others[half:]))


@fault("ring", Capability.DROP)
def ring(world: World) -> Injection:
    """Partition the cluster so that each node reaches only its two neighbours."""
    nodes = _all_nodes(world)
    world.rng("ring", str(next(world.draws))).shuffle(nodes)
    return _cut(world, nodes, partitions.ring(nodes))


def degrade(target: Target, *, outgoing_only: bool = False, **quality: float) -> Fault:
    """Impair the links between the targets and other nodes, in both directions unless `outgoing_only` is set.

    Example: `degrade("leader", delay_ms=200, jitter_ms=50, loss=0.02)`.
    """
    impairment = LinkImpairment(**quality)

    def inject(world: World) -> Injection:
        nodes = resolve(world, target)
        outgoing = {Link(node, other) for node in nodes for other in world.cluster.nodes if other != node}
        links = outgoing if outgoing_only else outgoing | {Link(link.target, link.source) for link in outgoing}
        return Injection(nodes, world.links.shape(dict.fromkeys(links, impairment)), _details(links))

    packets = impairment.loss or impairment.duplicate or impairment.reorder or impairment.corrupt
    description = ", ".join(f"{key} {value:g}" for key, value in quality.items())
    needs = frozenset({Capability.PACKETS if packets else Capability.DELAY})
    return Fault(f"degrade {format_argument(target)} ({description})", inject, needs)


@fault("flapping links of {target}", Capability.DROP)
def flapping(world: World, target: Target, *, down_s: float = 0.5, up_s: float = 1.0) -> Injection:
    """Repeatedly cut and restore the targets' links to other nodes until healed. Times are in scenario seconds."""
    nodes = resolve(world, target)
    links = partitions.isolated(nodes, _all_nodes(world))
    stop = threading.Event()

    def flap() -> None:
        while not stop.is_set():
            release = world.links.cut(links)
            stop.wait(down_s / world.time_scale)
            release()
            stop.wait(up_s / world.time_scale)

    thread = threading.Thread(target=flap, name="flapping", daemon=True)
    thread.start()

    def heal() -> None:
        stop.set()
        thread.join()

    return Injection(nodes, heal, _details(links))


def _all_nodes(world: World) -> list[str]:
    return sorted(world.cluster.nodes)


def _part(world: World, side: list[str]) -> Injection:
    return _cut(world, side, partitions.between(side, [node for node in _all_nodes(world) if node not in side]))


def _cut(world: World, nodes: list[str], links: frozenset[Link]) -> Injection:
    """Drop all traffic on these links until the fault is healed."""
    return Injection(nodes, world.links.cut(links), _details(links))


def _details(links: frozenset[Link] | set[Link]) -> dict[str, list[str]]:
    return {"links": sorted(f"{link.source}>{link.target}" for link in links)}
