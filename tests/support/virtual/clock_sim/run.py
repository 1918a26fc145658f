"""Runs a plan twice, with wrong clocks and with correct ones, and compares what is left and what still runs."""

import asyncio
import random
from dataclasses import dataclass, field, replace
from functools import cache, partial

from support.virtual.clock_sim.world import DAY_S, HOUR_S, ROUND_S, YEAR_S, World, run_world
from support.virtual.replication_sim.environment import Violation
from support.virtual.replication_sim.runner import Result

ERRORS_S = (HOUR_S, 30 * DAY_S, YEAR_S, 10 * YEAR_S)
EVENTS = ("nothing", "election", "restart of those nodes", "restart of all nodes")


@dataclass(frozen=True, kw_only=True)
class Plan:
    """wrong: the nodes whose clock is wrong, of which 0 is the leader. event: what happens as the clocks step."""

    nodes: int
    wrong: tuple[int, ...]
    error_s: int
    event: str

    @property
    def is_minority(self) -> bool:
        return 2 * len(self.wrong) < self.nodes


@dataclass
class Observed:
    removed_records: int = 0
    retained: set[str] = field(default_factory=set)
    stalled: list[str] = field(default_factory=list)


def draw_plan(seed: int) -> Plan:
    rng = random.Random(seed)
    nodes, wrong = rng.choices([(3, 1), (5, 2), (3, 2), (3, 3), (1, 1)], [8, 1, 1, 1, 2])[0]
    first = rng.choice((0, 0, 1))
    return Plan(
        nodes=nodes,
        wrong=tuple((first + number) % nodes for number in range(wrong)),
        error_s=rng.choice(ERRORS_S) * rng.choice((1, 1, 1, -1)),
        event=rng.choice(EVENTS),
    )


def run_seed(seed: int) -> Result:
    return run_plan(draw_plan(seed), seed)


@cache
def _run_twin(plan: Plan) -> tuple[Observed, Result]:
    observed = Observed()
    return observed, run_world(partial(_observe, plan, observed), plan.nodes, seed=0)


def run_plan(plan: Plan, seed: int) -> Result:
    twin, result = _run_twin(replace(plan, error_s=0))
    if result.violation:
        return replace(result, seed=seed, violation=f"twin: {result.violation}")

    async def compare(world: World) -> None:
        own = Observed()
        await _observe(plan, own, world)
        _check(plan, own, twin)

    return run_world(compare, plan.nodes, seed)


async def _observe(plan: Plan, observed: Observed, world: World) -> None:
    world.trace.add(str(plan))
    world.counts.update((plan.event, f"{len(plan.wrong)} of {plan.nodes} clocks"))
    await world.start()
    await world.create_objects()
    records = world.list_records()
    await _inject(plan, world)
    world.set_clocks(world.clusters, 0)
    await asyncio.sleep(ROUND_S)
    observed.removed_records = len(records - world.list_records())
    observed.retained = await world.list_retained()
    observed.stalled = await _find_stalled(world)


async def _inject(plan: Plan, world: World) -> None:
    nodes = [world.leader, *world.followers]
    wrong = [nodes[number] for number in plan.wrong]
    world.set_clocks(wrong, plan.error_s)
    if plan.event == "election":
        await nodes[0].run(nodes[0].running_node().hand_over())
    elif plan.event != "nothing":
        await world.restart(wrong if plan.event == "restart of those nodes" else nodes)
    await asyncio.sleep(ROUND_S)


async def _find_stalled(world: World) -> list[str]:
    """Skip two days on all clocks, as an operator confirms, and return the daily schedules that do not run."""
    before = await world.read_schedules()
    world.set_clocks(world.clusters, 2 * DAY_S)
    await asyncio.sleep(3)
    await world.send("update", "sys/purge-hold/end")
    await asyncio.sleep(ROUND_S)
    after = await world.read_schedules()
    return [name for name in before if after[name] == before[name]]


def _check(plan: Plan, own: Observed, twin: Observed) -> None:
    if twin.stalled:
        raise Violation(f"twin: these do not run: {', '.join(twin.stalled)}")
    # Nothing tells a brief shutdown from a restart with all clocks slightly ahead.
    is_noticeable = plan.is_minority or not plan.event.startswith("restart") or plan.error_s != HOUR_S
    if is_noticeable and (destroyed := twin.retained - own.retained):
        raise Violation(f"destruction: only the twin has {', '.join(sorted(destroyed))}")
    if plan.is_minority and own.removed_records > twin.removed_records:
        raise Violation(f"removal: {own.removed_records} records are gone, but {twin.removed_records} in the twin")
    if own.stalled:
        raise Violation(f"schedules: these have not resumed: {', '.join(own.stalled)}")
