"""A write commits between two reads of a handler: a fixed sample of `make simulate-races`, and its own checks."""

from collections.abc import Collection
from functools import partial
from typing import Any

import msgspec
import pytest
from support.virtual.races.interleaving import Interleaver
from support.virtual.races.run import AREAS, case_of, run_case, run_races, run_seed
from support.virtual.races.script import record
from support.virtual.races.world import Place, World

from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MountTable
from holdfast.core.pipeline.remote import RemoteCommitter
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.request import Operation
from holdfast.engines.kv import KvEngine
from holdfast.proto.errors import HoldfastError
from holdfast.server import plugins
from holdfast.storage.batch import Batch
from holdfast.storage.transaction import Transaction


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(len(AREAS)), ids=lambda seed: "-".join(case_of(seed)))
def test_interrupted_handler_has_a_serial_result(seed: int) -> None:
    result = run_case(*case_of(seed), seed, partial(run_races, subjects=4))
    assert not result.violation, result.report()
    assert result.counts["compared with serial orders"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [411, 631])
def test_repeated_external_deletion_has_a_serial_result(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()
    assert result.counts["compared with serial orders"]


def test_run_without_an_interruption_is_not_counted_as_compared(monkeypatch: pytest.MonkeyPatch) -> None:
    begin = Interleaver.begin
    monkeypatch.setattr(Interleaver, "begin", lambda interleaver, _pauses: begin(interleaver, {}))
    monkeypatch.setattr("support.virtual.races.run.EXTRA_SUBJECTS_MAX", 0)
    result = run_case("kv", Place.LEADER, 0, partial(run_races, subjects=4))
    assert result.counts["races (leader)"]
    assert not result.counts["compared with serial orders"]


@pytest.mark.parametrize("place", [Place.FOLLOWER, Place.WORKER])
def test_torn_reads_outside_the_leader_are_evaluated_again(place: Place) -> None:
    result = run_case("kv-versions", place, 0, partial(run_races, subjects=30))
    assert not result.violation, result.report()
    assert result.counts["compared with serial orders"]


@pytest.mark.parametrize("area", AREAS)
def test_script_is_accepted(area: str) -> None:
    """A request that is always rejected would check nothing."""

    async def check(world: World) -> None:
        required = [one for one in await record(world, world.area.script) if not one.step.may_fail]
        assert [f"{one.step}: {one.outcome}" for one in required if isinstance(one.outcome, HoldfastError)] == []

    assert run_case(area, Place.LEADER, 0, check).violation == ""


def test_every_built_in_plugin_has_an_area() -> None:
    factories = {KvEngine, *(factory for area in AREAS.values() for factory in area.engines)}
    covered = {(plugin.kind, plugin.type) for plugin in (Plugin(engine=factory()) for factory in factories)}
    missing = {(plugin.kind, plugin.type) for plugin in plugins.load(())} - covered
    assert not missing, "add an area to tests/support/virtual/races/plugin_areas.py"


def test_every_system_mount_with_a_handler_has_a_sample() -> None:
    """A node operation, such as sealing, has no handler: it runs outside a transaction."""

    async def check(world: World) -> None:
        router = world.leader.running_node().requests.core._router
        mounts = {
            mount.path
            for mount, patterns in ((one.mount, one.patterns) for one in router._system.values())
            if any(operation.action is None for _, spec in patterns for operation in spec.operations.values())
        }
        steps = [step for area in AREAS.values() for step in area.script if step.path.startswith(tuple(mounts))]
        mounts -= {router.find(MountTable({}), step.path, Operation(step.operation), ROOT).mount_path for step in steps}
        assert not mounts, "add a request to tests/support/virtual/races/system_areas.py"

    assert run_case("settings", Place.LEADER, 0, check).violation == ""


def assert_found(area: str, place: Place, invariants: Collection[str]) -> None:
    violations = (run_case(area, place, seed).violation for seed in range(40))
    assert any(violation.partition(":")[0] in invariants for violation in violations)


@pytest.mark.parametrize(("area", "place"), [("kv-versions", Place.FOLLOWER), ("entities", Place.WORKER)])
@pytest.mark.exhaustive
def test_unvalidated_reads_outside_the_leader_are_found(
    area: str, place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def evaluate_unvalidated(committer: RemoteCommitter, call: Any, evaluate: Any, begun: Any = None) -> Any:
        if begun is None or not await begun.unchanged():
            begun = committer.transaction()
        return begun, await evaluate(call, begun)

    monkeypatch.setattr(RemoteCommitter, "evaluate_optimistically", evaluate_unvalidated)
    assert_found(area, place, ("exit", "internal error"))


@pytest.mark.parametrize("place", Place)
@pytest.mark.exhaustive
def test_missing_preconditions_are_found(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    create_batch = Transaction.batch

    def create_unchecked_batch(txn: Transaction, *arguments: Any, **options: Any) -> Batch:
        batch = create_batch(txn, *arguments, **options)
        return msgspec.structs.replace(batch, preconditions=batch.preconditions[:1], ranges=())  # only the keyring's

    monkeypatch.setattr(Transaction, "batch", create_unchecked_batch)
    assert_found("leases", place, ("serial order",))
