"""Overload scenarios: load from unauthenticated clients, and from one tenant."""

from holdfast.chaos.checkers.availability import NoFailedRequest, ServesThrough
from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.stability import NoElection, NoSeal
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.load_balancer import LoadBalancer
from holdfast.chaos.nemesis.flood import enable_logins, flood
from holdfast.chaos.nemesis.noisy_tenant import enable_certificates, noisy_tenant
from holdfast.chaos.nemesis.workers import wait_for_all_workers
from holdfast.chaos.scenario import ALONE, Scenario, at, do
from holdfast.chaos.workload.applications import Applications
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.world import World

FLOOD = flood("all")
NOISE = noisy_tenant("all")


class _ApplicationsOnWorkers(Applications):
    """Delays the timeline until the workers serve. Otherwise the load would reach the main processes instead."""

    def prepare(self, world: World) -> None:
        wait_for_all_workers(world)
        super().prepare(world)


def _noisy_tenant(name: str, summary: str, workers: int) -> Scenario:
    balancer = LoadBalancer("tcp")  # its clients do not retry
    applications = _ApplicationsOnWorkers if workers else Applications
    return Scenario(
        name=name,
        summary=summary,
        workload=[applications(balancer, rate=5.0)],
        timeline=[at(0, do("a PKI mount is enabled", enable_certificates)), at(3, NOISE, until=28)],
        duration_s=34,
        tags=frozenset({ALONE}),
        reseal=False,
        needs=frozenset({Capability.HAPROXY, Capability.NETNS}),
        node_config={"workers": workers},
        invariants=safe(NoElection(NOISE.name), NoSeal(NOISE.name), NoFailedRequest()),
    )


SCENARIOS = [
    # Timeouts and limits are the defaults.
    Scenario(
        name="unauthenticated-flood",
        summary="Expensive unauthenticated requests flood every node on every protocol; authenticated reads continue.",
        workload=[Registers(clients=3, rate=10.0, reads=0.8, cas=0.1), Audited()],
        timeline=[at(0, do("password logins are enabled", enable_logins)), at(2, FLOOD, until=22)],
        duration_s=26,
        tags=frozenset({ALONE}),
        reseal=False,
        invariants=safe(
            NoElection(FLOOD.name),
            NoSeal(FLOOD.name),
            ServesThrough(FLOOD.name, within_s=3, pause_s=3, served=("read",)),
            EverythingAudited(),
        ),
    ),
    _noisy_tenant("noisy-tenant", "One token overloads every node; no request of another tenant fails.", workers=0),
    _noisy_tenant("noisy-tenant-workers", "Like noisy-tenant, with two workers on each node.", workers=2),
]
