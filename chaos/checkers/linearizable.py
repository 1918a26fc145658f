"""Checks that KV v2 registers are linearizable: each key's operations have a total order consistent with real time.

Keys are independent, so each is checked separately (locality: Herlihy and Wing 1990, theorem 1).
"""

from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.registers import by_key
from holdfast.chaos.checkers.versioned_register import refute
from holdfast.chaos.history import Entry

SHOWN_MAX = 20
"""The maximum number of violating keys that a verdict lists."""


@dataclass(frozen=True)
class Linearizable:
    """Checks the reads, writes and check-and-set operations of every key (f = read, write, cas)."""

    name: str = "linearizable"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        keys = by_key(entries)
        wrong = {key: violation for key, steps in keys.items() if (violation := refute(steps)) is not None}
        operations = sum(map(len, keys.values()))
        if not operations:
            return Verdict(self.name, None, "the history has no register operations")
        if not wrong:
            return Verdict(self.name, True, f"{operations} operations on {len(keys)} keys are linearizable")
        key, violation = next(iter(wrong.items()))
        shown = dict(list(wrong.items())[:SHOWN_MAX])
        return Verdict(
            self.name,
            False,
            f"{len(wrong)} of {len(keys)} keys are not linearizable; {key}: {violation.reason}",
            {name: {"reason": one.reason, "entries": list(one.indices)} for name, one in shown.items()},
        )
