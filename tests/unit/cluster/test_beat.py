"""Periodic timers are aligned to reduce the wakeups of an idle process."""

import asyncio

import pytest

from holdfast.cluster import beat


async def test_staggered_sleeps_wake_together(monkeypatch: pytest.MonkeyPatch) -> None:
    loop = asyncio.get_running_loop()
    ends = set()
    for began_s in (100.0, 100.1, 100.2, 99.8):
        with monkeypatch.context() as patch:
            patch.setattr(loop, "time", lambda began_s=began_s: began_s)
            rest_s = beat.until_beat_s(1.0)
        assert abs(rest_s - 1.0) <= beat.BEAT_S / 2
        ends.add(round(began_s + rest_s, 6))
    assert ends == {101.0}


async def test_short_sleeps_are_unchanged() -> None:
    assert beat.until_beat_s(0.1) == 0.1
