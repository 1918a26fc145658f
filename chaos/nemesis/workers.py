"""Faults of a node's worker processes. The scenario must configure `workers`."""

import contextlib
import os
import signal
from collections.abc import Sequence

from holdfast.chaos.metrics import scrape
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import Node, World

READY_S = 60.0
"""How long a fault waits for a node's workers to serve, and healing for a failed worker to be gone, in seconds."""

REMOTE_BATCHES_MIN = 30

FAR_MS = 20
"""The round-trip time from which a follower forwards its writes."""

_APPLIED_BATCHES = 'holdfast_batch_submissions_total{outcome="APPLIED"}'
_FORWARDS = 'holdfast_forwards_total{outcome="OK"}'


@fault("kill -9 a worker of {target}")
def kill_worker(world: World, target: Target) -> Injection:
    """Send SIGKILL to one serving worker of each target. The node must replace it."""
    return _signal_worker(world, target, signal.SIGKILL, resume=False)


@fault("pause a worker of {target} briefly")
def pause_worker(world: World, target: Target) -> Injection:
    """Send SIGSTOP to one serving worker of each target. Healing sends SIGCONT, and the worker must catch up."""
    return _signal_worker(world, target, signal.SIGSTOP, resume=True)


@fault("freeze a worker of {target}")
def freeze_worker(world: World, target: Target) -> Injection:
    """Send SIGSTOP to one serving worker of each target, and never resume it. The node must kill and replace it."""
    return _signal_worker(world, target, signal.SIGSTOP, resume=False)


def _signal_worker(world: World, target: Target, number: signal.Signals, *, resume: bool) -> Injection:
    targets = resolve(world, target)
    nodes = [world.cluster.nodes[node_id] for node_id in targets]
    _wait_for_workers(world, nodes)
    victims = [(node, world.rng("worker", node.node_id).choice(node.worker_pids)) for node in nodes]
    for _, pid in victims:
        os.kill(pid, number)

    def heal() -> None:
        for node, pid in victims:
            if resume and pid in node.worker_pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)
        gone = resume or world.until(lambda: not any(pid in node.worker_pids for node, pid in victims), READY_S)
        if not gone and not world.stopping.is_set():
            raise FaultError(f"a failed worker was not removed within {READY_S:.0f} s: see the node's log")

    return Injection(targets, heal)


def wait_for_all_workers(world: World) -> None:
    """Wait until the workers of every node serve. Raises FaultError."""
    _wait_for_workers(world, list(world.cluster.nodes.values()))


def _wait_for_workers(world: World, nodes: Sequence[Node]) -> None:
    if not world.until(lambda: all(_workers_serve(world, node) for node in nodes), READY_S, every_s=0.2):
        names = ", ".join(node.node_id for node in nodes)
        raise FaultError(f"the workers of {names} do not serve: set `workers` in the node configuration")


def wait_for_remote_batches(world: World) -> dict[str, float]:
    """Wait until the leader has applied more batches that followers or their workers evaluated. Raises FaultError.

    Without this step, a scenario would also pass if every write were forwarded. Far followers forward by design, so
    with distance their forwarded requests count too.
    """

    def count(*names: str) -> float:
        scraped = [scrape(world, node) for node in world.cluster.nodes.values()]
        return sum(metrics.get(name, 0) for metrics in scraped for name in names)

    has_distance = any(2 * link.delay_ms >= FAR_MS for link in world.links.state().quality.values())
    counted = (_APPLIED_BATCHES, _FORWARDS) if has_distance else (_APPLIED_BATCHES,)
    before = count(*counted)
    if not world.until(lambda: count(*counted) >= before + REMOTE_BATCHES_MIN, READY_S, every_s=0.5):
        raise FaultError(f"followers evaluated fewer than {REMOTE_BATCHES_MIN} writes in {READY_S:.0f} s")
    return {"remote_batches": count(_APPLIED_BATCHES)}


def _workers_serve(world: World, node: Node) -> bool:
    with contextlib.suppress(OSError):
        return 0 < scrape(world, node).get("holdfast_workers", 0) == len(node.worker_pids)
    return False
