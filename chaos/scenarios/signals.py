"""Scenarios for the failure tolerance and the alert rules. The runner adds the checkers of readiness and alerts."""

from holdfast.chaos.checkers.signals import ToleranceHolds
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.nemesis.disks import full_disk, size_limited_disks
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.processes import kill
from holdfast.chaos.nemesis.services import AuditReceiver
from holdfast.chaos.nemesis.tolerance import exhaust_tolerance_at_random
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers

RECEIVER = AuditReceiver()
LIGHT_LOAD = (Audited(clients=1, rate=2.0, enable=RECEIVER.enable), Registers(clients=2, rate=5.0))

SCENARIOS = [
    Scenario(
        name="failure-tolerance",
        summary="From random states, as many nodes are killed as the reported failure tolerance; service continues.",
        nodes=5,
        workload=LIGHT_LOAD,
        timeline=[at(2 + 20 * trial, exhaust_tolerance_at_random(trial + 1, RECEIVER)) for trial in range(4)],
        duration_s=80,
        setup=[RECEIVER.setup],
        invariants=safe(ToleranceHolds()),
    ),
    Scenario(
        name="lasting-outages",
        summary="An audit outage, a partition, full disks and the loss of a majority each last until an alert fires.",
        workload=LIGHT_LOAD,
        timeline=[
            at(2, RECEIVER.failing(), until=22),
            at(28, isolate("follower"), until=52),
            at(56, full_disk("all", left_mib=24), until=78),
            at(84, kill("majority"), until=104),
        ],
        duration_s=106,
        needs=frozenset({Capability.PROMTOOL}),
        setup=[RECEIVER.setup, size_limited_disks(192)],
        node_config={"workers": 1},
    ),
    # In slow motion, the run outlasts the longest `for` of any rule.
    Scenario(
        name="quiet",
        summary="Clients use a cluster without faults, and no alert fires.",
        workload=LIGHT_LOAD,
        duration_s=35,
        needs=frozenset({Capability.PROMTOOL}),
        setup=[RECEIVER.setup],
    ),
]
