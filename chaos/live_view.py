"""The progress display of a run: redrawn in place on a terminal, appended as plain lines otherwise."""

import shutil
import sys
import threading
from collections.abc import Callable
from typing import TextIO

from holdfast.chaos.history import NEMESIS, RUNNER, Entry
from holdfast.chaos.monitor import DOWN, Monitor, NodeState
from holdfast.chaos.world import World

REFRESH_S = 0.5
PLAIN_EVERY_S = 10.0
DISPLAYED_EVENTS = ("inject", "heal", "problem", "phase", "serving", "former")


class Live:
    """A thread that displays the history and the monitor's states. faults: returns the names of active faults."""

    def __init__(self, scenario: str, world: World, monitor: Monitor, out: TextIO | None = None) -> None:
        self.monitor = monitor
        self.faults: Callable[[], list[str]] = list
        self._scenario = scenario
        self._world = world
        self._out = out or sys.stdout
        self._terminal = self._out.isatty()
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._show, name="live", daemon=True)
        self._next = 0
        self._phase = "setup"
        self._done = 0
        self._failed = 0
        self._drawn = 0
        self._shown_s = 0.0
        self._rate = 0.0
        self._since: tuple[float, int] = (0.0, 0)

    def start(self) -> None:
        """Start the display thread."""
        self._thread.start()

    def stop(self) -> None:
        """Display the final state and stop the thread."""
        self._stop.set()
        self._thread.join()

    def _show(self) -> None:
        while not self._stop.wait(REFRESH_S):
            self._step()
        self._step()
        self._out.flush()

    def _step(self) -> None:
        entries = self._world.history.entries
        new_entries = entries[self._next : len(entries)]
        self._next += len(new_entries)
        now_s = self._world.history.elapsed_s()
        for entry in new_entries:
            self._count(entry)
        since_s, done = self._since
        if now_s - since_s >= 1:
            self._rate = (self._done - done) / (now_s - since_s)
            self._since = (now_s, self._done)
        events = [entry for entry in new_entries if entry.process in (NEMESIS, RUNNER) and entry.f in DISPLAYED_EVENTS]
        if self._terminal:
            self._draw(now_s, events)
            return
        for entry in events:
            self._out.write(f"{entry.time_s:7.1f} s  {format_event(entry)}\n")
        if now_s - self._shown_s >= PLAIN_EVERY_S:
            self._shown_s = now_s
            nodes = ", ".join(
                f"{node_id} {state_text(state)}" for node_id, state in sorted(self.monitor.states.items())
            )
            self._out.write(f"{now_s:7.1f} s  {self._rate:.0f} operations/s; {nodes}\n")
        self._out.flush()

    def _count(self, entry: Entry) -> None:
        if entry.f == "phase":
            self._phase = str(entry.value)
        elif entry.op is not None:
            self._done += entry.type == "ok"
            self._failed += entry.type != "ok"

    def _draw(self, now_s: float, told: list[Entry]) -> None:
        if self._drawn:
            self._out.write(f"\x1b[{self._drawn}F\x1b[J")
        for entry in told:  # these lines stay above the redrawn area
            self._out.write(f"{entry.time_s:7.1f} s  {format_event(entry)}\n")
        lines = [
            f"-- {self._scenario}: {self._phase}, {now_s:.0f} s",
            f"   {self._rate:.0f} operations/s, {self._done} succeeded, {self._failed} did not",
            f"   faults: {', '.join(self.faults()) or 'none'}",
            *(f"   {node_id:8} {state_text(state)}" for node_id, state in sorted(self.monitor.states.items())),
        ]
        width = shutil.get_terminal_size().columns - 1  # a wrapped line would misalign the redraw
        self._out.write("\n".join(line[:width] for line in lines) + "\n")
        self._out.flush()
        self._drawn = len(lines)


def state_text(state: NodeState) -> str:
    """Format a node's state for display."""
    if state.role == DOWN:
        return "not responding"
    return f"{state.role}, {'sealed' if state.sealed else 'unsealed'}, term {state.term}"


def format_event(entry: Entry) -> str:
    """Format an event of the runner or the nemesis for display."""
    targets = ", ".join(entry.details.get("targets", ()))
    words = {
        "inject": f"{entry.value}" + (f" ({targets})" if targets else "") + _result_suffix(entry),
        "heal": f"healed: {entry.value}",
        "problem": f"PROBLEM: {entry.value}",
        "phase": f"-- {entry.value}",
        "former": f"nodes start on {entry.value}",
        "serving": f"{entry.node} is the leader and serving, {entry.value} s after healing began",
    }
    return words[entry.f]


def _result_suffix(entry: Entry) -> str:
    return f": {words}" if (words := entry.details.get("said")) else ""
