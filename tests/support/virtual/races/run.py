"""One seed: an area, a place, and a number of races drawn from the area's script."""

import copy
import socket
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import Never
from unittest import mock

from support.pytest_plugins import cheap_secrets
from support.virtual.races.plugin_areas import PLUGIN_AREAS
from support.virtual.races.race import Race, Subject, run_alone
from support.virtual.races.script import Recording, record
from support.virtual.races.steps import delete
from support.virtual.races.system_areas import SYSTEM_AREAS
from support.virtual.races.world import NAMESPACE, Place, State, World
from support.virtual.replication_sim.runner import Result, simulate

from holdfast.cluster.clock import ClusterClock
from holdfast.server.audit import settings as audit_settings
from holdfast.server.clock.purge_hold import PurgeHold
from holdfast.server.config import AuditSettings
from holdfast.server.inconsistencies import Inconsistencies
from holdfast.storage.keys import KeyClass

AREAS = PLUGIN_AREAS | SYSTEM_AREAS
PLACES = tuple(Place)

SUBJECTS = 8
"""The number of requests or jobs that a seed interrupts."""

EXTRA_SUBJECTS_MAX = 40
"""How many more a seed tries while it has not compared any race with a serial order."""

RIVALS_TRIED = 4
POSITIONS_MAX = 4
DELAYS_S = (0, 2 * 3600, 40 * 86_400, 400 * 86_400)
"""How long after the last request a background job runs."""


def case_of(seed: int) -> tuple[str, Place]:
    """Return a seed's area and place. Consecutive seeds go through all combinations."""
    lap, index = divmod(seed, len(AREAS))
    area = list(AREAS)[index]
    place = PLACES[(lap + index) % len(PLACES)]
    return area, Place.LEADER if (area, place) == ("import", Place.SECONDARY) else place  # a secondary rejects imports


def run_seed(seed: int) -> Result:
    return run_case(*case_of(seed), seed)


async def run_races(world: World, subjects: int = SUBJECTS) -> None:
    script = list(world.area.script)
    if world.chance(0.5):
        world.trace.add("in Vault mode")
        await world.enable_vault_mode()
    if world.area.in_namespaces and world.chance(0.3):
        world.trace.add("in a namespace")
        await world.enter_namespace()
        script.append(delete(f"sys/namespaces/{NAMESPACE}").using(namespace="").undone())
    await world.replicate()
    recordings = await record(world, script)
    for drawn in range(subjects + EXTRA_SUBJECTS_MAX):
        if drawn >= subjects and world.counts["compared with serial orders"]:
            return
        is_job = world.place is Place.BACKGROUND or (world.place is Place.SECONDARY and world.chance(0.15))
        state, subject = await _draw_job(world, recordings) if is_job else _draw_request(world, recordings)
        await _interrupt(world, recordings, state, subject)


def run_case(area: str, place: Place, seed: int, scenario: Callable[[World], Awaitable[None]] = run_races) -> Result:
    async def run(world: World) -> None:
        world.trace.add(f"{area}: {place}")
        with _isolated(world):
            await world.start()
            await scenario(world)

    return simulate(seed, partial(World, AREAS[area], place), run, "simulate-races")


def _reject_network(*_arguments: object, **_options: object) -> Never:
    raise ConnectionRefusedError("the simulation has no network")


@contextmanager
def _isolated(world: World) -> Iterator[None]:
    """Stop the wall clock and disconnect the network: without its configuration, a plugin calls a default endpoint."""
    replacements: tuple[tuple[object, str, object], ...] = (
        (ClusterClock, "now_s", lambda _clock: world.now_s),
        (PurgeHold, "_begin", lambda _hold, *_step: None),  # purges must race too, and the clock steps to reach them
        (audit_settings, "DiscardingAuditSettings", AuditSettings),  # a device that writes needs a thread
        (Inconsistencies, "report", lambda _self, found: world.inconsistencies.append(found)),
        (time, "sleep", lambda _seconds: None),
        (socket, "getaddrinfo", _reject_network),
        *((socket.socket, name, _reject_network) for name in ("connect", "connect_ex", "sendto")),
    )
    cheap_secrets.hash_quickly()
    with ExitStack() as stack, world.interleaver.installed(), cheap_secrets.keys_made_before():
        for owner, name, value in replacements:
            stack.enter_context(mock.patch.object(owner, name, value))
        external = vars(world.area.external)
        stack.callback(external.update, copy.deepcopy(external))
        yield


def _draw_request(world: World, recordings: Sequence[Recording]) -> tuple[State, Subject]:
    """Return a request, mostly with the state that its sample was written for."""
    weights = [3 if one.written else 1 for one in recordings]
    [chosen] = world.rng.choices(recordings, weights)
    [state] = world.rng.choices([chosen.before, chosen.after, world.rng.choice(recordings).after], [6, 2, 1])
    return state, chosen.step


async def _draw_job(world: World, recordings: Sequence[Recording]) -> tuple[State, Subject]:
    """Return a job, mostly one that has something to write in the returned state."""
    state = world.rng.choice([one for one in recordings if one.written]).after
    state = replace(state, now_s=state.now_s + world.rng.choice(DELAYS_S))
    await world.restore(state)
    candidates: list[tuple[State, Subject]] = []
    weights = []
    for name in world.rng.sample(list(world.jobs), len(world.jobs)):
        commits = world.commits
        candidates.append((world.save(), name))
        reads = world.interleaver.begin({})
        await world.run_job(name)
        weights.append(len(reads) * (20 if world.commits > commits else 1))
    return world.rng.choices(candidates, weights)[0]


async def _interrupt(world: World, recordings: Sequence[Recording], state: State, subject: Subject) -> None:
    """Find a rival that changes what the subject reads, and run it just before and after such reads."""
    world.trace.add(f"{subject}")
    reads, commits = await run_alone(world, state, subject)
    writes = [one for one in recordings if one.written]
    overlaps = [sum(read.is_affected_by(one.written) for read in set(reads)) for one in writes]
    for rival in world.rng.choices(writes, [0.05 + min(count, 3) ** 2 for count in overlaps], k=RIVALS_TRIED):
        is_shared = all(key.startswith(KeyClass.SHARED.value) for key in rival.written)
        race = Race(world, state, subject, commits, rival.step, world.primary if is_shared else world.leader)
        world.trace.add(f"  against {rival.step}")
        written = await race.find_rival_writes()
        affected = [number for number, read in enumerate(reads) if read.is_affected_by(written)]
        positions = sorted({*affected, *(number - 1 for number in affected if number)})
        for position in world.rng.sample(positions, min(len(positions), POSITIONS_MAX)):
            world.trace.add(f"    after read {position} of {len(reads)}")
            await race.check(position)
        if positions:
            return
