"""The full copy: synchronizes a secondary from any state, by comparing key ranges and reading those that differ.

The primary keeps accepting writes meanwhile. The secondary receives those writes afterwards, by streaming the primary's
log from the position at which the copy began.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from itertools import islice
from typing import TYPE_CHECKING, Protocol

import msgspec
from msgspec.structs import replace

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import forks, timelines, wire
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.ranges import Stored, digest_of
from holdfast.cluster.replication.records import Bookmark, KeyRange, Mode, ReplicationState, Timeline, TopPosition
from holdfast.cluster.replication.remote_primary import RemotePrimary
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.storage.batch import Change, Put
from holdfast.storage.keyring import split_link
from holdfast.storage.keys import successor

if TYPE_CHECKING:
    from holdfast.cluster.replication.receiver import Progress

WRITTEN_BYTES = 1024 * 1024
"""The approximate size of one commit during a full copy from the primary, in bytes."""

DELETED_RECORDS = 250
"""How many records that the paths filter excludes a secondary deletes at a time. Their keys fit in WRITTEN_BYTES."""

_REVISION_BYTES = 8


class Commit(Protocol):
    """`Receiver.commit`."""

    async def __call__(
        self,
        changes: Iterable[Change],
        position: wire.LogPosition,
        bookmark: Bookmark,
        timeline: Timeline = (),
        top: TopPosition | None = None,
    ) -> None:
        """Commit changes from the primary together with the new bookmark."""


class FullCopy:
    """One full resynchronization of a secondary from its primary. commit: writes the received changes."""

    def __init__(
        self,
        raft: RaftNode,
        primary: RemotePrimary,
        replication_state: ReplicationState,
        progress: Progress,
        commit: Commit,
        *,
        before: Bookmark,
    ) -> None:
        """Prepare a full copy. before: this cluster's position in the primary's log before the copy."""
        held = before.held(raft.state.restored_at)
        self._usable = before.usable
        self._held = held
        self._before, self._following = before, replication_state
        self._traced = before.traced if timelines.received(raft.state, before) else 0
        self._timeline: Timeline = ()
        self._top: TopPosition | None = None
        self._raft = raft
        self._primary = primary
        self._epoch, self._name = replication_state.epoch.id, replication_state.secondary_id
        self._shared_epoch = replication_state.shared_epochs[-1].id if replication_state.mode is Mode.DR else ""
        self._first = FIRST_KEYS[replication_state.mode]
        self._progress = progress
        self._commit = commit
        self._extent = b""
        self._start: wire.LogPosition | None = None
        self._latest: wire.LogPosition | None = None
        self._index_min = 0
        self._incomplete_ranges: tuple[KeyRange, ...] | None = None

    async def run(self, store_peers: Callable[[wire.Peers | None], Awaitable[None]]) -> Bookmark:
        """Copy the key ranges that differ from the primary's, after passing its paths filters to `store_peers`.

        Return the position in the primary's log from which streaming continues. Raises Forked, PrimaryError and the
        errors of `commit`; the next full copy then skips what was already copied.
        """
        after = self._first
        while True:
            compared = await self._compare(after, retained_after=b"" if self._start is None else None)
            if self._start is compared.at:
                forks.check_copy(self._raft.state, self._following, self._before, self._primary, compared)
                self._extent, self._timeline = compared.extent, compared.timeline if compared.segment else ()
                self._top = compared.top
                await store_peers(compared.peers)
                await self._take_keyring(compared)
            if next(self._raft.state.stored_after(after), None) is None:
                await self._copy(after, b"")  # no local records to compare
                break
            for key_range in compared.ranges:
                if digest_of(self._raft.state.stored_after(after, key_range.last)) != key_range.digest:
                    await self._copy(after, key_range.last)
                after = key_range.last
                self._progress.compared += 1
                await asyncio.sleep(0)  # yield to the event loop
            if compared.end:
                await self._copy(after, b"")  # removes local records after the primary's last
                break
        return await self._finish()

    async def apply_filter_change(self, before: Bookmark, pulled: wire.Pulled) -> None:
        """Delete what a changed paths filter now excludes, and copy what it now includes from the primary.

        All other records stay unchanged and can be served meanwhile. Streaming then resumes from the same position in
        the primary's log. Raises the errors of `run`.
        """
        change, state = pulled.filter_change, self._raft.state
        assert change is not None
        removed = [keys for keys in change.excluded if next(state.stored_between(*keys), None) is not None]
        added = [(prefix, successor(prefix) or b"") for prefix in change.added]
        self._start = wire.LogPosition(before.index, before.digest, before.revision, before.restored_at)
        self._extent, self._index_min, self._incomplete_ranges = pulled.extent, pulled.head, (*removed, *added)
        self._read_at(replace(pulled.at, index=pulled.head))  # that node has the new filter
        for start, end in removed:
            while keys := [key for key, _ in islice(state.stored_between(start, end), DELETED_RECORDS)]:
                await self._write([Change(0, (), (key,)) for key in keys])
        for start, end in added:
            await self._copy(start, end)
        await self._finish()

    @property
    def _bookmark(self) -> Bookmark:
        held, copied_at = self._held, self._raft.state.last_revision
        if self._following.mode is Mode.DR:
            copied_at = 0 if self._latest is None else self._latest.revision
        return Bookmark(
            epoch=self._epoch,
            usable=self._usable,
            back=(held.epoch, held.revision, held.restored_at),
            back_requests_since_ms=held.requests_since_ms,
            incomplete_ranges=self._incomplete_ranges,
            traced=self._traced,
            copied_at=copied_at,
        )

    @property
    def _from(self) -> int:
        return 0 if self._start is None else max(self._start.index, self._index_min)

    def _read_at(self, position: wire.LogPosition) -> None:
        self._start = self._start or position
        if position.restored_at != self._start.restored_at:
            self._incomplete_ranges = None  # a restore at the primary affects every record
        if self._latest is None or position.index > self._latest.index:
            self._latest = position

    async def _ask[M: msgspec.Struct](self, name: str, question: wire.Compare | wire.Read, form: type[M]) -> M:
        question = replace(question, shared_epoch=self._shared_epoch, mode=self._following.mode)
        return await self._primary.ask(name, question, form)

    async def _compare(self, after: bytes, *, retained_after: bytes | None) -> wire.Compared:
        request = wire.Compare(self._name, self._epoch, after, self._from, retained_after=retained_after)
        compared = await self._ask(wire.COMPARE, request, wire.Compared)
        self._read_at(compared.at)
        return compared

    async def _take_keyring(self, compared: wire.Compared) -> None:
        """Copy the primary's keyring, and the replaced keyrings that it still stores because some records may need
        them.
        """
        revision, keyring = compared.keyring
        while compared.retained:
            # Each is replaced by the next within one batch, and is therefore retained here.
            keyrings = (*compared.retained, keyring)
            await self._write([Change(revision, (Put(KEYRING_KEY, wrapped),)) for wrapped in keyrings])
            if compared.retained_next is None:
                break
            compared = await self._compare(self._first, retained_after=compared.retained_next)
        local = self._raft.state.get(KEYRING_KEY)
        if local is None or (split_link(local.value)[1], local.revision) != (keyring, revision):
            await self._write([Change(revision, (Put(KEYRING_KEY, keyring),))])

    async def _copy(self, after: bytes, until: bytes) -> None:
        """Replace the records between two keys with the primary's."""
        prefetch = asyncio.ensure_future(self._read(after, until))
        try:
            while True:
                page = await prefetch
                self._read_at(page.at)
                last = until if page.complete else page.records[-1][0]
                if not page.complete:  # prefetch the next page during the commit
                    prefetch = asyncio.ensure_future(self._read(last, until))
                await self._replace(after, last, page.records)
                if page.complete:
                    return
                after = last
        finally:
            prefetch.cancel()
            await asyncio.gather(prefetch, return_exceptions=True)  # its error no longer matters

    async def _read(self, after: bytes, until: bytes) -> wire.Records:
        return await self._ask(wire.READ, wire.Read(self._name, self._epoch, after, until, self._from), wire.Records)

    async def _replace(self, after: bytes, last: bytes, there: Iterable[Stored]) -> None:
        """Commit the puts and deletes that make the local records between two keys equal to the primary's (`there`)."""
        wanted = dict(there)
        changes: list[Change] = []
        size = 0
        for key, stored in self._raft.state.stored_after(after, last or None):
            if key not in wanted:
                changes.append(Change(0, (), (key,)))
                size += len(key)
            elif wanted[key] == stored:
                del wanted[key]
            if size >= WRITTEN_BYTES:
                await self._write(changes)
                changes, size = [], 0
        for key, stored in wanted.items():
            revision, value = int.from_bytes(stored[:_REVISION_BYTES], "big"), stored[_REVISION_BYTES:]
            changes.append(Change(revision, (Put(key, value),)))
            size += len(key) + len(stored)
            if size >= WRITTEN_BYTES:
                await self._write(changes)
                changes, size = [], 0
        if changes:
            await self._write(changes)

    async def _write(self, changes: list[Change]) -> None:
        assert self._latest is not None
        bookmark = replace(self._bookmark, copying=True, restored_at=self._latest.restored_at)
        await self._commit(changes, self._latest, bookmark)
        self._progress.received += len(changes)

    async def _finish(self) -> Bookmark:
        start, latest = self._start, self._latest
        assert start is not None
        assert latest is not None
        bookmark = replace(
            self._bookmark,
            index=start.index,
            digest=start.digest,
            revision=start.revision,
            restored_at=latest.restored_at,
            whole_at=latest.index,
            lineage=latest.lineage,
            usable=self._usable or start.index >= latest.index,
            extent=self._extent,
        )
        if bookmark.whole and self._index_min == 0:  # a change of the filter stays at the same position
            bookmark = replace(bookmark, traced=bookmark.revision if self._timeline else 0)
        timeline, top = (self._timeline, self._top) if bookmark.whole else ((), None)
        await self._commit((), latest, bookmark, timeline, top)
        return bookmark
