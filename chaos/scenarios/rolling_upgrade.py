"""A rolling upgrade from an older installation under load, with leadership moving between old and new nodes.

Requires the older installation: `holdfast-chaos run rolling-upgrade --from FOLDER`.
"""

from __future__ import annotations

from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.processes import restart_each
from holdfast.chaos.previous_version import describe_installation
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens
from holdfast.chaos.world import World
from holdfast.client.local_node import daemon_command

# An in-place upgrade: nodes start on the older installation and are restarted one by one on the current one.


def start_on_previous_version(world: World) -> None:
    """Start every node on the older installation, as a `setup` function. Raises FaultError if none is set."""
    if world.former is None:
        raise FaultError("this scenario needs an older Holdfast installation to upgrade from; specify it with --from")
    for node in world.cluster.nodes.values():
        node.daemon = [str(world.former), *daemon_command()[1:]]
    world.history.note("runner", "former", value=describe_installation(world.former))


@fault("rolling upgrade")
def rolling_upgrade(world: World) -> Injection:
    """Restart each node on the current installation.

    Leadership is transferred after each node, so that both old and new nodes lead a mixed cluster.
    """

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
        setup=[start_on_previous_version],
        upgrades=True,
        invariants=safe(RevokedStaysRevoked(), EverythingAudited()),
    )
]
