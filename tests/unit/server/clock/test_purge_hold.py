"""What begins and ends the hold on purges."""

import os
from pathlib import Path

import pytest

from holdfast.cluster.runtime import Runtime
from holdfast.server.clock.purge_hold import FILE, PurgeHold

HOUR_S = 3600


class Machine:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.now_s = 0.0
        self.error_s = 0.0

    def start(self) -> PurgeHold:
        runtime = Runtime(monotonic=lambda: self.now_s, wall_clock=lambda: self.now_s + self.error_s)
        hold = PurgeHold(self.directory, runtime)
        hold.check()
        return hold

    def run(self, hold: PurgeHold, hours: int) -> None:
        for _ in range(hours * 60):
            self.now_s += 60
            hold.check()


@pytest.mark.parametrize(("step_s", "is_held"), [(599, False), (601, True), (-1e8, False)])
def test_only_a_large_forward_step_begins_a_hold(tmp_path: Path, step_s: float, is_held: bool) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    machine.error_s = step_s
    assert bool(hold.check()) == is_held


@pytest.mark.parametrize(("hours", "is_held"), [(23, False), (25, True)])
async def test_only_a_long_shutdown_or_pause_begins_a_hold(tmp_path: Path, hours: int, is_held: bool) -> None:
    machine = Machine(tmp_path)
    paused = machine.start()
    await paused.save()
    machine.now_s += hours * HOUR_S
    assert bool(machine.start().check()) == bool(paused.check()) == is_held


async def test_hold_ends_after_a_day_of_running_time(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    machine.error_s = HOUR_S
    machine.run(hold, hours=12)
    await hold.save()
    machine.now_s += 20 * HOUR_S  # a shutdown
    hold = machine.start()
    machine.now_s += 20 * HOUR_S  # a pause
    machine.run(hold, hours=11)
    assert hold.check()
    machine.run(hold, hours=2)
    assert not hold.check()


def test_unreadable_file_begins_a_hold(tmp_path: Path) -> None:
    (tmp_path / FILE).write_text("{")
    assert Machine(tmp_path).start().check()


@pytest.mark.parametrize(("hours", "is_held"), [(23, False), (25, True)])
def test_journal_dates_the_shutdown_of_an_earlier_release(tmp_path: Path, hours: int, is_held: bool) -> None:
    log = tmp_path / "journal" / "000001.log"
    log.parent.mkdir()
    log.touch()
    os.utime(log, (0, 0))
    machine = Machine(tmp_path)
    machine.now_s = hours * HOUR_S
    assert bool(machine.start().check()) == is_held
