"""The soak's verdict separates leaks from warm-up, cycles and spikes."""

import random
from collections.abc import Callable

import pytest
from soak.verdict import Tolerance, trend

TOLERANCE = Tolerance(absolute=2, relative=0.01)
SAMPLES = range(60)
STEADY: dict[str, Callable[[int], float]] = {
    "constant": lambda _n: 100,
    "warm-up": lambda n: min(100, 4 * n),
    "compactions": lambda n: 100 + 10 * (n % 5),
    "late spikes": lambda n: 500 if n in (50, 55, 59) else 100,
    "falling": lambda n: 200 - n,
}


@pytest.mark.parametrize("shape", ["constant", "warm-up", "compactions", "late spikes"])
def test_leak_is_detected_despite_noise(shape: str) -> None:
    for seed in range(50):
        noise = random.Random(seed)
        assert trend([STEADY[shape](n) + noise.uniform(-1, 1) + n / 2 for n in SAMPLES], TOLERANCE).growing


@pytest.mark.parametrize("shape", STEADY)
def test_noisy_steady_series_is_not_a_leak(shape: str) -> None:
    for seed in range(50):
        noise = random.Random(seed)
        assert not trend([STEADY[shape](n) + noise.uniform(-1, 1) for n in SAMPLES], TOLERANCE).growing


def test_too_few_samples_give_no_verdict() -> None:
    with pytest.raises(ValueError, match="too few"):
        trend([1.0] * 11, TOLERANCE)
