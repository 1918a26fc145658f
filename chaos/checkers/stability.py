"""Checks that a fault causes neither a leader election nor a sealed node."""

from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import MONITOR, NEMESIS, Entry


@dataclass(frozen=True)
class NoElection:
    """Checks that no node reports a new Raft term from the first injection of a fault to the end of the run."""

    fault: str
    name: str = "no-election"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        before, after = _states_around(entries, self.fault)
        if not before:
            return Verdict(self.name, None, f"no node reported its term before: {self.fault}")
        term = max(state.value["term"] for state in before)
        newer: list[object] = [
            {"term": new} for new in sorted({state.value["term"] for state in after if state.value["term"] > term})
        ]
        return verdict(
            self.name,
            newer,
            f"the term stayed {term} during and after: {self.fault}",
            f"new terms during or after: {self.fault}",
            len(after),
        )


@dataclass(frozen=True)
class NoSeal:
    """From the first injection of this fault to the end of the run, no node reports that it is sealed. The scenario
    needs `reseal=False`, or the runner may unseal a node before the monitor has seen it."""

    fault: str
    name: str = "no-seal"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:
        _, after = _states_around(entries, self.fault)
        sealed: list[object] = [{"node": node} for node in sorted({e.node for e in after if e.value["sealed"]})]
        if not sealed and (silent := sorted(evidence.nodes.keys() - {state.node for state in after})):
            return Verdict(self.name, None, f"no state from {', '.join(silent)}")
        return verdict(
            self.name,
            sealed,
            f"every node stayed unsealed during and after: {self.fault}",
            f"nodes were sealed during or after: {self.fault}",
            len(after),
        )


def _states_around(entries: Sequence[Entry], fault: str) -> tuple[list[Entry], list[Entry]]:
    """Return the states that nodes reported before the fault's first injection, and those after it."""
    before: list[Entry] = []
    after: list[Entry] = []
    injected = False
    for entry in entries:
        if (entry.process, entry.f, entry.value) == (NEMESIS, "inject", fault):
            injected = True
        elif (entry.process, entry.f) == (MONITOR, "state") and entry.value["sealed"] is not None:
            (after if injected else before).append(entry)
    return before, after
