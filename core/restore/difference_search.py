"""The part of a comparison that finds later keys, and what the snapshot revives."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import cached_property

import msgspec

from holdfast.core.merge.draft import Draft
from holdfast.core.merge.planning import plan_merge
from holdfast.core.mounts.table import Kind
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import records
from holdfast.core.plugin.internal.merging import ChangedObject, Histories, MergeRule, Step
from holdfast.core.plugin.names import paced, scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.restore.difference_repair import listing_context
from holdfast.core.restore.differences import (
    DIFFERENCES,
    DROPPED_PATH,
    REPLACED,
    TOKEN_STORE,
    Difference,
    DroppedRecords,
    core_stores,
    rules_of,
)
from holdfast.core.restore.records import PREFIX, Declarations, MountRef
from holdfast.core.tokens import entries, revoked_prefixes, store
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction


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
    _dropped: DroppedRecords = field(init=False)
    _earlier: dict[tuple[str, str], list[tuple[Difference, ChangedObject]]] = field(init=False)
    """The open differences of the replaced state, by mount prefix and rule."""

    async def list_outdated(self) -> list[str]:
        """Return the paths of the snapshot's own differences. The replaced state has those that are still open."""
        folders = (f"{PREFIX}/{DIFFERENCES}", f"{PREFIX}/{REPLACED}")
        return [f"{folder}/{name}" for folder in folders async for name in scan_tree(self.snapshot.begin(), folder)]

    async def run(self) -> None:
        """Compare every mount that either state, or an open difference, has."""
        self._dropped = DroppedRecords(await self.replaced.begin().get(DROPPED_PATH))
        self._earlier = defaultdict(list)
        for state in (self.replaced, self.snapshot):
            for scope in (await stored_namespaces(state.begin())).scopes():
                state.mounts |= {mount.prefix: mount for mount in core_stores(scope)}
        async for digest in scan_tree(self.replaced.begin(), f"{PREFIX}/{DIFFERENCES}"):
            with self.tolerating_errors():
                await self._load_earlier(digest)
        mounts = {prefix: found[0][0].mount for (prefix, _), found in self._earlier.items()}
        async for mount in paced((mounts | self.replaced.mounts | self.snapshot.mounts).values()):
            for rule in rules_of(self.plugins, mount):
                with self.tolerating_errors():
                    await self._compare(mount, rule)
        if self._dropped.encode() != (await self.snapshot.begin().get(DROPPED_PATH) or b""):
            self.add({DROPPED_PATH: self._dropped.encode()})

    async def _load_earlier(self, digest: str) -> None:
        txn = self.replaced.begin()
        difference = await records.find(txn, f"{PREFIX}/{DIFFERENCES}/{digest}", Difference)
        rule = None if difference is None else difference.find_rule(self.plugins)
        if difference is None or rule is None:
            raise FailedPrecondition("this node lacks the plugin")
        changed = await difference.load_object(txn, digest)
        if await self._is_open(self.replaced, rule, difference, changed):
            self._earlier[difference.mount.prefix, difference.rule].append((difference, changed))

    async def _compare(self, mount: MountRef, rule: MergeRule) -> None:
        objects: dict[str, ChangedObject] = {}
        with self.tolerating_errors():
            if changes := await self._read_changes(mount, rule):
                serving = self.snapshot.draft(mount).view
                histories = Histories(serving=serving, other=self.replaced.draft(mount).view, changed=changes)
                async for changed in rule.split(histories):
                    objects[changed.name] = changed
        async for changed in paced(objects.values()):
            difference = Difference(
                mount=mount, rule=rule.owned[0], name=changed.name, path=changed.path, restored=self.now
            )
            await self._keep(rule, difference, changed)
        async for earlier, changed in paced(self._earlier[mount.prefix, rule.owned[0]]):
            # Its records were relative to the replaced state, and are now relative to the snapshot.
            base = objects[changed.name].records if changed.name in objects else {}
            completed = tuple(step for step in earlier.completed if step is Step.RECOVER)
            difference = msgspec.structs.replace(
                earlier, mount=mount, restored=self.now, age=earlier.age + 1, completed=completed
            )
            async for path, record in paced(changed.records.items()):
                if record is None:
                    self._dropped.discard(f"{mount.prefix}/{path}", await self._read(self.replaced, mount, path))
            await self._keep(rule, difference, replace(changed, records={**base, **changed.records}))

    async def _keep(self, rule: MergeRule, difference: Difference, changed: ChangedObject) -> None:
        with self.tolerating_errors():
            if await self._is_open(self.snapshot, rule, difference, changed):
                self.add(difference.encode(self.snapshot.begin(), changed.records))

    async def _is_open(self, state: State, rule: MergeRule, difference: Difference, changed: ChangedObject) -> bool:
        context = replace(listing_context(self.now), forked=difference.restored, completed=difference.completed)
        plan = await plan_merge(rule, changed, state.begin(), state.prefix_of(difference.mount), context)
        return bool(plan.remaining)

    async def _read_changes(self, mount: MountRef, rule: MergeRule) -> dict[str, bytes | None]:
        """Return the replaced state's value of each record that differs.

        Writes wait meanwhile. The snapshot is read in storage order, because any other read may load a whole block.
        """
        compared = None if await self._has_ended_many_tokens(mount) else self.replaced
        paths = [path async for path in self.snapshot.scan_differing(mount, rule, compared)]
        in_snapshot = set(paths)
        later = self.replaced.scan_differing(mount, rule, self.snapshot)
        paths += [path async for path in later if path not in in_snapshot]
        changes: dict[str, bytes | None] = {}
        size = 0
        async for path in paced(paths):
            with self.tolerating_errors():
                replaced = await self._read(self.replaced, mount, path)
                restored = await self._read(self.snapshot, mount, path) if path in in_snapshot else None
                full_path = f"{mount.prefix}/{path}"
                returns = replaced is None and restored is not None and self._dropped.includes(full_path, restored)
                if replaced != restored and not returns:
                    changes[path] = replaced
                    size += len(path) + len(replaced or b"")
                    if mount.type == TOKEN_STORE and replaced is None:
                        children = [child async for child in self._children(mount, path) if child not in in_snapshot]
                        in_snapshot.update(children)
                        paths += children  # this loop reaches them too
                if restored is not None:
                    self._dropped.discard(full_path, restored)
                elif replaced is not None:
                    self._dropped.add(full_path, replaced)
            if size > self.bytes_max:
                raise FailedPrecondition("too much has changed since the snapshot")
        return changes

    async def _has_ended_many_tokens(self, mount: MountRef) -> bool:
        """Return whether a prefix or an auth method may have ended tokens whose records are unchanged."""
        if mount.type != TOKEN_STORE:
            return False
        if (await revoked_prefixes.load(self.replaced.draft(mount).view)).prefixes:
            return True
        return self._has_removed_method

    @cached_property
    def _has_removed_method(self) -> bool:
        removed = self.snapshot.mounts.keys() - self.replaced.mounts.keys()
        return any(self.snapshot.mounts[prefix].kind is Kind.AUTH for prefix in removed)

    async def _children(self, mount: MountRef, path: str) -> AsyncIterator[str]:
        """Yield the paths of a revoked token's children that still await their deletion."""
        async for child in scan(self.replaced.draft(mount).view, f"child/{path.removeprefix('id/')}"):
            yield f"id/{child}"

    async def _read(self, state: State, mount: MountRef, path: str) -> bytes | None:
        """A token counts as deleted once its parent, its prefix or its auth method has ended it."""
        view = state.draft(mount).view
        record = await view.get(path)
        if record is None or mount.type != TOKEN_STORE:
            return record
        return b"" if await store.is_valid(view, entries.decode(record), self.now, state.uuids) else None
