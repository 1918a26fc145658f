"""Finds the status of a row that depends on other rows: a secret waits for the undecided changes of access."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

from holdfast.core.plugin.names import paced
from holdfast.core.recovery.unsent.change import Change, Plan, Turn
from holdfast.core.recovery.unsent.decisions import load_decision
from holdfast.core.recovery.unsent.rows import describe
from holdfast.storage.transaction import Transaction


class Judge:
    """Plans changes without `force`.

    is_applying: whether a pending change counts as undecided, because the apply has not selected it.
    """

    def __init__(
        self, changes: Sequence[Change], begin: Callable[[], Transaction], *, is_applying: bool = False
    ) -> None:
        self._is_applying = is_applying
        self._changes = changes
        self._begin = begin
        self._undecided: dict[str, Change] | None = None
        """One change of access for each path that it may restrict, as of the first secret that was planned."""

    async def plan(self, change: Change, txn: Transaction) -> Plan | None:
        """Return a change's plan. A later change of access counts too, because a record keeps only its last write."""
        plan = await change.plan(txn)
        if plan is None or not plan.pages or change.turn is not Turn.SECRET:
            return plan
        if self._undecided is None:
            self._undecided = await self._find_undecided()
        for prefix, other in self._undecided.items():
            if change.path.startswith(prefix):
                return replace(plan, pages=(), conflict=f"it waits for changes of access, such as {other.path}")
        return plan

    async def find_row(self, change: Change) -> dict[str, Any] | None:
        """Return a change's row, or None if the primary has the change."""
        plan = await self.plan(change, self._begin())
        return None if plan is None else describe(change, plan, await load_decision(self._begin(), change))

    async def count_remaining(self) -> int:
        """Return the number of rows that are neither applied nor decided."""
        return sum([await self._plan_undecided(one) is not None async for one in paced(self._changes)])

    async def _plan_undecided(self, change: Change) -> Plan | None:
        txn = self._begin()
        return None if change.is_choice or await load_decision(txn, change) else await change.plan(txn)

    async def _find_undecided(self) -> dict[str, Change]:
        found: dict[str, Change] = {}
        async for change in paced(self._changes):
            if change.restricts is None or change.restricts in found:
                continue
            plan = await self._plan_undecided(change)
            is_issue = plan is not None and plan.action == "write" and change.kind in ("token", "secret_id")
            if plan is not None and (self._is_applying or plan.status != "pending") and not is_issue:
                found[change.restricts] = change
        return found
