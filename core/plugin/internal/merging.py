"""Lets a plugin declare how its objects are merged with those of another history. See `core/recovery/merge/DESIGN.md`.

A plugin declares `merge_rules`. `unsent apply` and `snapshot repair` run the same rules, and permit different steps.
"""

import enum
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from msgspec import UNSET, UnsetType

from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.internal.contract import StorageView
from holdfast.core.plugin.internal.generation import Generate
from holdfast.core.plugin.names import paced, scan

Records = Mapping[str, bytes | None]
"""Records by their path in a mount. None is an explicit deletion."""

LOCAL = "~local/"
"""Begins the paths of a mount's `local_storage`."""

COMPARED = "~compared"
"""Where a changed object may keep the serving record as it was compared. It is not a path of the mount."""

MAY_BE_REMOVED = "the primary may have deleted it on purpose"


class Step(enum.StrEnum):
    """What a merge can do. No step replaces key material."""

    ADOPT = enum.auto()
    """Add an object or versions that only the other history has, or take a change that undoes nothing."""
    RECOVER = enum.auto()
    """Store the other history's key disabled and under a new name, because it collides with the serving one."""
    RETIRE = enum.auto()
    """Repeat a deletion, revocation or restriction. After a restore, a key is disabled instead of deleted."""
    CONFIGURE = enum.auto()
    """Take the other history's settings. Never after a restore."""
    MANUAL = enum.auto()
    """Never permitted: the operator must act."""


@dataclass(frozen=True)
class Origin:
    """What can show when the other history created a key."""

    path: str
    """A record that it has had since its creation. The former primary logged which records it created."""
    created: datetime | UnsetType | None = None
    """Its creation time, which no later write changes."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Ciphertext:
    """A value of a merge that only a transit key makes readable."""

    key: str
    """As "<mount>/<name>"."""
    data: bytes
    is_served: bool
    """Whether it becomes the current value, or overwrites another."""
    is_stored: bool
    """Whether the serving history has it already."""


@dataclass(frozen=True, kw_only=True, repr=False)
class Histories:
    """A mount in two histories."""

    serving: StorageView
    other: StorageView
    """`changed` on top of the serving state. A shared record is missing if the serving history has deleted it."""
    changed: Records

    def is_deleted(self, path: str) -> bool:
        """Return whether the other history deleted a record."""
        return path in self.changed and self.changed[path] is None


@dataclass(frozen=True, kw_only=True, repr=False)
class MergeContext:
    """What the command knows and permits."""

    now: datetime
    random_bytes: Callable[[int], bytes]
    generate: Generate
    forked: datetime
    """The time of the promotion or the restore. The other history knows nothing that the serving one created since."""
    after_restore: bool
    synced: datetime | None = None
    """Until when the promoted cluster received the object's mount. None if it never did, and after a restore."""
    replicated_revision: int = 0
    """After a failover, the serving history received all writes up to this revision."""
    is_new: Callable[[Origin], bool] = lambda _origin: False
    """Returns whether the serving history is known never to have received something."""
    mount_options: Mapping[str, str] = field(default_factory=dict)
    """Those of the serving mount, after a failover."""
    permitted: Collection[Step] = ()
    completed: Collection[Step] = ()
    """The steps of earlier runs. They are not repeated, even if their effect was undone since."""
    added_until: str = ""
    """The last record of the rule's `added_in_order` that an interrupted adoption wrote."""
    new_name: str = ""
    """The name for `Step.RECOVER`."""
    caller: str = ""
    """The hash of the operator's token."""
    is_unordered: bool = False
    """Whether, after a restore, either history may have changed the object last."""
    was_deleted: bool = False
    """Whether a repair has repeated the object's deletion by disabling it. It may have been enabled since."""

    @property
    def only_decrypts(self) -> bool:
        """Whether adopted key material may only decrypt and verify, because no operator has chosen it."""
        return Step.CONFIGURE not in self.permitted


@dataclass(frozen=True, kw_only=True, repr=False)
class Merge(Histories):
    """The merge of one object. A rule proposes each step, and writes to `serving` only if that is permitted."""

    name: str
    context: MergeContext
    proposed: list[tuple[Step, str]] = field(default_factory=list)
    effects: dict[Step, str] = field(default_factory=dict)
    """What a step does after a failover, if its detail only says why it needs a decision."""
    ciphertexts: list[Ciphertext] = field(default_factory=list)
    """Nothing of the merge is written unless the serving history can decrypt these."""
    disabled: set[str] = field(default_factory=set)
    """The records that a repair leaves disabled instead of deleting them, if they cannot show that to a later step.

    The object's changed records outside `bulk` are then retained, so they must have no secret.
    """
    warnings: list[str] = field(default_factory=list)
    """What the operator must know about a step that a repair takes. Its listed detail can predate an earlier step."""
    consequences: dict[Step, str] = field(default_factory=dict)
    """What does not work after a step of a repair, and what to run then. "{mount}" stands for the mount's path."""

    def propose(self, step: Step, detail: str) -> bool:
        """Report a step to the operator, and return whether to take it. `detail` must not contain secrets."""
        completed = self.context.completed
        # If the order is unknown, a recovery under another name does not include the adoption.
        is_recovered = Step.RECOVER in completed and not self.context.is_unordered
        if step in completed or (step is Step.ADOPT and is_recovered):
            return False
        if step is Step.CONFIGURE and self.context.after_restore:
            return False
        self.proposed.append((step, detail))
        return step in self.context.permitted

    def is_new(self, path: str, created: datetime | None = None) -> bool:
        """Return whether the serving history is known never to have received an object, given its `Origin`."""
        return self.are_new(Origin(path, created))

    def are_new(self, *origins: Origin) -> bool:
        """Like `is_new`, for an object with several parts. All that a restore has undone is later than its snapshot."""
        return self.context.after_restore or (bool(origins) and all(map(self.context.is_new, origins)))

    def propose_addition(self, *origins: Origin, detail: str = "it was created", doubt: str = MAY_BE_REMOVED) -> bool:
        """Propose to add a key that the serving history lacks. Unless it is new, that needs `-force`."""
        return self.propose(Step.ADOPT, detail) if self.are_new(*origins) else self.propose(Step.CONFIGURE, doubt)

    def needs_recovery(self, *origins: Origin) -> bool:
        """Return whether a key that the serving history lacks is not new, although that history received its mount.

        Not even `-force` then enables it again.
        """
        return self.context.synced is not None and not self.are_new(*origins)

    def is_from_before_fork(self, created: datetime | UnsetType) -> bool:
        """Return whether the other history is known to have had a serving key with this creation time."""
        return created is not UNSET and created < self.context.forked

    def was_replaced(self, serving: datetime | UnsetType, other: datetime | UnsetType) -> bool:
        """Return whether the other history is known to have replaced the serving key, given both creation times."""
        return serving is not UNSET and other is not UNSET and serving < min(other, self.context.forked)

    def may_be_revived(self, created: datetime | UnsetType) -> bool:
        """Return whether a restore may have brought back a serving key with this creation time."""
        return self.context.after_restore and (created is UNSET or self.is_from_before_fork(created))

    def disables_deleted(self, created: datetime | UnsetType) -> bool:
        """Return whether a deletion that has only a name disables the serving key with this creation time."""
        if self.context.after_restore:
            return self.may_be_revived(created)
        return created is UNSET

    def propose_destruction(self, created: datetime | UnsetType) -> bool:
        """Propose an unsent deletion that has only a name, given the creation time of the serving key."""
        if self.context.after_restore:
            return False
        if self.is_from_before_fork(created):
            return self.propose(Step.RETIRE, "it was deleted, which destroys its key")
        return self.propose(
            Step.MANUAL, "it was deleted, but the primary's key may be another: if not, delete it there"
        )

    def report_deleted_by_serving(self) -> None:
        """Report that nothing is merged, because the serving history deleted the object."""
        if not self.context.after_restore:
            self.propose(Step.MANUAL, "the primary has deleted it, so it stays deleted")
        elif self.context.is_unordered:
            self.propose(Step.MANUAL, "the snapshot's history deleted it, so only the safety copy has its changes")


@dataclass(frozen=True, kw_only=True, repr=False)
class ChangedObject:
    """An object that differs between two histories."""

    name: str
    path: str
    """Its API path, relative to the mount."""
    records: Records
    """Becomes `Merge.changed`. A restore keeps nothing else of the replaced state."""
    is_choice: bool = False
    """Whether it resolves another unsent change, and so is listed and applied only by its exact path."""
    is_deletion: bool = False
    """Whether the other history removed it. Deletions are applied first, because they free names."""
    summary: Mapping[str, Any] | None = None
    """Describes a secret in `unsent list`. Its main record is then the first of `records`."""
    read: Callable[[], dict[str, Any]] | None = None
    """Returns the response of `unsent read`."""


Split = Callable[[Histories], AsyncIterator[ChangedObject]]


@dataclass(frozen=True, kw_only=True)
class MergeRule:
    """How one kind of object is merged."""

    kind: str
    """Such as "key". It is shown to operators."""
    owned: tuple[str, ...]
    """The records, and the folders with a final "/", that only this rule merges. The first identifies the rule."""
    split: Split
    """Groups the changes of those records into objects."""
    merge: Callable[[Merge], Awaitable[None]]
    bulk: tuple[str, ...] = ()
    """The folders whose records may take several batches. They are added before the others, and deleted after them."""
    added_in_order: tuple[str, ...] = ()
    """Those of `bulk` whose records take effect one by one. `merge` adds them by path, after `added_until`."""
    protects: Callable[[Histories, str], Awaitable[bool]] | None = None
    """Returns whether a record that the rule does not own must not be copied either."""
    check_decrypts: Callable[[MergeContext, StorageView, str, bytes], Awaitable[None]] | None = None
    """Decrypts with a named key. Raises InvalidArgument only if the key has other material than the ciphertext's."""
    has_several_keys: bool = False
    """Whether one object has independent keys, so that the deletion of one says nothing about the others."""
    copies_unprotected: bool = False
    """Whether `unsent apply` copies even the owned records, unless `protects` objects."""
    adopts_unforced: bool = False
    """Whether a plain `unsent apply` takes `Step.ADOPT`. That must give no access and end nothing."""
    retires_unforced: bool = False
    """Whether `Step.RETIRE` cannot undo a change of the serving history."""
    marks_adoption: bool = True
    """False if the rule itself can tell that the serving history has removed what was adopted."""
    shares_batches: bool = False
    """Whether several objects may be written in one batch. `merge` must then list nothing."""
    after_failover: bool = True
    after_restore: bool = True

    def owns(self, path: str) -> bool:
        """Return whether a record is among `owned`."""
        return any(path.startswith(owned) if owned.endswith("/") else path == owned for owned in self.owned)


def split_by_name(api_folder: str, *folders: str) -> Split:
    """Return a `split` for folders in which the first segment is an object's name."""

    async def split(histories: Histories) -> AsyncIterator[ChangedObject]:
        for name, records in (await group_records(histories.changed, folders)).items():
            yield ChangedObject(name=name, path=api_folder + name, records=records)

    return split


async def group_records(changed: Records, folders: Collection[str]) -> dict[str, dict[str, bytes | None]]:
    """Group the records in some folders by the segment that follows the folder."""
    groups: dict[str, dict[str, bytes | None]] = defaultdict(dict)
    async for path, record in paced(changed.items()):
        for folder in folders:
            if path.startswith(folder):
                groups[path.removeprefix(folder).partition("/")[0]][path] = record
    return groups


async def group_with_ids(
    histories: Histories,
    *,
    by_name: Collection[str],
    by_id: Collection[str],
    load_ids: Callable[[StorageView, str], Awaitable[Collection[str]]],
) -> dict[str, dict[str, bytes | None]]:
    """Group records by an object's name, including those that are stored under its ID."""
    groups = await group_records(histories.changed, by_name)
    unassigned = await group_records(histories.changed, by_id)

    async def assign(view: StorageView, name: str) -> None:
        with suppress(BadRecord):  # its merge reports that
            for object_id in await load_ids(view, name):
                if object_id in unassigned:
                    groups[name] |= unassigned.pop(object_id)

    async for name in paced(list(groups)):
        await assign(histories.other, name)
        await assign(histories.serving, name)
    for folder in by_name:
        async for name in scan(histories.serving, folder.removesuffix("/")):
            if not unassigned:
                break
            await assign(histories.serving, name)
    return groups
