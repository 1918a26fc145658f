"""What begins and ends the hold on purges."""

import os
from pathlib import Path

import pytest

from holdfast.cluster.runtime import Runtime
from holdfast.server.clock.purge_hold import FILE, STEPS_MAX, Hold, PurgeHold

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


async def test_each_step_is_confirmed_after_its_own_day_also_across_restarts(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    for night in range(4):
        machine.error_s += (11 + night) * HOUR_S
        machine.run(hold, hours=13)
        await hold.save()
        hold = machine.start()
        assert hold.list_unconfirmed_s() == [(11 + night) * HOUR_S]


def test_step_that_is_repeated_after_its_correction_waits_a_whole_day(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    for error_s, hours in ((1e8, 1), (0, 22), (1e8, 23)):
        machine.error_s = error_s
        machine.run(hold, hours)
    assert hold.list_unconfirmed_s() == [1e8]


def test_steps_beyond_the_limit_still_count(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    for _ in range(2 * STEPS_MAX):
        machine.error_s += HOUR_S
        hold.check()
    sizes_s = hold.list_unconfirmed_s()
    assert (len(sizes_s), sum(sizes_s)) == (STEPS_MAX, machine.error_s)


def test_merge_keeps_the_steps_of_both_nodes_once(tmp_path: Path) -> None:
    holds = []
    for step_s in (HOUR_S, 2 * HOUR_S):
        machine = Machine(tmp_path)
        holds.append(machine.start())
        machine.error_s = step_s
        holds[-1].check()
    for _ in range(2):
        holds[0].merge(holds[1].latest)
    assert holds[0].list_unconfirmed_s() == [HOUR_S, 2 * HOUR_S]


def test_hold_without_steps_confirms_no_time_until_it_ends(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    hold = machine.start()
    hold.adopt(Hold("from release 0.7.0", HOUR_S))
    machine.error_s = HOUR_S
    assert hold.list_unconfirmed_s() is None
    machine.run(hold, hours=2)
    assert hold.list_unconfirmed_s() == [HOUR_S]
