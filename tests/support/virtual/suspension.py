"""Simulates a system suspend: CLOCK_BOOTTIME advances while CLOCK_MONOTONIC does not."""

import time

import pytest


class Suspension:
    """Simulates a suspend for code that reads CLOCK_BOOTTIME."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self._away_s = 0.0
        real = time.clock_gettime

        def read(clock: int) -> float:
            return real(clock) + (self._away_s if clock == time.CLOCK_BOOTTIME else 0.0)

        monkeypatch.setattr(time, "clock_gettime", read)

    def last(self, seconds: float) -> None:
        """Simulate a suspend of this duration."""
        self._away_s += seconds
