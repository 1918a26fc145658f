"""No input crashes a parser, and the cost of each is linear in the input. `make fuzz` runs many more cases."""

import re
from random import Random

import pytest
from fuzz.fuzzer import Shape, Target, check_cost, draw_shape, mutate
from fuzz.targets import TARGETS

KIB = 1024
MUTATIONS_PER_SHAPE = 20

each_target = pytest.mark.parametrize("target", TARGETS, ids=lambda target: target.name)


@pytest.fixture
def random(request: pytest.FixtureRequest, target: Target) -> Random:
    return Random(f"{request.config.getoption('--fuzz-seed')}/{target.name}")


@pytest.fixture
def cases(request: pytest.FixtureRequest) -> int:
    return int(request.config.getoption("--fuzz-cases"))


@each_target
def test_mutated_input_is_parsed_or_rejected(target: Target, random: Random, cases: int) -> None:
    for sample in target.samples:
        target.parse(sample)  # mutations of an invalid sample would reach little of the parser
    for _ in range(cases):
        data = mutate(target, random)
        try:
            target.run(data)
        except Exception as error:
            error.add_note(f"input: {data!r}")
            raise


@each_target
def test_cost_is_linear_in_the_input(target: Target, random: Random, cases: int) -> None:
    for shape in target.shapes:
        check_cost(target, shape, 128 * KIB)
    for _ in range(cases // MUTATIONS_PER_SHAPE):
        check_cost(target, draw_shape(target, random), 32 * KIB)


def test_the_cost_check_detects_a_backtracking_expression() -> None:
    target = Target("backtracks", re.compile(rb" *+x").search, (), (), calls_per_byte_max=1)
    with pytest.raises(AssertionError, match="not linear"):
        check_cost(target, Shape(b"", b" "), 24 * KIB)


def test_the_cost_check_detects_many_calls_for_each_byte() -> None:
    target = Target("calls", lambda data: [re.escape(chr(byte)) for byte in data * 2], (), (), calls_per_byte_max=1)
    with pytest.raises(AssertionError, match="calls per byte"):
        check_cost(target, Shape(b"", b"a"), 32 * KIB)
