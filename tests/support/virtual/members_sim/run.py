"""Runs one seed: a single node grows, and then takes random steps. See tests/simulation/DESIGN.md."""

from collections.abc import Awaitable, Callable

from support.virtual.members_sim import recoveries, resizing, restores
from support.virtual.members_sim.world import MemberWorld
from support.virtual.replication_sim.runner import Result, simulate
from support.virtual.replication_sim.world import NotApplicable

Step = Callable[[MemberWorld], Awaitable[None]]

STEP_COUNT = 6

STEPS: dict[Step, int] = {
    resizing.add_member: 4,
    resizing.promote_member: 4,
    resizing.demote_member: 1,
    resizing.remove_member: 3,
    resizing.restart_member: 1,
    resizing.pause_members: 1,
    restores.restore_image: 6,
    recoveries.recover_from_stopped_majority: 1,
    recoveries.recover_from_paused_majority: 2,
    recoveries.recover_by_mistake: 2,
}
"""The steps and their weights."""


async def take_step(world: MemberWorld, step: Step) -> None:
    """Take a step, after which all members must serve. Raises NotApplicable."""
    await step(world)
    world.counts[f"step: {step.__name__}"] += 1
    await world.check_serving(world.members)
    world.take_images()


def run_scenario(scenario: Step, seed: int = 0) -> Result:
    """Run a scenario on a single node that serves, and then look for every acknowledged write."""

    async def run(world: MemberWorld) -> None:
        with world.streams.installed():
            await world.start()
            world.take_images()
            await scenario(world)
            for path in world.acknowledged:
                await world.require("loss", lambda path=path: world.check_has(world.members[0], path))

    return simulate(seed, MemberWorld, run, "simulate-members")


async def _take_random_steps(world: MemberWorld) -> None:
    for _ in range(2):
        await take_step(world, resizing.add_member)
    taken = 0
    while taken < STEP_COUNT:
        try:
            await take_step(world, world.rng.choices(list(STEPS), list(STEPS.values()))[0])
        except NotApplicable:
            continue
        taken += 1


def run_seed(seed: int) -> Result:
    return run_scenario(_take_random_steps, seed)
