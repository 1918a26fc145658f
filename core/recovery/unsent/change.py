"""Changes that a failover left unreplicated, and the plans for re-applying them.

A change is the smallest group of unreplicated records that can be re-applied without leaving the data inconsistent.
"""

import enum
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Literal

from holdfast.core.plugin.internal.accounts import keep_identity
from holdfast.core.plugin.internal.layout import Lookup
from holdfast.core.recovery.merge.planning import Page
from holdfast.core.recovery.unsent.retained import Retained
from holdfast.storage.transaction import Transaction

Action = Literal["write", "delete", "revoke"]

UNDECIDED = "only an operator can decide this"
MAYBE_CHANGED_AT_PRIMARY = "the primary has another value, which may be newer"
MAYBE_REMOVED_AT_PRIMARY = "the primary lacks it, and may have removed it on purpose"
NO_KIND = "undecided: an earlier release ended it, and did not record whether it was revoked or only expired"


@dataclass
class Plan:
    """How to re-apply a change to the current state."""

    action: Action
    effect: str
    """What that does at the primary, such as "overwrites it"."""
    conflict: str = UNDECIDED
    """Why it needs `force`. Empty only for the few changes that a plain apply may make."""
    blocked: str = ""
    """Why it cannot be re-applied at present; empty if it can."""
    writes: dict[str, bytes | None] = field(default_factory=dict, repr=False)
    """Values by storage path, None to delete, in an order that is safe to split into several batches."""
    edit: Callable[[Transaction], Awaitable[None]] | None = None
    """Further writes, made through the transaction."""
    records: Mapping[str, Action] = field(default_factory=dict)
    """The records of a change that has several, for display."""
    pages: Sequence[Page] = ()
    """For a merge, the writes of the permitted steps, which apply despite `conflict` and `blocked`."""
    shares_batch: bool = True
    """Whether a single page may be committed together with other changes."""

    @property
    def status(self) -> str:
        """`pending`, `conflict` or `blocked`."""
        return "blocked" if self.blocked else "conflict" if self.conflict else "pending"


type Planner = Callable[[Transaction], Awaitable[Plan | None]]


class Turn(enum.IntEnum):
    """The order in which changes are applied."""

    TABLE = enum.auto()
    """A namespace or a mount, on which other changes depend."""
    FIRST = enum.auto()
    """A person's removal, or a revocation that detaches children, which an ancestor's revocation would end."""
    DELETION = enum.auto()
    """It frees a name that another change may need."""
    OTHER = enum.auto()
    SECRET = enum.auto()
    """It needs its keys, and waits for the changes of access."""


@dataclass(frozen=True)
class Change:
    """An unreplicated change that an operator can re-apply at the new primary.

    path: the API path, with its namespace.
    plan: returns how to re-apply it, or None if the present state already includes the change.
    """

    path: str
    kind: str
    retained: Retained
    plan: Planner
    turn: Turn = Turn.OTHER
    is_choice: bool = False
    """Whether only its exact path or its ID selects it."""
    restricts: str | None = None
    """For a change of access, the API path below which it may deny secrets."""
    record: str = ""
    """The storage path of its main record."""
    identity: str = ""
    """Tells it from other changes with the same path."""
    lookup: Lookup | None = None
    """None if no API path returns its object."""
    name: str = ""
    """What people call the object, if the path has only IDs."""
    id: str = ""
    """Selects only this change."""

    def is_selected(self, prefix: str) -> bool:
        """Return whether a path selects this change. prefix: empty, or with a final "/"."""
        path = f"{self.path}/"
        return path == prefix if self.is_choice else path.startswith(prefix)


async def plan_records(retained: Retained, prefix: str, paths: Sequence[str], txn: Transaction) -> Plan | None:
    """Plan to re-apply unreplicated records unchanged, in the order in which they were written.

    A user or role that the primary has created since the promotion keeps its ID and its creation time, which are no
    difference, and by which its tokens and subscriptions know it.
    prefix: omitted from the records' displayed names.
    """
    plan = Plan("write", "adds it", MAYBE_REMOVED_AT_PRIMARY)
    records: dict[str, Action] = {}
    for path in sorted(paths, key=retained.position_of):
        value, present = retained.value(path), await txn.get(path)
        if value is not None and present is not None:
            value = keep_identity(value, present, retained.since_promotion)
        if value != present:
            plan.writes[path] = value
            records[path.removeprefix(prefix)] = "delete" if value is None else "write"
            if present is not None:
                plan.effect, plan.conflict = "overwrites it", MAYBE_CHANGED_AT_PRIMARY
    if set(records.values()) == {"delete"}:
        plan.action, plan.effect, plan.conflict = "delete", "deletes it", UNDECIDED
    plan.records = records
    return plan if records else None
