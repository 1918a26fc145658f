"""Runs an area's script once, to collect the states and the requests from which races are drawn."""

from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from support.virtual.races.steps import Comparison, Step, delete, read, write
from support.virtual.races.world import State, World

from holdfast.core.request import Response
from holdfast.proto.errors import HoldfastError


class Recording(NamedTuple):
    """A step without placeholders, and what it did in the script."""

    step: Step
    before: State
    after: State
    written: set[bytes]
    outcome: Response | HoldfastError


async def record(world: World, script: Sequence[Step]) -> list[Recording]:
    recordings: list[Recording] = []
    ca_file = Path(world.leader.running_node().base.config.cluster.tls.ca_file)
    values = {"<cluster-ca>": ca_file.read_text(), "<cluster-ca-key>": ca_file.with_suffix(".key").read_text()}

    async def run(step: Step) -> None:
        before = world.save()
        outcome = await world.send(step, world.leader)
        after = world.save()
        recordings.append(Recording(step, before, after, after.changes_since(before), outcome))
        if step.is_undone:
            await world.restore(before)
        elif isinstance(outcome, Response):
            values.update({placeholder: select(outcome) for placeholder, select in step.saves.items()})
            for derived in _derive_steps(step, outcome):
                await run(derived.undone())

    for step in script:
        world.now_s += 1
        await run(step.resolve(values))
    return recordings


def _derive_steps(step: Step, response: Response) -> Iterator[Step]:
    """Yield requests about the lease, or the token and the entity, that a response has issued."""
    if response.lease_id:
        yield write("sys/leases/renew", lease_id=response.lease_id).optional()
        yield write("sys/leases/revoke", lease_id=response.lease_id, sync=True).compared(Comparison.NOTHING)
        yield write("sys/leases/revoke", lease_id=response.lease_id, sync=False)
    if "/login" in step.path and response.auth and (token := response.auth["client_token"]):
        yield step.optional()
        yield read("auth/token/lookup-self").using(token=token)
        yield write("auth/token/renew-self").using(**{**step.options, "token": token}).optional()
        yield write("auth/token/revoke", token=token)
        yield write(f"identity/entity/id/{response.auth['entity_id']}", disabled=True)
        yield delete(f"identity/entity/id/{response.auth['entity_id']}")
