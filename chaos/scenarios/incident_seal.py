"""Replays the incident at Spotify (January 2023), in which a cluster sealed itself during provider maintenance.

Operator response times are fixed by the scenario. The run measures the nodes' behaviour and the number of manual
steps.
"""

from collections.abc import Sequence
from typing import Any

from holdfast.chaos.checkers.contract import Checker, Measure
from holdfast.chaos.checkers.final_state import Recovers, ReplicasAgree
from holdfast.chaos.checkers.linearizable import Linearizable
from holdfast.chaos.checkers.seal_on_quorum_loss import SealsInTime
from holdfast.chaos.checkers.simple import NothingLost, NothingSealed, NothingStale
from holdfast.chaos.incident_timeline import (
    WRITES,
    Finder,
    Incident,
    TimelineEntry,
    first_rejected,
    first_served,
    healed,
    remark,
    sealed,
    step,
)
from holdfast.chaos.incidents.operator_steps import (
    PEOPLE,
    RUNBOOK_STEPS,
    SHARE_INPUTS,
    between_s,
    checks_seal_status,
    failed_requests,
    resets_unseal,
    submits_share,
)
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.processes import pause
from holdfast.chaos.nemesis.services import UnsealProvider
from holdfast.chaos.scenario import Scenario, Step, at, do
from holdfast.chaos.workload.registers import Registers

NODES = ("node-1", "node-2", "node-3", "node-4", "node-5")
MINUTE_S = 60.0
TIME_SCALE = 60.0
GRACE_S = 3.0
"""`seal.quorum_loss_grace` in real seconds. The scenario runs 60 times faster than the incident, so this stands for
three minutes; the real cluster sealed after two.

With a shorter grace period, an election on a busy machine seals nodes that are not partitioned.
"""

PARTITION_S, HEALED_S = 15 * MINUTE_S, 25 * MINUTE_S
MAINTENANCE, ALONE = "the provider's maintenance begins", isolate("all")


def maintenance() -> Sequence[Step]:
    """Return the maintenance steps: one node pauses during migration, then all nodes are isolated for ten minutes."""
    return (
        at(0, do(MAINTENANCE, lambda _world: None)),
        at(2 * MINUTE_S, pause("node-5"), until=3 * MINUTE_S),
        at(PARTITION_S, ALONE, until=HEALED_S),
    )


NETWORK_BACK: Finder = healed(ALONE.name, "the network is back")
SERVED: Finder = first_served(NETWORK_BACK, "the first application write succeeds again")


def incident(*, attempt: Finder, emergency: Finder) -> Incident:
    """Return the real incident's timeline, for comparison with a run.

    attempt: finds the run's counterpart of the on-call engineer's manual unseal attempt.
    emergency: finds its counterpart of the emergency recovery of the unseal keys.
    """
    return Incident(
        "Seal and unseal failure at Spotify, January 2023",
        "02:00",
        (
            TimelineEntry("02:00", "cloud provider maintenance begins", step(MAINTENANCE)),
            TimelineEntry(
                "02:15", "network partition isolates the cluster", step(ALONE.name, "every node is isolated")
            ),
            TimelineEntry("02:17", "seals automatically, quorum lost", sealed(1, "the first node has sealed itself")),
            TimelineEntry("", "", sealed(len(NODES), "all five nodes are sealed")),
            TimelineEntry(
                "02:20", "all applications lose access", first_rejected(ALONE.name, "the first request fails ({error})")
            ),
            TimelineEntry("", "", NETWORK_BACK),
            TimelineEntry("02:25", "on-call engineer attempts manual unseal", attempt),
            TimelineEntry("03:00", "emergency unseal key recovery", emergency),
            TimelineEntry("03:45", "cluster restored and unsealed", SERVED),
            TimelineEntry(
                "04:30",
                "all services fully operational",
                remark("as soon as service resumes: clients recover automatically"),
            ),
        ),
    )


INVARIANTS: Sequence[Checker] = (
    Linearizable(),
    NothingLost(),
    NothingStale(),
    NothingSealed(),
    SealsInTime(GRACE_S),
    ReplicasAgree(),
)

RECOVERY_S = 15.0
"""The real seconds that the nodes may take to serve, in addition to the operators' scripted time."""

MEASURES: Sequence[Measure] = (
    between_s("seal_after_partition_s", step(ALONE.name), sealed(1, "")),
    between_s("serve_after_network_s", NETWORK_BACK, SERVED),
    failed_requests(step(ALONE.name), WRITES),
    RUNBOOK_STEPS,
    SHARE_INPUTS,
    PEOPLE,
)


def _after_maintenance(
    name: str,
    summary: str,
    *steps: Step,
    on_return: str,
    attempt: Finder,
    emergency: Finder,
    provider: UnsealProvider | None = None,
    minutes: int = 45,
) -> Scenario:
    """Build a seal scenario. `on_return` sets `seal.on_quorum_return`; see `incident` for `attempt` and `emergency`."""
    seal: dict[str, Any] = {"quorum_loss_grace": GRACE_S, "on_quorum_return": on_return}
    wrapped = []
    if provider is not None:
        seal["provider_check_interval"] = "1s"
        wrapped = [at(0, do("the root key is wrapped by an unseal provider too", provider.add))]
    operators_s = (max([HEALED_S, *(each.at_s for each in steps)]) - HEALED_S) / TIME_SCALE
    return Scenario(
        name=f"incident-seal-{name}",
        summary=summary,
        nodes=len(NODES),
        workload=[Registers(clients=6, rate=10.0)],  # the applications that need secrets
        timeline=[*wrapped, *maintenance(), *steps],
        duration_s=minutes * MINUTE_S,
        time_scale=TIME_SCALE,
        node_config={"seal": seal},
        setup=[] if provider is None else [provider.setup],
        invariants=[*INVARIANTS, Recovers(within_s=operators_s + RECOVERY_S)],
        measures=MEASURES,
        reseal=False,
        incident=incident(attempt=attempt, emergency=emergency),
        tags=frozenset({"incident"}),
    )


PROVIDER = UnsealProvider()
LOOKS = checks_seal_status("on-call engineer")
FIRST, MISTYPED = submits_share(1, "node-1"), submits_share(2, "node-1", wrong=True)
FIRST_FOR_ALL, MISTYPED_FOR_ALL = (
    submits_share(1, "node-1", cluster=True),
    submits_share(2, "node-1", wrong=True, cluster=True),
)

SCENARIOS = [
    # The original system detects a mistyped share only at the threshold, and then resets the unseal. Holdfast rejects
    # the share immediately, so an operator resets the unseal at the point where the original system would have.
    _after_maintenance(
        "before",
        "Maintenance partitions five nodes; all seal and are unsealed manually, with a typo and a late share.",
        at(25 * MINUTE_S, LOOKS),
        at(26 * MINUTE_S, FIRST),
        at(60 * MINUTE_S, MISTYPED),
        at(100 * MINUTE_S, submits_share(3, "node-1")),
        at(101 * MINUTE_S, resets_unseal("on-call engineer", "node-1")),
        at(102 * MINUTE_S, submits_share(1, *NODES)),
        at(103 * MINUTE_S, submits_share(2, *NODES)),
        at(104 * MINUTE_S, submits_share(3, *NODES)),
        on_return="manual",
        attempt=step(FIRST.name),
        emergency=step(MISTYPED.name),
        minutes=116,
    ),
    # Every node has discarded its keys, so peers alone cannot unseal. Once one node is unsealed, the others need no
    # shares.
    _after_maintenance(
        "after-peers",
        "The same maintenance; three shares unseal one node, which sends the root key to the others.",
        at(25 * MINUTE_S, LOOKS),
        at(26 * MINUTE_S, FIRST),
        at(28 * MINUTE_S, MISTYPED),
        at(29 * MINUTE_S, submits_share(2, "node-1")),
        at(34 * MINUTE_S, submits_share(3, "node-1")),
        on_return="peers",
        attempt=step(FIRST.name),
        emergency=step(MISTYPED.name),
    ),
    _after_maintenance(
        "after-auto",
        "The same maintenance; the nodes auto-unseal.",
        provider=PROVIDER,
        on_return="auto",
        attempt=remark("no manual action was needed"),
        emergency=remark("no share was needed"),
    ),
    _after_maintenance(
        "after-provider-down",
        "The same maintenance also disables auto-unseal; three shares at one node unseal all five.",
        at(10 * MINUTE_S, PROVIDER.gone()),
        at(25 * MINUTE_S, LOOKS),
        at(26 * MINUTE_S, FIRST_FOR_ALL),
        at(28 * MINUTE_S, MISTYPED_FOR_ALL),
        at(29 * MINUTE_S, submits_share(2, "node-1", cluster=True)),
        at(34 * MINUTE_S, submits_share(3, "node-1", cluster=True)),
        provider=PROVIDER,
        on_return="auto",
        attempt=step(FIRST_FOR_ALL.name),
        emergency=step(MISTYPED_FOR_ALL.name),
    ),
]
