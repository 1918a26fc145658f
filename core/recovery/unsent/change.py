"""Changes that a failover left unreplicated, and the plans for re-applying them.

A change is the smallest group of unreplicated records that can be re-applied without leaving the data inconsistent.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from holdfast.core.plugin.internal.accounts import keep_identity
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.recovery.markers import Marker
from holdfast.core.recovery.merge.planning import Page
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

Action = Literal["write", "delete", "revoke"]

CHANGED_AT_PRIMARY = "the primary has changed it since the promotion"
MAYBE_CHANGED_AT_PRIMARY = "the primary has another value, which may be newer"
MAYBE_REMOVED_AT_PRIMARY = "the primary may have removed it on purpose"


@dataclass
class Plan:
    """How to re-apply a change that a failover left unreplicated to the current state.

    conflict: why re-applying may undo a change at the primary; empty if it cannot.
    blocked: why it cannot be re-applied at present; empty if it can.
    writes: values by storage path, None to delete, in an order that is safe to split into several batches.
    edit: further writes, made through the transaction.
    records: the records of a change that has several, for display.
    pages: for a merge, the writes of the permitted steps, which apply despite `conflict` and `blocked`.
    shares_batch: whether its only page may be committed together with other changes.
    marker: for an addition, records with each batch of `writes` that it was applied.
    """

    action: Action
    conflict: str = ""
    blocked: str = ""
    writes: dict[str, bytes | None] = field(default_factory=dict, repr=False)
    edit: Callable[[Transaction], Awaitable[None]] | None = None
    records: Mapping[str, Action] = field(default_factory=dict)
    pages: Sequence[Page] | None = None
    shares_batch: bool = False
    marker: Marker | None = None

    def put(self, path: str, value: bytes) -> None:
        """Add a write to the plan for re-applying an unreplicated change."""
        self.writes[path] = value

    def delete(self, path: str) -> None:
        """Add a deletion to the plan for re-applying an unreplicated change."""
        self.writes[path] = None

    @property
    def status(self) -> str:
        """Whether the unreplicated change can be re-applied: `pending`, `conflict` or `blocked`."""
        return "blocked" if self.blocked else "conflict" if self.conflict else "pending"


@dataclass(frozen=True)
class Change:
    """An unreplicated change that an operator can re-apply at the new primary.

    path: the API path, with its namespace.
    plan: returns how to re-apply it, or None if the present state already includes the change.
    orphans: whether it detaches a token from its parent.
    is_choice: whether only its exact path selects it.
    is_deletion: whether it frees a name that another change may need.
    """

    path: str
    kind: str
    retained: Retained
    plan: Callable[[Transaction], Awaitable[Plan | None]]
    orphans: bool = False
    is_choice: bool = False
    is_deletion: bool = False
    part_of: str = ""
    """For a row that only the detailed list has: the path of the default row that includes it."""
    record: str = ""
    """The storage path of its main record."""
    identity: str = ""
    """Tells it from other changes with the same path."""
    lookup: Lookup | None = None
    """None if no API path returns its object."""
    name: str = ""
    """What people call the object, if the path has only IDs."""
    id: str = ""
    """Selects only this change. Only the detailed list has IDs."""

    def is_selected(self, prefix: str) -> bool:
        """Return whether a path selects this change. prefix: empty, or with a final "/"."""
        path = f"{self.path}/"
        if self.is_choice:
            return path == prefix
        return path.startswith(prefix) or f"{self.part_of}/".startswith(prefix)


async def add_once(plan: Plan, retained: Retained, path: str, txn: Transaction) -> None:
    """Give a plan's addition a marker, and make it a conflict if it was applied. Call this after adding the writes.

    path: a storage path that identifies the addition.
    """
    plan.marker = await Marker.load(retained, path, txn)
    plan.conflict = plan.conflict or plan.marker.find_conflict(plan.writes)


async def plan_records(
    retained: Retained, prefix: str, paths: Sequence[str], txn: Transaction, is_new: Callable[[str], bool] | None = None
) -> Plan | None:
    """Plan to re-apply unreplicated records unchanged, in the order in which they were written.

    Replacing any record is a possible conflict. Revisions prove nothing: a promotion re-encrypts every record, and a
    rebuilt or unrelated primary counts them again. A user or role that the primary has created since the promotion
    keeps its ID and its creation time, which are no difference, and by which its tokens and subscriptions know it.
    prefix: omitted from the records' displayed names.
    is_new: returns whether the primary never received the record at a storage path. Adding any other is a conflict.
    """
    plan = Plan("write")
    records: dict[str, Action] = {}
    for path in sorted(paths, key=retained.position_of):
        value, present = retained.value(path), await txn.get(path)
        if value is not None and present is not None:
            value = keep_identity(value, present, retained.since_promotion)
        if value != present:
            plan.writes[path] = value
            records[path.removeprefix(prefix)] = "delete" if value is None else "write"
    if not plan.writes:
        return None
    revisions = txn.revisions
    if any(revisions.get(txn.physical(path), 0) for path in plan.writes):
        plan.conflict = MAYBE_CHANGED_AT_PRIMARY
    elif is_new is not None and not all(map(is_new, plan.writes)):
        plan.conflict = MAYBE_REMOVED_AT_PRIMARY
    if all(value is None for value in plan.writes.values()):
        plan.action = "delete"
    plan.records = records
    return plan
