"""Scenarios in which a server that some mounts depend on fails."""

from dataclasses import replace

from holdfast.chaos.checkers.availability import NoFailedRequest, ServesThrough
from holdfast.chaos.checkers.stability import NoElection
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.contract import FaultError
from holdfast.chaos.nemesis.services import KubernetesApi
from holdfast.chaos.scenario import ALONE, Scenario, at, do
from holdfast.chaos.workload.pod_logins import PodLogins
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.world import World

BROKEN_API = KubernetesApi("chaos-kubernetes-east")
HEALTHY_API = KubernetesApi("chaos-kubernetes-west")
HANGS = BROKEN_API.hanging()

AFFECTED = PodLogins("east", lambda: BROKEN_API.address, mounts=20, clients=100, pause_s=4, timeout_s=40)
UNAFFECTED = PodLogins("west", lambda: HEALTHY_API.address, timeout_s=4)
"""Its timeout is shorter than that of a call that hangs, so a login fails if it has to wait for one."""


def wait_for_open_breakers(world: World) -> None:
    """Wait until the leader reports an open breaker for exactly the affected mounts."""
    expected = {f"auth/{AFFECTED.name}-{number}/" for number in range(AFFECTED.mounts)}

    def are_open() -> bool:
        with world.cluster.client(*filter(None, [world.cluster.leader()])) as client:
            report = client.logical.read("sys/destinations").data or {}
        rows = [row for row in report["destinations"] if row["node_id"] == report["node_id"]]
        return {row["mount"] for row in rows if row["state"] == "open"} == expected

    if not world.until(are_open, 15, every_s=0.5):
        raise FaultError("the leader's open circuit breakers are not those of the affected mounts")


def log_in_everywhere(world: World) -> None:
    """Log in once at each affected mount, on each node."""
    for node_id in world.cluster.nodes:
        with world.cluster.client(node_id, max_retries=0) as client:
            for mount in range(AFFECTED.mounts):
                AFFECTED.log_in(client, mount)


OUTAGE = Scenario(
    name="dependency-outage",
    summary="The Kubernetes API of twenty mounts hangs; another mount serves every login, and the twenty recover.",
    workload=[AFFECTED, UNAFFECTED, Registers(clients=2)],
    timeline=[
        at(4, HANGS, until=46),
        # A pod's login waits 15 s on a follower, and then as long on the leader.
        at(42, do("the circuit breakers are open", wait_for_open_breakers)),
        at(51, do("the affected mounts serve again", log_in_everywhere)),
    ],
    duration_s=54,
    tags=frozenset({ALONE}),
    setup=[BROKEN_API.setup, HEALTHY_API.setup],
    invariants=safe(
        NoFailedRequest(UNAFFECTED.name, ("login",)),
        NoElection(HANGS.name),
        ServesThrough(HANGS.name, within_s=3, pause_s=3),
    ),
)

SCENARIOS = [
    OUTAGE,
    replace(
        OUTAGE,
        name="dependency-outage-workers",
        summary="The Kubernetes API of twenty mounts hangs, on nodes with workers.",
        node_config={"workers": 1},
    ),
]
