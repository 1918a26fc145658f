"""The part of a comparison that finds later keys, and what the snapshot revives."""

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from datetime import datetime, timedelta

import msgspec

from holdfast.cluster.snapshot.amendments import Kept
from holdfast.core.leases import entries as leases
from holdfast.core.mounts.table import Kind
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import records
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, MergeRule, Step
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.recovery.markers import ADOPTED, MERGED, encode_disabled, list_disabled, load_disabled
from holdfast.core.recovery.merge.draft import Draft
from holdfast.core.recovery.merge.planning import MergePlan, plan_merge
from holdfast.core.recovery.restore.changes import Changes
from holdfast.core.recovery.restore.difference_repair import listing_context
from holdfast.core.recovery.restore.differences import (
    LEASE_STORE,
    REPLACED,
    TOKEN_STORE,
    Difference,
    core_stores,
    rules_of,
)
from holdfast.core.recovery.restore.keeping import KEPT_KINDS, AmendedSnapshot
from holdfast.core.recovery.restore.lineage import Order
from holdfast.core.recovery.restore.past import Past
from holdfast.core.recovery.restore.records import DIFFERENCES, PREFIX, Declarations, MountRef
from holdfast.core.recovery.restore.repeated_deletions import find_repeated_deletion
from holdfast.core.recovery.restore.rewound import REWOUND
from holdfast.core.recovery.restore.rotation_holds import HELD, encode_hold, hold_path
from holdfast.core.recovery.restore.undone import UNDONE_FOLDERS
from holdfast.core.tokens import entries, revoked_prefixes, store
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

_ROUNDING = timedelta(seconds=1)
"""The time of a snapshot is rounded down by less than this."""


class State:
    """One side of the comparison. mounts: by storage prefix."""

    def __init__(self, begin: Callable[[], Transaction], mounts: Mapping[str, MountRef]) -> None:
        self.begin = begin
        self.mounts = dict(mounts)
        self.uuids = {mount.uuid for mount in mounts.values()}

    def prefix_of(self, mount: MountRef) -> str | None:
        """Return None for a missing mount, whose storage may still await its deletion."""
        return mount.prefix if mount.prefix in self.mounts else None

    def draft(self, mount: MountRef) -> Draft:
        """Return the records of a mount."""
        return Draft(self.begin, self.prefix_of(mount))

    async def scan_differing(self, mount: MountRef, rule: MergeRule, other: State | None) -> AsyncIterator[str]:
        """Yield the paths of a rule's records that another state may lack, in storage order."""
        if self.prefix_of(mount) is None:
            return
        compared = other.begin() if other is not None and other.prefix_of(mount) else None
        for owned in rule.owned:
            if not owned.endswith("/"):
                yield owned
                continue
            folder = self.draft(mount).locate(owned)
            async for path in self.begin().scan_differing(folder.removesuffix("/"), compared):
                yield owned + path.removeprefix(folder)


@dataclass(kw_only=True, repr=False)
class DifferenceSearch:
    """Finds the differences, and passes their records to `add`."""

    plugins: Declarations
    replaced: State
    snapshot: State
    now: datetime
    tolerating_errors: Callable[[], AbstractContextManager[None]]
    add: Callable[[dict[str, bytes]], None]
    bytes_max: int
    past: Past
    amended: AmendedSnapshot | None
    """The state behind `snapshot`, which gets the revocations. None if they are only listed."""
    paths: set[str] = field(init=False, default_factory=set)
    """The API paths that have a difference, or had one in the replaced state."""
    _earlier: dict[tuple[str, str], list[tuple[Difference, ChangedObject]]] = field(init=False)
    """The open differences of the replaced state, by mount prefix and rule."""
    _deletions: dict[tuple[str, str], list[tuple[Difference, ChangedObject]]] = field(init=False)
    """Likewise, the deletions that a repair has repeated by disabling the object."""

    async def list_outdated(self) -> list[str]:
        """Return the paths of the snapshot's own differences. The replaced state has those that are still open."""
        folders = [
            f"{PREFIX}/{name}" for name in (DIFFERENCES, REPLACED, HELD, REWOUND, MERGED, ADOPTED, *UNDONE_FOLDERS)
        ]
        return [f"{folder}/{name}" for folder in folders async for name in scan_tree(self.snapshot.begin(), folder)]

    async def run(self) -> None:
        """Compare every mount that either state, or an open difference, has."""
        self._earlier = defaultdict(list)
        self._deletions = defaultdict(list)
        for state in (self.replaced, self.snapshot):
            scopes = (await stored_namespaces(state.begin())).scopes()
            state.mounts |= {mount.prefix: mount for scope in scopes for mount in core_stores(scope)}
        async for digest in scan_tree(self.replaced.begin(), f"{PREFIX}/{DIFFERENCES}"):
            with self.tolerating_errors():
                await self._load_earlier(digest)
        async for digest in list_disabled(self.replaced.begin()):
            with self.tolerating_errors():
                await self._load_deletion(digest)
        mounts = {prefix: found[0][0].mount for (prefix, _), found in self._earlier.items()}
        async for mount in paced((mounts | self.replaced.mounts | self.snapshot.mounts).values()):
            for rule in rules_of(self.plugins, mount):
                with self.tolerating_errors():
                    await self._compare(mount, rule)

    async def _load_earlier(self, digest: str) -> None:
        txn = self.replaced.begin()
        difference = await records.find(txn, f"{PREFIX}/{DIFFERENCES}/{digest}", Difference)
        rule = None if difference is None else difference.find_rule(self.plugins)
        if difference is None or rule is None:
            raise FailedPrecondition("this node lacks the plugin")
        changed = await difference.load_object(txn, digest)
        if (await self._plan(self.replaced, rule, difference, changed)).remaining:
            self._earlier[difference.mount.prefix, difference.rule_name].append((difference, changed))
            self.paths.add(difference.mount.path + difference.path)

    async def _load_deletion(self, digest: str) -> None:
        txn = self.replaced.begin()
        deletion = await load_disabled(txn, digest)
        if deletion is None or await txn.get(f"{PREFIX}/{DIFFERENCES}/{digest}"):  # an open difference has it
            return
        difference = deletion.difference
        rule = difference.find_rule(self.plugins)
        if rule is None:
            raise FailedPrecondition("this node lacks the plugin")
        changed = deletion.to_object()
        plan = await self._plan(self.replaced, rule, difference, changed)
        is_enabled_again = any(step is Step.RETIRE for step, _ in plan.remaining)
        if not is_enabled_again:
            self._deletions[difference.mount.prefix, difference.rule_name].append((difference, changed))

    async def _compare(self, mount: MountRef, rule: MergeRule) -> None:
        objects: dict[str, ChangedObject] = {}
        changes = Changes(self.past, mount, Draft(self.replaced.begin, mount.prefix), self.bytes_max)
        with self.tolerating_errors():
            with self.past.noting():
                await self._read_changes(mount, rule, changes)
            if changes.is_too_large:
                raise FailedPrecondition("too much has changed since the snapshot")
            if changes.records:
                serving = self.snapshot.draft(mount).view
                histories = Histories(serving=serving, other=self.replaced.draft(mount).view, changed=changes.records)
                async for changed in rule.split(histories):
                    objects[changed.name] = changed
        kept = self._earlier[mount.prefix, rule.owned[0]]
        by_name = defaultdict(list)
        for earlier, changed in kept:
            by_name[earlier.name].append((earlier, changed))
        deleted = set()
        async for earlier, changed in paced(self._deletions[mount.prefix, rule.owned[0]]):
            if await self._continue(rule, changes, earlier, changed, objects.get(changed.name)):
                deleted.add(changed.name)
        async for changed in paced(objects.values()):
            with self.tolerating_errors():
                if difference := await self._describe(rule, changes, changed, by_name[changed.name]):
                    await self._keep(rule, difference, changed, is_retired=changed.name in deleted)
        async for earlier, changed in paced(kept):
            await self._continue(rule, changes, earlier, changed, objects.get(changed.name))

    async def _continue(
        self, rule: MergeRule, changes: Changes, earlier: Difference, changed: ChangedObject, base: ChangedObject | None
    ) -> bool:
        """Keep a difference from an earlier restore, like `_keep`. base: as in `Changes.rebase`."""
        completed = tuple(step for step in earlier.completed if step is Step.RECOVER)
        difference = msgspec.structs.replace(earlier, mount=changes.mount, age=earlier.age + 1, completed=completed)
        if changes.may_undo(changed) and not rule.retires_unforced:
            difference = difference.as_unordered()
        return await self._keep(rule, difference, await changes.rebase(changed, base, rule.bulk))

    async def _describe(
        self, rule: MergeRule, changes: Changes, changed: ChangedObject, kept: list[tuple[Difference, ChangedObject]]
    ) -> Difference | None:
        """Return an object's difference, or None if one of its open differences continues instead."""
        for earlier, earlier_object in kept:
            if not (earlier.is_unordered or earlier.completed) and changes.is_continued_by(changed, earlier_object):
                return None
        difference = Difference(
            mount=changes.mount, rule=rule.owned[0], name=changed.name, path=changed.path, restored=self.now
        )
        if rule.retires_unforced:
            return difference
        if changes.is_unordered(changed) or any(changes.was_deleted_by(changed, earlier) for _, earlier in kept):
            return difference.as_unordered()
        if not changes.is_rewritten(changed):
            return difference
        earliest = msgspec.structs.replace(difference, restored=self.past.forked)
        latest = msgspec.structs.replace(difference, restored=min(self.past.forked + _ROUNDING, self.now))
        if self.past.order is not Order.DIVERGED:  # the snapshot has nothing from after the fork
            return latest
        plans = [await self._plan(self.snapshot, rule, one, changed) for one in (earliest, latest)]
        return latest if plans[0].remaining == plans[1].remaining else latest.as_unordered()

    async def _keep(
        self, rule: MergeRule, difference: Difference, changed: ChangedObject, *, is_retired: bool = False
    ) -> bool:
        """Store a difference if it has a step to take, and return whether it has.

        is_retired: whether another difference retires the whole object.
        """
        with self.tolerating_errors():
            plan = await self._plan(self.snapshot, rule, difference, changed)
            steps = [step for step, _ in plan.remaining]
            if not steps and (deletion := find_repeated_deletion(rule, difference, changed, plan)):
                digest, _ = difference.encode(self.snapshot.begin(), changed.records)
                self.add(encode_disabled(digest, deletion))  # the snapshot has the object disabled already
            if all(is_retired and step is Step.RETIRE for step in steps):
                return False
            if (
                Step.RETIRE in steps
                and not rule.retires_unforced
                and self._was_adopted(rule, difference.mount, changed)
            ):
                difference = difference.as_unordered()
            if steps == [Step.RETIRE] and await self._revoke(rule, difference, changed):
                return False
            digest, stored = difference.encode(self.snapshot.begin(), changed.records)
            if Step.ADOPT in steps and self.snapshot.prefix_of(difference.mount):
                stored[hold_path(difference.mount.prefix, difference.path, digest)] = encode_hold(self.now)
            self.add(stored)
            self.paths.add(difference.mount.path + difference.path)
            return True
        return False  # type: ignore[unreachable]  # an error was tolerated

    async def _revoke(self, rule: MergeRule, difference: Difference, changed: ChangedObject) -> bool:
        """Repeat a revocation in the snapshot, unless that may be the later state."""
        path = difference.mount.path + difference.path
        if self.amended is None or rule.kind not in KEPT_KINDS or self.snapshot.prefix_of(difference.mount) is None:
            return False
        if difference.is_unordered:
            self.amended.undecided_count += 1
            return False
        plan = await self._plan(self.snapshot, rule, difference, changed, Step.RETIRE)
        for page in plan.pages:
            await page.write(txn := self.amended.begin())
            self.amended.commit(txn)
        self.amended.kept += [Kept(path, rule.kind, detail) for _, detail in plan.taken]
        return not plan.remaining

    def _was_adopted(self, rule: MergeRule, mount: MountRef, changed: ChangedObject) -> bool:
        """Return whether an object may be disabled only because a repair adopted it so, from the snapshot's history."""
        written = [path for path, record in changed.records.items() if record is not None]
        is_deleted = len(written) < len(changed.records) and not rule.has_several_keys
        if self.past.order is not Order.DIVERGED or is_deleted:
            return False
        draft = Draft(self.replaced.begin, mount.prefix)
        return any(self.past.rewound.was_adopted(draft.locate(path)) for path in written)

    async def _plan(
        self, state: State, rule: MergeRule, difference: Difference, changed: ChangedObject, *permitted: Step
    ) -> MergePlan:
        context = replace(
            listing_context(self.now),
            permitted=permitted,
            forked=difference.restored,
            completed=difference.completed,
            is_unordered=difference.is_unordered,
        )
        prefix = state.prefix_of(difference.mount)
        return await plan_merge(rule, changed, state.begin(), prefix, context, progress_path=None)

    async def _read_changes(self, mount: MountRef, rule: MergeRule, changes: Changes) -> None:
        """Pass each record that may differ to `changes`.

        Writes wait meanwhile. The snapshot is read in storage order, because any other read may load a whole block.
        """
        compared = None if await self._has_ended_many_tokens(mount) else self.replaced
        paths = [path async for path in self.snapshot.scan_differing(mount, rule, compared)]
        in_snapshot = set(paths)
        later = self.replaced.scan_differing(mount, rule, self.snapshot)
        paths += [path async for path in later if path not in in_snapshot]
        async for path in paced(paths):
            with self.tolerating_errors(), self.past.noting():
                replaced = await self._read(self.replaced, mount, path)
                restored = await self._read(self.snapshot, mount, path) if path in in_snapshot else None
                changes.add(path, replaced, restored)
                if mount.type == TOKEN_STORE and replaced is None and restored is not None:
                    children = [child async for child in self._children(mount, path) if child not in in_snapshot]
                    in_snapshot.update(children)
                    paths += children  # this loop reaches them too

    async def _has_ended_many_tokens(self, mount: MountRef) -> bool:
        """Return whether a prefix or an auth method may have ended tokens whose records are unchanged."""
        if mount.type != TOKEN_STORE:
            return False
        if (await revoked_prefixes.load(self.replaced.draft(mount).view)).prefixes:
            return True
        removed = self.snapshot.mounts.keys() - self.replaced.mounts.keys()
        return any(self.snapshot.mounts[prefix].kind is Kind.AUTH for prefix in removed)

    async def _children(self, mount: MountRef, path: str) -> AsyncIterator[str]:
        """Yield the paths of a revoked token's children that still await their deletion."""
        async for child in scan(self.replaced.draft(mount).view, f"child/{path.removeprefix('id/')}"):
            yield f"id/{child}"

    async def _read(self, state: State, mount: MountRef, path: str) -> bytes | None:
        """A token counts as deleted once its parent, its prefix, its user or its auth method has ended it.

        So does a lease that awaits its revocation.
        """
        record = await state.draft(mount).get(path)
        if record is not None and mount == LEASE_STORE:
            return b"" if leases.decode(record).state is leases.LeaseState.HELD else None
        if record is None or mount.type != TOKEN_STORE:
            return record
        view = state.begin().view(mount.prefix)  # a draft cannot read the token's user, which is in another mount
        return b"" if await store.is_valid(view, entries.decode(record), self.now, state.uuids) else None
