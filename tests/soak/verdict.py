"""Decides whether a series of measurements has levelled off."""

from collections.abc import Mapping, Sequence
from statistics import median
from typing import NamedTuple

SAMPLES_MIN = 12
"""Three samples for each quarter of the run, so that a median can ignore an outlier."""


class Tolerance(NamedTuple):
    """The growth that counts as noise: `absolute`, plus `relative` times the earlier level."""

    absolute: float
    relative: float = 0.0


TOLERANCES: Mapping[str, Tolerance] = {
    "memory_mib": Tolerance(2.0),
    "heap_blocks": Tolerance(3000),
    "descriptors": Tolerance(3),
    "threads": Tolerance(2),
    "disk_mib": Tolerance(1.0, 0.1),
    "records": Tolerance(20, 0.05),
    "request_records": Tolerance(100, 0.25),
}


class Trend(NamedTuple):
    """The medians of the four quarters of a series, and whether the last one is too high."""

    quarters: tuple[float, ...]
    growing: bool


def trend(values: Sequence[float], tolerance: Tolerance) -> Trend:
    """Compare the last quarter of equally spaced values with the higher of the two quarters before it.

    The first quarter is the warm-up. Medians ignore spikes and the cycles of compactions and sweeps.
    """
    if len(values) < SAMPLES_MIN:
        raise ValueError(f"{len(values)} samples are too few for a verdict; at least {SAMPLES_MIN} are needed")
    quarters = tuple(median(values[len(values) * n // 4 : len(values) * (n + 1) // 4]) for n in range(4))
    level = max(quarters[1:3])
    return Trend(quarters, quarters[3] > level * (1 + tolerance.relative) + tolerance.absolute)
