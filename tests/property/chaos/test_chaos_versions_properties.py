"""The version-based checker agrees with the general linearizability search."""

import math
from collections.abc import Sequence

from hypothesis import given, settings
from hypothesis import strategies as st
from support.models.linearizability import Kind, Operation, linearizable
from support.pytest_plugins.examples import examples

from holdfast.chaos.checkers.versioned_register import OperationKind, OperationOutcome, Step, refute

times = st.integers(0, 12)


@st.composite
def histories(draw: st.DrawFn) -> list[Step]:
    """Generate up to six operations with nearly correct responses, so that about half the histories are valid."""
    steps: list[Step] = []
    for index in range(draw(st.integers(1, 6))):
        act = draw(st.sampled_from(OperationKind))
        known = (
            OperationOutcome.DONE
            if act is OperationKind.READ
            else draw(st.sampled_from([OperationOutcome.DONE, OperationOutcome.DONE, OperationOutcome.UNKNOWN]))
        )
        called = draw(times)
        returned = math.inf if known is OperationOutcome.UNKNOWN else called + draw(times)
        version = draw(st.integers(0 if act is OperationKind.READ else 1, 4)) if known is OperationOutcome.DONE else 0
        value: object = f"w{index}"
        if act is OperationKind.READ:
            value = None if version == 0 else f"w{draw(st.integers(0, 5))}"
        expected = (
            version - 1 if act is OperationKind.CAS and known is OperationOutcome.DONE else draw(st.integers(0, 3))
        )
        steps.append(Step(index, act, known, called, returned, version, value, expected))
    return steps


def searched(steps: Sequence[Step]) -> bool:
    """Check a history with the general search.

    A register's state is its version and value. A write without check-and-set is tried with each version that it may
    have created.
    """
    operations: list[Operation] = []
    for step in steps:
        if step.kind is OperationKind.READ:
            seen = (step.version, step.value)
            operations.append(Operation(Kind.READ, step.called, step.returned, seen=seen))
    return _searched([step for step in steps if step.kind is not OperationKind.READ], operations)


def _searched(writes: Sequence[Step], operations: list[Operation]) -> bool:
    """The search has no write whose result depends on the state, so writes become updates from a guessed state."""
    if not writes:
        return linearizable(operations, initial=(0, None))
    step, *others = writes
    if step.outcome is OperationOutcome.DONE:
        versions = [step.version] if step.kind is OperationKind.WRITE or step.version == step.expected + 1 else []
    else:
        versions = [step.expected + 1] if step.kind is OperationKind.CAS else list(range(1, 8))
    values = [None, *(f"w{n}" for n in range(6))]
    for version in versions:
        for before in values:
            if (version == 1) != (before is None):
                continue
            update = Operation(
                Kind.UPDATE, step.called, step.returned, seen=(version - 1, before), stored=(version, step.value)
            )
            if _searched(others, [*operations, update]):
                return True
    return step.outcome is OperationOutcome.UNKNOWN and _searched(others, operations)


@settings(max_examples=examples(400))
@given(histories())
def test_version_checker_agrees_with_linearizability_search(steps: list[Step]) -> None:
    small = [step for step in steps if step.kind is not OperationKind.READ][:3]
    chosen = [step for step in steps if step.kind is OperationKind.READ or step in small]
    assert (refute(chosen) is None) == searched(chosen)


@given(st.integers(0, 2**32), st.integers(1, 40))
def test_real_register_history_is_linearizable(seed: int, count: int) -> None:
    from random import Random

    chance = Random(seed)
    version, value, clock = 0, None, 0.0
    steps: list[Step] = []
    for index in range(count):
        clock += 1
        called, returned = clock - chance.random() * 5, clock + chance.random() * 5
        act, lost = chance.choice(list(OperationKind)), chance.random() < 0.2
        expected = max(0, version - chance.randrange(2))
        happened = act is OperationKind.WRITE or (act is OperationKind.CAS and expected == version)
        if act is OperationKind.READ:
            steps.append(Step(index, act, OperationOutcome.DONE, called, returned, version, value))
            continue
        if happened and not (lost and chance.random() < 0.5):
            version, value = version + 1, f"w{index}"
            done = OperationOutcome.UNKNOWN if lost else OperationOutcome.DONE
        else:
            done = OperationOutcome.UNKNOWN if lost else OperationOutcome.NOT_DONE
            if not lost and act is OperationKind.WRITE:
                continue
        told = version if done is OperationOutcome.DONE else 0
        returned = math.inf if done is OperationOutcome.UNKNOWN else returned
        steps.append(Step(index, act, done, called, returned, told, f"w{index}", expected))
    assert refute(steps) is None
