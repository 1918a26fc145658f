"""Decides whether a difference between the products is a listed one."""

from collections import Counter
from collections.abc import Iterable
from typing import Any

from support.differential.comparison import Difference
from support.differential.known import KnownDifference, find_problems
from support.histories.products import Pair, succeeded

Situations = tuple[str, ...]
"""The circumstances of a step in which a difference may be deliberate, such as "without searches"."""


def situations(conditions: dict[str, Any]) -> Situations:
    """Return the situations whose condition holds."""
    return tuple(name for name, holds in conditions.items() if holds)


class Diverged(Exception):
    """A listed difference has left the products in different states."""


class Judge:
    """Judges all histories of a run. A difference is listed under the field "SUBJECT (SITUATION)"."""

    def __init__(self, known: list[KnownDifference]) -> None:
        self._known = known
        self.completed_seeds: set[int] = set()
        self.accepted: Counter[tuple[str, Difference]] = Counter()
        self.outcomes: Counter[tuple[str, bool]] = Counter()
        """How often each kind of request succeeded or failed on both products."""

    def differs(self, request: str, subject: str, values: Pair, situations: Iterable[str] = ()) -> bool:
        """Return whether the values differ in a listed way. Raises AssertionError for any other difference."""
        if values.holdfast == values.vault:
            return False
        for situation in situations:
            observed = (request, Difference(f"{subject} ({situation})", ""))
            if observed in self.accepted or not find_problems([observed], [], self._known):
                self.accepted[observed] += 1
                return True
        raise AssertionError(f"unlisted difference: {request}: {subject} {list(situations)}: {values}")

    def compare_state(self, request: str, subject: str, values: Pair, situations: Situations) -> None:
        """Like `differs`, but raise Diverged for a listed difference."""
        if self.differs(request, subject, values, situations):
            raise Diverged

    def compare_outcome(self, kind: str, request: str, responses: Pair, situations: Situations = ()) -> bool:
        """Return whether a request succeeded on both products or on neither. The other tests compare statuses."""
        success = responses.map(succeeded)
        if success.holdfast != success.vault:
            errors = responses.map(lambda response: (response.status, (response.body or {}).get("errors")))
            self.compare_state(request, "accepted" if success.holdfast else "rejected", errors, situations)
        self.outcomes[kind, success.holdfast] += 1
        return success.holdfast

    def unobserved(self) -> list[str]:
        """Describe the listed differences that no history has shown."""
        return [
            entry.difference
            for entry in self._known
            if all(find_problems([observed], [], [entry]) for observed in self.accepted)
        ]
