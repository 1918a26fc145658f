"""Runs one seed of a scenario on virtual time, and turns what went wrong into a result."""

import asyncio
import traceback
from collections import Counter
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from unittest import mock

from support.virtual.replication_sim.environment import SimulationLoop, Trace, Violation, simulated_environment
from support.virtual.replication_sim.topology import activate_over
from support.virtual.replication_sim.world import BaseWorld

from holdfast.server.replication import activation


@dataclass(frozen=True)
class Result:
    """The outcome of one seed.

    violation: empty if every invariant held.
    counts: how often each step and each notable event happened.
    target: the make target that runs the scenario.
    """

    seed: int
    violation: str
    trace: list[str]
    counts: Counter[str]
    target: str

    def report(self) -> str:
        """Return the steps of a failed run, its violation, and the command that replays it."""
        replay = f"make {self.target} SEEDS={self.seed}:{self.seed}"
        return "\n".join((*self.trace, f"seed {self.seed}: {self.violation}", f"replay: {replay}"))


def simulate[W: BaseWorld](
    seed: int, create_world: Callable[[int, Path, Trace], W], scenario: Callable[[W], Awaitable[None]], target: str
) -> Result:
    with asyncio.Runner(loop_factory=SimulationLoop) as runner:
        loop = runner.get_loop()
        trace = Trace(loop)
        with simulated_environment(loop, trace) as folder:
            world = create_world(seed, folder, trace)
            with mock.patch.object(activation, "activate", activate_over(world)):
                violation = runner.run(_find_violation(world, scenario))
    return Result(seed, violation, trace.lines, world.counts, target)


async def _find_violation[W: BaseWorld](world: W, scenario: Callable[[W], Awaitable[None]]) -> str:
    try:
        await scenario(world)
        world.raise_violations()
    except Violation as violation:
        return str(violation)
    except Exception as error:  # noqa: BLE001 - reported with the steps that led to it
        world.trace.add(traceback.format_exc())
        return next(iter(world.trace.violations), f"unexpected {type(error).__name__}: {error}")
    finally:
        for cluster in world.clusters:
            cluster.crash()
            await cluster.wait_until_stopped()
    return ""
