"""The chaos figures, on real nodes whose delays are set. Only lower bounds are independent of the machine's speed."""

from pathlib import Path

import pytest

from holdfast.chaos.checkers.final_state import Recovers
from holdfast.chaos.hosts.proxy import ProxyHost
from holdfast.chaos.nemesis.network import isolate
from holdfast.chaos.nemesis.sites import distance
from holdfast.chaos.runner import Run, Settings
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.world import World

GRACE_S = 5
PARTITION_S = 12
OPERATOR_S = 8
ROUND_TRIP_MS = 70


def unseal_late(world: World) -> None:
    world.wait(OPERATOR_S)
    for node_id in world.cluster.nodes:
        world.cluster.unseal(node_id)
    start = len(world.history.entries)
    assert world.until(lambda: any(e.type == "ok" and e.f == "write" for e in world.history.entries[start:]), 60)


@pytest.mark.exhaustive
def test_figures_include_the_known_delays(tmp_path: Path) -> None:
    healed_s = 3 + PARTITION_S
    scenario = Scenario(
        name="known-delays",
        summary="Distant nodes seal, and are unsealed late.",
        workload=[Registers(clients=3, reads=0.0, cas=0.0, keys=1)],
        timeline=[
            at(0, distance(ROUND_TRIP_MS)),
            at(3, isolate("all"), until=healed_s),
            at(healed_s, do("an operator unseals", unseal_late)),
        ],
        duration_s=healed_s + OPERATOR_S + 4,
        node_config={"seal": {"quorum_loss_grace": GRACE_S, "on_quorum_return": "manual"}},
        invariants=[Recovers(within_s=OPERATOR_S - 1)],
    )
    outcome = Run(scenario, Settings(1, tmp_path), ProxyHost(tmp_path / "hosts")).go()
    figures = {name: float(value or 0) for name, value in outcome.measures.items()}
    assert outcome.problems == []
    assert GRACE_S / 2 <= figures["time_to_seal_s"] < figures["unavailable_s"]
    assert OPERATOR_S <= figures["time_to_serve_s"] < figures["unavailable_s"] - GRACE_S
    assert figures["p99_ms"] >= ROUND_TRIP_MS
    assert [each.ok for each in outcome.judgements if each.checker == "recovers"] == [False]
