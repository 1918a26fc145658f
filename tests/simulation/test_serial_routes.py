"""With slow commits, copies of a sample request share their commits, or the route has a reason not to."""

import asyncio
from collections import Counter
from fnmatch import fnmatch

import pytest
from support.virtual.races.run import AREAS, run_case
from support.virtual.races.script import record
from support.virtual.races.world import Place, World

from holdfast.core.request import Response

COMMIT_S = 0.07

SERIAL = {
    "update auth/*/login/*": "parallel guesses must count towards the lockout like sequential ones",
    "update */tidy*": "copies would delete the same records",
    "update identity/entity/batch-delete": "copies would delete the same records",
    "update auth/m/role/*/destroy": "copies would delete the same secret ID",
    "update m/issuers/import/*": "issuers and keys are unique",
    "update m/config/ca": "issuers and keys are unique",
    "update */reload/*": "it replaces a running process or connection",
    "update m/reset/*": "it replaces a connection",
    "update sys/audit-verify": "each copy reads the whole log",
    "read kv/data/*": "a wrapped read queues with the secret's writes, which could otherwise starve it",
    **dict.fromkeys(
        ("update */sign-intermediate", "update */cross-sign", "update auth/m/role/*/tag", "update sys/join-token"),
        "an operator's occasional step keeps the default",
    ),
}
"""The reasons of serial routes whose copies change no common record. For all others, that record is the reason."""


async def find_serial_routes(world: World, copies: int) -> set[str]:
    recordings = await record(world, world.area.script)
    consensus = world.leader.running_node().consensus.instrumented
    propose = consensus.propose
    finished: list[int] = []  # for each commit, the length of the chain of commits that it ends
    changes = Counter()

    async def propose_slowly(batch, **options):
        changes.update([*(put.key for put in batch.puts), *batch.deletes])
        position = max(finished, default=0) + 1
        outcome, _ = await asyncio.gather(propose(batch, **options), asyncio.sleep(COMMIT_S))
        finished.append(position)
        return outcome

    async def is_needlessly_serial(recording, count: int) -> bool:
        await world.restore(recording.after)
        changes.clear()
        finished.clear()
        await asyncio.gather(*(world.send(recording.step, world.leader) for _ in range(count)))
        commits = max(finished, default=0)
        world.counts["bursts"] += 1
        is_repetition = recording.written and len(changes) < count  # later copies find their object already changed
        return commits > count / 2 and not is_repetition and max(changes.values(), default=0) <= 1

    consensus.propose = propose_slowly
    served = [one for one in recordings if isinstance(one.outcome, Response)]
    served = [one for one in served if one.written or one.step.operation == "update"]
    writes = {f"{one.step.operation} {one.step.path}": one for one in sorted(served, key=lambda one: bool(one.written))}
    return {name for name, recording in writes.items() if await is_needlessly_serial(recording, copies)}


@pytest.mark.parametrize(
    ("area", "copies"),
    [("auth-approle", 8), *(pytest.param(area, 100, marks=pytest.mark.exhaustive) for area in AREAS)],
)
def test_serial_route_has_a_reason(area: str, copies: int) -> None:
    serial = set()

    async def scenario(world: World) -> None:
        serial.update(await find_serial_routes(world, copies))

    result = run_case(area, Place.LEADER, 1, scenario)
    assert not result.violation, result.report()
    assert result.counts["bursts"]
    assert not [route for route in serial if not any(fnmatch(route, pattern) for pattern in SERIAL)]
