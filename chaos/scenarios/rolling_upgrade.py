"""A rolling upgrade from an older installation under load, with leadership moving between old and new nodes.

Requires the older installation: `holdfast-chaos run rolling-upgrade --from FOLDER`.
Only `Applications` must see no failure. The other clients are pinned to one node and do not retry, so they fail while
it is stopped or sealed, or knows no leader.
"""

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from holdfast.chaos.checkers.availability import NoFailedRequest
from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.load_balancer import LoadBalancer
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.membership import step_down
from holdfast.chaos.nemesis.processes import restart_each
from holdfast.chaos.nemesis.workers import wait_for_remote_batches
from holdfast.chaos.previous_version import describe_installation
from holdfast.chaos.scenario import Scenario, Workload, at, do
from holdfast.chaos.workload.applications import Applications
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens
from holdfast.chaos.world import World
from holdfast.client.local.node import daemon_command

# An in-place upgrade: nodes start on the older installation and are restarted one by one on the current one.


def start_on_previous_version(world: World) -> None:
    """Start every node on the older installation, as a `setup` function. Raises FaultError if none is set."""
    if world.former is None:
        raise FaultError("this scenario needs an older Holdfast installation to upgrade from; specify it with --from")
    for node in world.cluster.nodes.values():
        node.daemon = [str(world.former), *daemon_command()[1:]]
    world.history.note("runner", "former", value=describe_installation(world.former))


@fault("rolling upgrade")
def rolling_upgrade(world: World, balancer: LoadBalancer | None = None) -> Injection:
    """Restart each node on the current installation, and meanwhile take it out of the load balancer, if there is one.

    Leadership is transferred after each node, so that both old and new nodes lead a mixed cluster.
    """

    def upgrade(node_id: str) -> None:
        world.cluster.nodes[node_id].daemon = daemon_command()

    @contextmanager
    def out_of_service(node_id: str) -> Iterator[None]:
        if balancer is not None:
            balancer.drain(world, node_id)
        yield
        if balancer is not None:
            balancer.restore(world, node_id)

    return restart_each(world, upgrade, lambda: step_down().inject(world), out_of_service)


def raise_feature_level(world: World) -> Mapping[str, Any]:
    """Raise the feature level, and return once followers evaluate writes. Raises FaultError if they do not."""
    with world.cluster.client(timeout_s=30.0) as client:
        client.logical.write("sys/feature-level", {})
    return wait_for_remote_batches(world)


def _scenario(name: str, summary: str, balancer: LoadBalancer | None, *workloads: Workload) -> Scenario:
    return Scenario(
        name=name,
        summary=summary,
        workload=[Applications(balancer), *workloads, Tokens(), Audited()],
        timeline=[
            at(3, rolling_upgrade(balancer)),
            at(22, do("the feature level is raised", raise_feature_level)),
            at(26, step_down()),
        ],
        duration_s=30,
        setup=[start_on_previous_version],
        needs=frozenset(() if balancer is None else (Capability.HAPROXY, Capability.NETNS)),
        upgrades=True,
        invariants=safe(NoFailedRequest(), RevokedStaysRevoked(), EverythingAudited()),
    )


SCENARIOS = [
    _scenario(
        "rolling-upgrade",
        "Nodes are upgraded one by one from an older installation; clients with every address see no failure.",
        None,
        Registers(clients=4),
    ),
    _scenario(
        "rolling-upgrade-behind-proxy",
        "Nodes are drained in HAProxy and upgraded one by one; Vault clients without retries see no failure.",
        LoadBalancer("http"),
    ),
]
