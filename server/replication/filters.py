"""Paths filters at the primary: stores them, adapts them when mounts and namespaces change, and enforces them on the
writes of performance secondaries."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.extent import extent_of
from holdfast.cluster.replication.records import (
    REPLICATION_STATE_KEY,
    Filter,
    Invitation,
    Mode,
    ReplicationState,
    Secondary,
    encode,
)
from holdfast.cluster.replication.replication import Replication
from holdfast.cluster.replication.state_writer import reevaluate
from holdfast.core.background.mount_index import MountIndex, Tables
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces, stored_namespaces
from holdfast.engines.kv.confinement import MountLocation
from holdfast.proto.errors import Conflict, Corruption, FailedPrecondition, InvalidArgument, NotFound
from holdfast.server.replication.filter_rules import (
    Layout,
    check_filterable,
    excluded_targets,
    load_layout,
    replace_filter,
    sends,
    update_filter,
)
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Batch, Precondition, Put, Record
from holdfast.storage.inconsistency import to_client_error
from holdfast.storage.transaction import Transaction

EVERY_S = 2.0

UNREPLICATED_WARNING = (
    "A secondary is disconnected or behind, so it may not have this filter. Before you promote a cluster that lacks"
    " it, stop all nodes of the filtered secondary, and start them after you have written the filter at the new"
    " primary."
)
_NOT_THE_PRIMARY = (
    "this cluster is not a primary for performance replication, so it does not manage paths filters: send the request"
    " to the primary"
)
_SOURCE_WITHHELD = (
    "a replication filter withholds the source mount from a secondary that receives the destination mount: choose"
    " another destination, or change the filter"
)
_DISABLED_SOURCE_WITHHELD = (
    "a replication filter may have withheld the disabled mount from a secondary that would receive the restored"
    " secrets: enable an empty KV mount at the path, exclude it in that secondary's paths filter, and restore again"
)


class PathFilters:
    """Manages the filters on the leader of a primary. barrier: returns the barrier or raises Sealed.

    index: lets `step` skip its work while no table changes."""

    def __init__(
        self,
        replication: Replication,
        consensus: Consensus,
        barrier: Callable[[], Barrier],
        index: MountIndex | None = None,
    ) -> None:
        self._index = index
        self._last_checked: tuple[Tables, int] | None = None
        """The mount and namespace tables, and the replication state's revision, for which all paths filters are up to
        date.
        """
        if index is not None:
            index.on_clear(self._clear)
        self._replication = replication
        self._consensus = consensus
        self._barrier = barrier
        self._table_keys: tuple[tuple[bytes, int], frozenset[bytes]] | None = None

    async def set(self, name: str, paths: Sequence[str], *, allow: bool = False) -> None:
        """Exclude these mounts and namespaces from replication to a secondary or, with `allow`, exclude all others.

        Raises InvalidArgument for a path that is neither a mount nor a namespace, unless the filter already denies it.
        Raises NotFound for an unknown ID, and FailedPrecondition for a known one at a secondary.
        """
        await reevaluate(self._replication.state_tracker, lambda: self._set(name, paths, allow=allow))

    async def _set(self, name: str, paths: Sequence[str], *, allow: bool) -> None:
        if self._replication.state_tracker.secondary and _knows_id(self._replication.state_tracker.current, name):
            raise FailedPrecondition(_NOT_THE_PRIMARY)  # NotFound would suggest that the filter is gone
        old, revision = self._filter_of(name), self._replication.state_tracker.revision
        layout = await self._layout()
        targets = {target.path: target for target in layout.targets}
        wanted = tuple(dict.fromkeys(path.strip().strip("/") + "/" for path in paths))
        if any(path not in targets and (allow or path not in old.paths) for path in wanted):
            raise InvalidArgument(
                "paths must contain only mounts or namespaces, spelled as they are listed", field="paths"
            )
        if allow or wanted:
            check_filterable(layout)
        named = tuple(targets[path].prefix for path in wanted if path in targets)
        new = replace_filter(old, Filter(allow=allow, named=named, paths=() if allow else wanted), layout)
        if self._replication.state_tracker.revision != revision:
            raise Conflict("the mounts or the replication setup changed at the same time: retry")
        await self._replication.transitions.filter(name, new)

    async def describe(self, name: str) -> dict[str, Any]:
        """Return the filter of a secondary as the API shows it. Raises NotFound."""
        stored = self._filter_of(name)
        by_prefix = {target.prefix: target.path for target in (await self._layout()).targets}
        named = [by_prefix.get(prefix, "(gone)") for prefix in stored.named]
        paths = [*stored.paths, *(path for path in named if path not in (*stored.paths, "(gone)"))]
        return {"mode": "allow" if stored.allow else "deny", "paths": paths if stored.paths else named}

    async def recipients(self, path: str) -> list[str]:
        """Return the secondaries, of either kind, that receive the data of the mount at this path."""
        replication_state = self._replication.state_tracker.current
        prefix = next((target.prefix for target in (await self._layout()).targets if target.path == path), None)
        if replication_state is None or prefix is None:
            return []
        return [
            secondary.id
            for secondary in replication_state.secondaries
            if extent_of(secondary.mode, secondary.filter).has(prefix)
        ]

    def check_transfer(self, source: MountLocation, destination: MountLocation) -> None:
        """Raise FailedPrecondition if copying data from a replicated mount to another could send it past a filter."""
        state_tracker, physical = self._replication.state_tracker, self._barrier().physical
        if state_tracker.secondary:  # it does not enforce the filters, and commits local data separately
            raise FailedPrecondition(
                "a secondary cannot copy or move secrets between mounts, or restore a disabled replicated mount: send"
                " the request to the primary"
            )
        for chosen in state_tracker.filters.values():
            if destination.is_local or not sends(chosen, destination.path, physical(destination.prefix)):
                continue
            may_be_pruned = source.is_disabled and chosen.removed_overflowed
            if may_be_pruned or not sends(chosen, source.path, physical(source.prefix)):
                raise FailedPrecondition(_DISABLED_SOURCE_WITHHELD if source.is_disabled else _SOURCE_WITHHELD)

    async def step(self) -> float:
        """Update the paths filters after mounts or namespaces changed other than by a write, such as by a restore.

        Also remove the rules that are no longer needed.
        """
        state_tracker = self._replication.state_tracker
        revision, filters = state_tracker.revision, state_tracker.filters
        if filters and self._consensus.leads():
            subject = None if self._index is None else (await self._index.tables(), revision)
            if subject is not None and subject == self._last_checked:
                return EVERY_S
            layout, pruned = await self._layout(), True
            for name, old in filters.items():
                prune = self._has_applied(name, layout)
                pruned = pruned and prune
                new = update_filter(old, layout, prune=prune)
                if new != old and state_tracker.revision == revision:
                    await self._replication.transitions.filter(name, new)
                    return 0.0  # the other filters may have changed meanwhile
            self._last_checked = subject if pruned else None
        return EVERY_S

    def _clear(self) -> None:
        self._last_checked = None

    async def amend(self, batch: Batch, secondary: str = "") -> tuple[Batch, Mapping[str, Filter]]:
        """Add the adapted filters to a batch that changes a mount table or the namespace table. Return the batch and
        the filters that apply after it.

        secondary: the id of the secondary that sent the batch. Raises FailedPrecondition if the batch changes a mount
        or namespace that its filter excludes."""
        state_tracker = self._replication.state_tracker
        replication_state, revision, filters = state_tracker.current, state_tracker.revision, state_tracker.filters
        tables = (await self._load_table_keys()).intersection(batch.written)
        if replication_state is None or not tables:
            return batch, filters
        txn = Transaction(self._consensus, self._barrier())
        try:
            before = await load_layout(txn)
        except BadRecord as error:
            if secondary or any([await self._is_readable(key) for key in tables]):
                raise to_client_error(error) from None
            return batch, filters  # an operator restores the table, and `step` then updates the filters
        revisions = txn.revisions
        if any(
            precondition.key in tables and precondition.revision != revisions.get(precondition.key)
            for precondition in batch.preconditions
        ):
            # Based on an outdated table. It is still proposed, because a retry must get its recorded response.
            return replace(batch, preconditions=(*batch.preconditions, Precondition(REPLICATION_STATE_KEY, 0))), filters
        try:
            after = await load_layout(Transaction(_Overlay(self._consensus, batch), self._barrier()))
        except Corruption:  # of the batch, which is no reason to stop this node
            raise FailedPrecondition("the write contains a mount or namespace table that cannot be read") from None
        if after.largest_table > before.largest_table:
            check_filterable(after)
        if secondary in filters:
            _check_unchanged(filters[secondary], before, after)
        created = {target.prefix for target in after.targets} - {target.prefix for target in before.targets}
        empty = {prefix for prefix in created if not await self._consensus.children(prefix, b"", 1)}
        updated = {name: update_filter(old, after, empty=empty) for name, old in filters.items()}
        return _with_replication_state(batch, replication_state, updated, revision), updated

    def _filter_of(self, name: str) -> Filter:
        stored = self._replication.transitions.filter_of(name)
        if stored is not None:
            return stored
        if self._replication.state_tracker.current is None:
            raise NotFound(
                "no performance secondary has this ID, because replication is not enabled on this cluster: send the"
                " request to the primary, or run `holdfast operator replication enable-primary`"
            )
        if self._replication.state_tracker.secondary:
            raise NotFound(_NOT_THE_PRIMARY)
        raise NotFound("no performance secondary has this ID: see `holdfast operator replication status`")

    def _has_applied(self, name: str, layout: Layout) -> bool:
        replication_state, heard = self._replication.state_tracker.current, self._replication.source.heard.get(name)
        if replication_state is None or all(secondary.id != name for secondary in replication_state.secondaries):
            return True  # it starts with a copy
        return heard is not None and heard.report.revision >= layout.revision

    async def _layout(self) -> Layout:
        return await load_layout(Transaction(self._consensus, self._barrier()), yielding=True)

    async def _is_readable(self, key: bytes) -> bool:
        """Return whether the namespace table or mount table with this physical key can be decoded."""
        barrier = self._barrier()
        record = await self._consensus.get(key)
        decode = Namespaces.decode if key == barrier.physical(TABLE_PATH) else MountTable.decode
        try:
            decode(None if record is None else barrier.decrypt(key, record.value))
        except BadRecord:
            return False
        return True

    async def _load_table_keys(self) -> frozenset[bytes]:
        """Return the physical keys of the namespace table and of all mount tables."""
        barrier = self._barrier()
        key = barrier.physical(TABLE_PATH)
        source = key, self._replication.receiver.state.revision(key)
        if self._table_keys is None or self._table_keys[0] != source:
            try:
                namespaces = await stored_namespaces(Transaction(self._consensus, barrier))
            except BadRecord:  # no request reaches a namespace, but the report and the repair must be written
                namespaces = Namespaces({})
            scopes = (namespaces.scope(path) or ROOT for path in ("", *namespaces.by_path))
            self._table_keys = (
                source,
                frozenset((key, *(barrier.physical(scope.shared(MOUNTS_NAME)) for scope in scopes))),
            )
        return self._table_keys[1]


class _Overlay:
    """A Reader of single records as they will be after a batch."""

    def __init__(self, consensus: Consensus, batch: Batch) -> None:
        self._get = consensus.get
        self.values, self.children = consensus.values, consensus.children
        self._written: dict[bytes, Record | None] = {put.key: Record(put.value, 0) for put in batch.puts}
        self._written |= dict.fromkeys(batch.deletes)

    async def get(self, key: bytes) -> Record | None:
        return self._written[key] if key in self._written else await self._get(key)


def _knows_id(part: ReplicationState | None, name: str) -> bool:
    """Return whether a secondary knows of a performance secondary, itself included, or of a filter with this ID."""
    if part is None:
        return False
    holders: tuple[Secondary | Invitation, ...] = (*part.secondaries, *part.siblings, *part.invitations)
    ids = {holder.id for holder in holders if holder.mode is Mode.PERFORMANCE}
    is_own_id = part.mode is Mode.PERFORMANCE and part.secondary_id == name
    return name in ids or is_own_id or _knows_id(part.upstream, name)


def _check_unchanged(chosen: Filter, before: Layout, after: Layout) -> None:
    """Raise FailedPrecondition if a change creates, alters, moves or removes anything that the filter excludes."""
    old, new = (sorted(excluded_targets(chosen, layout), key=lambda one: one.path) for layout in (before, after))
    dropped = tuple(after.dropping - before.dropping)
    if old != new or any(target.prefix.startswith(dropped) for target in old):
        raise FailedPrecondition(
            "the paths filter of this secondary excludes the mount or namespace, or something in it: send the request"
            " to the primary"
        )


def _with_replication_state(
    batch: Batch, replication_state: ReplicationState, filters: Mapping[str, Filter], revision: int
) -> Batch:
    updated = replication_state.with_filters(filters)
    puts = () if updated == replication_state else (Put(REPLICATION_STATE_KEY, encode(updated)),)
    unchanged = Precondition(REPLICATION_STATE_KEY, revision)
    return replace(batch, puts=(*batch.puts, *puts), preconditions=(*batch.preconditions, unchanged))
