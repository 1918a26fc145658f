"""The seeds of a generated test. `make NAME SEEDS=…` passes them to pytest as HOLDFAST_SEEDS."""

import os
from collections.abc import Iterable
from typing import Any

import pytest

SEEDS_VARIABLE = "HOLDFAST_SEEDS"


def requested_seeds() -> str:
    """Return a count, `FIRST:LAST`, or an empty string if the test should use its default."""
    return os.environ.get(SEEDS_VARIABLE, "")


def select_seeds(default_count: int) -> range:
    """Return the requested seeds. A count starts at seed 1."""
    first, _, last = (requested_seeds() or str(default_count)).rpartition(":")
    seeds = range(int(first or 1), int(last) + 1)
    if not seeds:
        raise ValueError(f"{SEEDS_VARIABLE}={requested_seeds()} selects no seed")
    return seeds


def sample_seeds(seeds: Iterable[int], *, in_ci: int) -> list[Any]:
    """Return seeds as a test's parameters. All but the first `in_ci` are exhaustive, unless seeds were requested."""
    if requested_seeds():
        return list(seeds)
    return [seed if at < in_ci else pytest.param(seed, marks=pytest.mark.exhaustive) for at, seed in enumerate(seeds)]
