"""Nodes of an older installation are replaced one by one by the present one under load, and leadership moves between
old and new. Needs that installation: `holdfast-chaos run rolling-upgrade --from FOLDER`."""

from __future__ import annotations

from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.processes import restart_each
from holdfast.chaos.previous_version import described
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens
from holdfast.chaos.world import World
from holdfast.client.local_node import daemon_command

# An upgrade in place: nodes that began on an older installation are restarted one by one on the present one.


def begin_on_the_former(world: World) -> None:
    """For a scenario's `setup`: every node starts on the older installation. Raises FaultError where there is none."""
    if world.former is None:
        raise FaultError("no older installation was named")
    for node in world.cluster.nodes.values():
        node.daemon = [str(world.former), *daemon_command()[1:]]
    world.history.note("runner", "former", value=described(world.former))


@fault("rolling upgrade")
def rolling_upgrade(world: World) -> Injection:
    """A rolling restart in which each node comes back on the present installation. Between two nodes leadership moves,
    so that old and new nodes lead each other."""

    def upgrade(node_id: str) -> None:
        world.cluster.nodes[node_id].daemon = daemon_command()

    return restart_each(world, upgrade, lambda: step_down().inject(world))


SCENARIOS = [
    Scenario(
        name="rolling-upgrade",
        summary="Nodes are upgraded one by one from an older installation, under load.",
        workload=[Registers(clients=4), Tokens(), Audited()],
        timeline=[at(3, rolling_upgrade()), at(26, step_down())],
        duration_s=30,
        setup=[begin_on_the_former],
        upgrades=True,
        invariants=safe(RevokedStaysRevoked(), EverythingAudited()),
    )
]
