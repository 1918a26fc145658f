"""Trials of the reported failure tolerance: impair some nodes, kill as many more as it allows, and try the service."""

from collections.abc import Mapping, Sequence
from contextlib import ExitStack, suppress
from typing import Literal

from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.processes import caught_up, restart_nodes
from holdfast.chaos.nemesis.services import AuditReceiver
from holdfast.chaos.nemesis.targets import resolve
from holdfast.chaos.world import World
from holdfast.client import errors

State = Literal["sealed", "audit hangs", "killed", "paused", "isolated"]

VOTING: tuple[State, ...] = ("sealed", "audit hangs")
ABSENT: tuple[State, ...] = ("killed", "paused", "isolated")

REPORT_DELAY_S = 20.0
"""How long the tolerance may be outdated: an election, and autopilot's `last_contact_threshold` of 10 s."""

SERVICE_TIMEOUT_S = 20.0
RECOVERY_TIMEOUT_S = 60.0


@fault("impair {count} random nodes, then exhaust the failure tolerance", Capability.NETNS, Capability.DROP)
def exhaust_tolerance_at_random(world: World, count: int, receiver: AuditReceiver) -> Injection:
    """Run a trial with `count` nodes in random states that leave a majority. receiver: the only audit device."""
    rng = world.rng("tolerance", str(next(world.draws)))
    states: dict[str, State] = {}
    for node_id in rng.sample(sorted(world.cluster.nodes), count):
        states[node_id] = rng.choice(VOTING + ABSENT if _count_spare_votes(world, states) else VOTING)
    return _run_trial(world, states, receiver)


@fault("seal the followers, then exhaust the failure tolerance")
def exhaust_tolerance_with_sealed_followers(world: World) -> Injection:
    """Run a trial in which only the leader is unsealed."""
    return _run_trial(world, dict.fromkeys(resolve(world, "followers"), "sealed"), None)


def _run_trial(world: World, states: Mapping[str, State], receiver: AuditReceiver | None) -> Injection:
    """Run one trial and heal it. The details are for the checker `tolerance-holds`."""
    nodes = sorted(world.cluster.nodes)
    if not world.until(lambda: all(caught_up(world, node) for node in nodes), RECOVERY_TIMEOUT_S, every_s=0.5):
        raise FaultError("not every node served before the trial: see their logs")
    intact = [node_id for node_id in nodes if node_id not in states]
    expected = min(_count_spare_votes(world, states), len(intact) - 1)
    with ExitStack() as healing:
        healing.callback(restart_nodes, world, nodes)
        _impair(world, states, receiver, healing)
        tolerance = _read_tolerance(world, intact, expected)
        leader = world.cluster.leader()
        # The worst case: each of these costs both a vote and a ready node, and the first also an election.
        victims = sorted(intact, key=lambda node_id: node_id != leader)[:tolerance]
        world.cluster.kill(*victims)
        survivors = [node_id for node_id in intact if node_id not in victims] or list(states)
        served = world.until(lambda: _serves(world, survivors), SERVICE_TIMEOUT_S, every_s=0.5)
    details = {"states": dict(states), "tolerance": tolerance, "expected": expected, "served": served}
    return Injection(victims, details=details)


def _count_spare_votes(world: World, states: Mapping[str, State]) -> int:
    return (len(world.cluster.nodes) - 1) // 2 - sum(state in ABSENT for state in states.values())


def _impair(world: World, states: Mapping[str, State], receiver: AuditReceiver | None, healing: ExitStack) -> None:
    def select(state: State) -> list[str]:
        return [node_id for node_id in states if states[node_id] == state]

    for node_id in select("sealed"):
        with world.cluster.client(node_id, timeout_s=SERVICE_TIMEOUT_S) as client:
            client.sys.seal()
    if receiver is not None and (targets := select("audit hangs")):
        healing.callback(receiver.hanging(targets).inject(world).heal)
    for node_id in select("isolated"):
        healing.callback(isolate(node_id).inject(world).heal)
    for node_id in select("paused"):
        world.cluster.pause(node_id)
        healing.callback(world.cluster.resume, node_id)
    world.cluster.kill(*select("killed"))


def _read_tolerance(world: World, node_ids: Sequence[str], expected: int) -> int:
    """Return the reported tolerance as soon as it is the expected one, or else after REPORT_DELAY_S."""
    reports: list[int] = []

    def is_expected() -> bool:
        with suppress(errors.HoldfastError), world.cluster.client(*node_ids) as client:
            if (tolerance := client.sys.service_status().failure_tolerance) is not None:
                reports.append(tolerance)
        return reports[-3:] == [expected] * 3  # a new leader's first report may be low by chance

    world.until(is_expected, REPORT_DELAY_S, every_s=1.0)
    if not reports:
        raise FaultError(f"{', '.join(node_ids)} reported no failure tolerance within {REPORT_DELAY_S:.0f} s")
    return reports[-1]


def _serves(world: World, node_ids: Sequence[str]) -> bool:
    try:
        with world.cluster.client(*node_ids) as client:
            client.kv.put("tolerance", {"trial": "passed"})
            client.kv.get("tolerance")
    except errors.HoldfastError:
        return False
    return True
