"""Transactions: one request's reads and writes by plaintext path, which become one encrypted Batch.

A transaction serves one attempt at one request. After a conflict, the retry starts a new one.
"""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, Protocol

from holdfast.proto.errors import InvalidArgument
from holdfast.storage import envelope, restore_id
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import (
    MAX_BATCH_BYTES,
    Batch,
    FewerNames,
    Precondition,
    Put,
    RangePrecondition,
    Record,
    RequestRecord,
    SameNames,
)
from holdfast.storage.cache import EXPANSION, CachedValue, RecordCache, Watch
from holdfast.storage.feature_level import SEAL_KEY, FeatureLevel, level_of
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.keys import CLEAR_SEGMENT_BYTES_MAX, KeyClass, frame
from holdfast.storage.listing import Child
from holdfast.storage.ranges import fingerprints
from holdfast.storage.shared_values import SharedValues
from holdfast.storage.view import View

_COUNTED_AT_ONCE = 50
_COMPARED_AT_ONCE = 100

_RECENT_READS_MAX = 64
"""The number of reads among which the cause of an error is looked for."""

PARSED_BYTES = 600
"""The approximate size of the objects that hold a parsed record, and of the values derived from it."""

LIST_LIMIT_MAX = 10_000
"""The maximum number of names in one page."""

_AFTER_CLEAR_NAMES = frame(b"\xff" * CLEAR_SEGMENT_BYTES_MAX)
"""A listing cursor that skips the unencrypted names, such as the keyring's, at the root of `cluster/`.

Those records have no logical path.
"""


class Reader(Protocol):
    """The part of Consensus through which a transaction reads the local applied state."""

    async def get(self, key: bytes) -> Record | None:
        """Return the record under a physical key, or None."""
        ...

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """Return the values under several physical keys."""
        ...

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        """Return the encrypted segments below a physical key (see `listing.children`)."""
        ...


@dataclass(frozen=True)
class Savepoint:
    """A transaction's writes at one point in time, by physical key."""

    written: Mapping[bytes, bytes | None] = field(repr=False)
    written_bytes: int


class Transaction:
    """Reads through a Reader and buffers writes. Paths are absolute: "shared/..", "local/.." or "cluster/..".

    A malformed or overlong path raises InvalidArgument. Every method raises Sealed once the barrier is closed, and
    Corruption if a record cannot be decrypted. Reads are repeatable.

    cache: must be notified of every apply to the reader's state. Without one, nothing is cached between transactions.
    """

    def __init__(self, reader: Reader, barrier: Barrier, cache: RecordCache | None = None) -> None:
        self._reader = reader
        self._barrier = barrier
        self._cache = cache
        self._began_at = 0 if cache is None else cache.applies
        self._relied_on: list[CachedValue] = []
        self._read: dict[bytes, tuple[int, bytes | None]] = {}
        self._looked_at: set[bytes] = set()
        self._written: dict[bytes, bytes | None] = {}
        self._written_bytes = 0
        self._listed = False
        self._listings: list[RangePrecondition | Precondition] = []
        self._checks_listings = False
        self._recent: deque[str] = deque(maxlen=_RECENT_READS_MAX)
        self.on_skipped: Callable[[Any], None] | None = None
        """In a background job, receives the inconsistency for which an item is skipped (`inconsistency.isolated`)."""
        self.shared_values = SharedValues() if cache is None else cache.shared_values
        """Makes a value smaller before it is cached."""
        self.lacks_primary = False
        """Whether this is a write on a performance secondary whose primary is unreachable."""

    @property
    def listed(self) -> bool:
        """Whether a listing is not a precondition, so that a commit does not prove that it showed the current state."""
        return self._listed

    def check_listings(self, *, checked: bool = True) -> None:
        """Set whether later calls of `list`, `count`, `is_full` and `probe` become preconditions.

        The request path sets this for every write. Reads and background jobs start without it.
        """
        self._checks_listings = checked

    @contextmanager
    def listings(self, *, checked: bool) -> Iterator[None]:
        """Override `check_listings` within a block. The block must not contain the `yield` of a generator."""
        before, self._checks_listings = self._checks_listings, checked
        try:
            yield
        finally:
            self._checks_listings = before

    @property
    def writes(self) -> bool:
        """Whether anything was put or deleted."""
        return bool(self._written)

    @property
    def written_bytes(self) -> int:
        """How much of MAX_BATCH_BYTES the writes use."""
        return self._written_bytes

    @property
    def held_bytes(self) -> int:
        """The size of the records that were read without the cache."""
        return sum([len(value) for _, value in self._read.values() if value])

    @property
    def revisions(self) -> Mapping[bytes, int]:
        """The revision at which each physical key was read; 0 if it did not exist."""
        return dict(self._relied_on_revisions()) | {key: revision for key, (revision, _) in self._read.items()}

    def savepoint(self) -> Savepoint:
        """Return a savepoint of the writes so far, for `roll_back`."""
        return Savepoint(dict(self._written), self._written_bytes)

    def roll_back(self, savepoint: Savepoint) -> None:
        """Undo all writes since the savepoint. Reads remain preconditions."""
        self._written = dict(savepoint.written)
        self._written_bytes = savepoint.written_bytes

    async def get(self, path: str) -> bytes | None:
        """Return the plaintext at a path, including this transaction's own writes, or None."""
        key = self._key(path)
        self._recent.append(path)
        if self._written and key in self._written:
            return self._written[key]
        known = self._read.get(key)
        if known is None:
            # A concurrent get of the same path may finish first; all callers must see the same value.
            known = self._read.setdefault(key, await self._opened(key))
        return known[1]

    async def committed_revision(self, path: str) -> int | None:
        """Read a record, and return its revision: 0 if it does not exist, None if this transaction has written it."""
        await self.get(path)
        key = self._key(path)
        return None if key in self._written else self._read[key][0]

    async def probe(self, path: str) -> bool:
        """Return whether a committed record exists at a path. It is a precondition only if listings are."""
        key = self._key(path)
        record = await self._reader.get(key)
        if self._checks_listings:
            self._listings.append(Precondition(key, 0 if record is None else record.revision))
        return record is not None

    async def cached[T](
        self,
        name: Hashable,
        compute: Callable[[Transaction], Awaitable[T]],
        *,
        bytes_max: int | None = None,
        expansion: int = EXPANSION,
        extra_bytes: int = 0,
        intermediate: bool = False,
    ) -> T:
        """Return the result of `compute`, cached under `name` until a record that it read changes.

        `compute` must depend only on the records that it reads through the transaction it is given, and must not list
        or write. Exceptions are not cached. The records count as read by this transaction; if this transaction has
        written one of them, the value is recomputed.

        bytes_max: the value is not cached if its records together are larger.
        expansion, extra_bytes: the value's size is estimated as a multiple of its records' size, plus a constant.
        intermediate: the value is mostly a step towards another cached value, so it is evicted as early as engine data.
        """
        if self._cache is None:
            return await compute(self)
        kept = self._cache.find(name)
        if kept is None:
            part = _WatchingTransaction(self._reader, self._barrier, self._cache)
            try:
                computed = await compute(part)
                size_bytes = part.bytes_read * expansion + extra_bytes
                kept = CachedValue(computed, tuple(dict.fromkeys(part.watches)), size_bytes, of_engine=intermediate)
                if bytes_max is None or part.bytes_read <= bytes_max:
                    self._cache.keep(name, kept)
            except BaseException as error:
                self._recent.extend(part._recent)  # noqa: SLF001 - a transaction too
                kept = CachedValue(None, part.watches)
                if not isinstance(error, Exception) or not self._has_written(kept):
                    self._rely_on(kept)
                    raise
        if self._has_written(kept):
            return await compute(self)
        self._rely_on(kept)
        value: T = kept.value
        return value

    async def parsed[T](self, path: str, parse: Callable[[bytes | None], T], *, bytes_max: int | None = None) -> T:
        """Return `parse` of the record at a path, or of None if it is missing. The result is cached like `cached`.

        parse: its attribute `cached_bytes`, if any, is the size of what the caller later adds to the result.
        bytes_max: given for an engine's record, which is not cached if it is larger. The attributes `bytes_max` and
            `expansion` of `parse`, if any, replace this and EXPANSION.
        """
        if self._cache is None or (self._written and self._key(path) in self._written):
            return parse(await self.get(path))
        self._recent.append(path)
        kept = self._cache.find((path, parse))
        if kept is None:
            key = self._key(path)
            watch = self._cache.watch(key)  # watch before reading
            watch.revision, record = await Transaction._opened(self, key)
            try:
                expanded_bytes = getattr(parse, "expansion", EXPANSION) * len(record or b"")
                size_bytes = getattr(parse, "cached_bytes", PARSED_BYTES) + expanded_bytes
                kept = CachedValue(parse(record), (watch,), size_bytes, of_engine=bytes_max is not None)
            except BaseException:
                self._rely_on(CachedValue(None, (watch,)))
                raise
            bytes_max = getattr(parse, "bytes_max", bytes_max)
            if bytes_max is None or (len(record or b"") <= bytes_max and self._cache.admits((path, parse))):
                self._cache.keep((path, parse), kept)
        self._rely_on(kept)
        value: T = kept.value
        return value

    async def exists_in_clear(self, key: bytes) -> bool:
        """Return whether a record with a plaintext name (`cluster_key`) exists. The result is cached like `cached`."""
        kept = None if self._cache is None else self._cache.find(key)
        if kept is None:
            watch = None if self._cache is None else self._cache.watch(key)  # watch before reading
            record = await self._reader.get(key)
            if self._cache is None or watch is None:
                return record is not None
            watch.revision = 0 if record is None else record.revision
            kept = CachedValue(record is not None, (watch,), PARSED_BYTES)
            self._cache.keep(key, kept)
        self._rely_on(kept)
        return bool(kept.value)

    async def get_in_clear(self, key: bytes) -> bytes | None:
        """Return the committed value of an unencrypted record (`cluster_key`), or None. It is not a precondition."""
        record = await self._reader.get(key)
        return None if record is None else record.value

    async def restore_id(self) -> bytes:
        """Return the ID of the last snapshot restore, or empty bytes. It is not a precondition."""
        return restore_id.decode(await self._reader.get(restore_id.KEY))

    def delete_in_clear(self, key: bytes) -> None:
        """Delete an unencrypted record (`cluster_key`), if it exists."""
        self._write(key, None)

    async def read_uncached[T](self, at: Awaitable[T]) -> T:
        """Await a storage read that is left out of the cache's dependencies, because the caller repeats it on a cache
        hit.

        Any other uncached read stops `cache_put` from caching the transaction's result.
        """
        before = set(self._read)
        found = await at
        self._looked_at |= self._read.keys() - before
        return found

    async def unchecked[T](self, reading: Awaitable[T]) -> T:
        """Await `reading`, and if it succeeds, forget the reads that it made through this transaction.

        Those reads then do not become preconditions and are not checked by `unchanged`. If `reading` raises, its reads
        are kept, so that an error caused by a concurrent write leads to another attempt.
        """
        read = dict(self._read)
        relied_on = len(self._relied_on)
        with self.listings(checked=False):
            result = await reading
        self._read = read
        del self._relied_on[relied_on:]
        return result

    def read_mark(self) -> tuple[int, int, int]:
        """Return a mark of the reads so far, for `discard_reads`."""
        return len(self._read), len(self._relied_on), len(self._listings)

    def discard_reads(self, mark: tuple[int, int, int]) -> None:
        """Forget the reads since a mark, as `unchecked` does. No write that remains may depend on them."""
        while len(self._read) > mark[0]:
            self._read.popitem()
        del self._relied_on[mark[1] :]
        self._listed |= len(self._listings) > mark[2]
        del self._listings[mark[2] :]

    def cache_put(self, name: Hashable, value: Any, *, size_bytes: int = 0, without: Hashable = None) -> None:
        """Cache a value computed from all reads so far, for `cache_get` to return until one of those records changes.

        Nothing is cached after a write, or after an uncached (and so unwatched) read outside `read_uncached`.

        without: the name of a cached value that this value does not depend on, although the transaction used it.
        """
        if self._cache is not None and self._read.keys() <= self._looked_at and not self._written:
            omitted = self._cache.find(without)
            watches = dict.fromkeys(watch for kept in self._relied_on if kept is not omitted for watch in kept.watches)
            self._cache.keep(name, CachedValue(value, tuple(watches), size_bytes))

    def cache_peek(self, name: Hashable) -> Any:
        """Return the value that `cache_put` cached under a name, without counting its records as read by this
        transaction.
        """
        return None if self._cache is None else self._cache.value(name)

    def cache_get(self, name: Hashable) -> Any:
        """Return the value that `cache_put` cached under a name, or None if it is missing or invalid.

        The records that it was computed from count as read by this transaction.
        """
        if self._cache is None or self._written or (kept := self._cache.find(name)) is None:
            return None
        self._rely_on(kept)
        return kept.value

    async def feature_level(self) -> FeatureLevel:
        """Return the cluster's feature level, which determines the stored formats that may be written.

        It is not a precondition: the level only falls when the keyring is replaced, and every batch already has the
        keyring's revision as a precondition.
        """
        record = await self._reader.get(SEAL_KEY)
        return level_of(None if record is None else record.value)

    def physical(self, path: str) -> bytes:
        """Return the encrypted storage key of a path. Retain it no longer than a cached value."""
        return self._key(path)

    def derive_keys(self, path: str) -> list[bytes]:
        """Return the secret keys of a path (`Keyring.derive_keys`)."""
        return self._barrier.keyring.derive_keys(path)

    def put(self, path: str, value: bytes) -> None:
        """Store plaintext at a path. Raise InvalidArgument if the transaction's writes exceed MAX_BATCH_BYTES."""
        self._write(self._key(path), value)

    def delete(self, path: str) -> None:
        """Delete the record at a path, if any. Records below the path remain."""
        self._write(self._key(path), None)

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """Return up to `limit` names directly below a path. Names that have children end in "/".

        A name with both a record and children appears as "a" and "a/". The two are adjacent and never split between
        pages, so a page may hold `limit` + 1 names. The order is that of the encrypted names: stable, but not
        alphabetical. `after` is the last name of the previous page, with or without its "/". Only committed state is
        listed. If listings are checked, the write conflicts when the same call would return other names.
        """
        if not 1 <= limit <= LIST_LIMIT_MAX:
            raise InvalidArgument(f"limit must be 1 to {LIST_LIMIT_MAX}", field="limit")
        parent = self._barrier.physical(path.removesuffix("/"))
        if after:
            cursor = self._barrier.segment(parent, after.removesuffix("/"))
        else:
            cursor = _AFTER_CLEAR_NAMES if parent == KeyClass.CLUSTER.value else b""
        page: list[str] = []
        # A child gives at least one name, so `limit` children always fill the page.
        children = await self._reader.children(parent, cursor, limit)
        names = self._barrier.open_segments(parent, [segment for segment, _, _ in children])
        for index, (name, (_, has_record, has_children)) in enumerate(zip(names, children, strict=True)):
            if len(page) >= limit:
                children = children[:index]
                break
            if has_record:
                page.append(name)
            if has_children:
                page.append(name + "/")
        self._note_listing(parent, cursor, children, to_end=len(page) < limit)
        return page

    async def is_full(self, path: str, limit: int) -> bool:
        """Return whether at least `limit` names are directly below a path. A record and a folder can share one name.

        Unlike with `list`, a write that finds room conflicts only if the folder has become full.
        """
        if not 1 <= limit <= LIST_LIMIT_MAX:
            raise InvalidArgument(f"limit must be 1 to {LIST_LIMIT_MAX}", field="limit")
        parent = self._barrier.physical(path.removesuffix("/"))
        children = await self._reader.children(parent, b"", limit)
        if len(children) < limit and self._checks_listings:
            self._listings.append(FewerNames(parent, limit))
        else:
            self._note_listing(parent, b"", children, to_end=False)
        return len(children) >= limit

    async def sorted_names(self, path: str) -> Sequence[str] | None:
        """Return all names that `list` would, in alphabetical order, from the node's cache of folders.

        Return None if this transaction has no cache, for the root of a class, and if the listing must become a
        precondition, which needs the encrypted names.
        """
        parent = self._barrier.physical(path.removesuffix("/"))
        if self._cache is None or len(parent) == 1 or self._checks_listings:
            return None
        self._listed = True
        return await self._cache.folders.names(self._reader, self._barrier, parent)

    async def count(self, path: str) -> int:
        """Count the names directly below a path, without decrypting them, yielding to the event loop between pages.

        Only committed state is counted, and the count is a precondition like a `list` of the whole folder.
        """
        parent = self._barrier.physical(path)
        count = 0
        after = b""
        while True:
            page = await self._reader.children(parent, after, _COUNTED_AT_ONCE)
            self._note_listing(parent, after, page, to_end=not page)
            if not page:
                return count
            count, after = count + len(page), page[-1][0]
            await asyncio.sleep(0)

    async def scan_differing(self, path: str, other: Transaction | None) -> AsyncIterator[str]:
        """Yield the paths of the committed records below a path, unless another state has the same ciphertext.

        They are in storage order. Equal records and their names are not decrypted. Nothing becomes a precondition.
        """
        self._listed = True
        parent = self._barrier.physical(path)
        compared = None if other is None else other._reader  # noqa: SLF001 - a transaction too
        after = b""
        while page := await self._reader.children(parent, after, _COMPARED_AT_ONCE):
            keys = [parent + segment for segment, _, _ in page]
            values = await self._reader.values(keys)
            others: Sequence[bytes | None] = [None] * len(keys) if compared is None else await compared.values(keys)
            for (segment, has_record, has_children), value, other_value in zip(page, values, others, strict=True):
                differs = has_record and value != other_value
                if not (differs or has_children):
                    continue
                [name] = self._barrier.open_segments(parent, [segment])
                if differs:
                    yield f"{path}/{name}"
                if has_children:
                    async for below in self.scan_differing(f"{path}/{name}", other):
                        yield below
            after = page[-1][0]
            await asyncio.sleep(0)

    async def scan_records(self, path: str) -> AsyncIterator[Sequence[tuple[str, bytes]]]:
        """Yield the paths and plaintexts of the committed records at any depth below a path, a page at a time.

        This is several times faster than `list` and `get`. Nothing is retained, or becomes a precondition.
        """
        self._listed = True
        parent = self._barrier.physical(path)
        after = b""
        while page := await self._reader.children(parent, after, _COMPARED_AT_ONCE):
            segments = [segment for segment, _, _ in page]
            paths = [f"{path}/{name}" for name in self._barrier.open_segments(parent, segments)]
            keys = [parent + segment for segment in segments]
            try:
                values = self._barrier.decrypt_all(keys, await self._reader.values(keys))
            except UnknownTerm:
                values = [(await Transaction._opened(self, key))[1] for key in keys]
            yield [(below, value) for below, value in zip(paths, values, strict=True) if value is not None]
            for below, (_, _, has_children) in zip(paths, page, strict=True):
                if has_children:
                    async for records in self.scan_records(below):
                        yield records
            after = segments[-1]

    @property
    def undisturbed(self) -> bool:
        """Whether nothing was applied since this transaction began. A cheaper, sufficient condition for `unchanged`."""
        return self._cache is not None and self._cache.applies == self._began_at

    async def unchanged(self) -> bool:
        """Return whether every record read still has the same revision, so that the reads were consistent.

        This is for read-only requests that read several paths; a write has its preconditions checked at apply.
        """
        if self.undisturbed:
            return True
        if not all(kept.is_valid for kept in self._relied_on):
            return False
        for key, (revision, _) in self._read.items():
            record = await self._reader.get(key)
            if (0 if record is None else record.revision) != revision:
                return False
        return True

    async def recent_records(self) -> dict[str, bytes | None]:
        """Return the records that were read last, as they are committed now, the last one first."""
        paths = dict.fromkeys(reversed(self._recent))
        return {path: (await Transaction._opened(self, self._key(path)))[1] for path in paths}

    @property
    def relied_on(self) -> Collection[bytes] | None:
        """The keys of the records behind the cached values that were used; None if one has changed since."""
        keys: list[bytes] = []
        for kept in self._relied_on:
            for watch in kept.watches:
                if watch.changed:
                    return None
                keys.append(watch.key)
        return keys

    def batch(self, request: RequestRecord | None = None, *, omit_cached: bool = False) -> Batch:
        """Return the encrypted writes as a batch, with the keyring's revision and all reads as preconditions.

        omit_cached: the records behind the cached values that were used (`relied_on`) are certain to be unchanged when
            the batch is applied. Their preconditions, often a dozen, are then omitted, which saves log space and
            lookups on every node.
        """
        puts: list[Put] = []
        deletes: list[bytes] = []
        encrypt = self._barrier.encrypt
        for key, value in sorted(self._written.items()):
            if value is None:
                deletes.append(key)
            else:
                puts.append(Put(key, encrypt(key, value)))
        read = {(key, revision) for key, (revision, _) in self._read.items()}
        # A record that changed between two reads appears with both revisions, so the batch conflicts.
        if not omit_cached:
            read |= self._relied_on_revisions()
        ranges: tuple[RangePrecondition, ...] = ()
        if self._listings:
            read |= {(probed.key, probed.revision) for probed in self._listings if isinstance(probed, Precondition)}
            ranges = tuple(listed for listed in dict.fromkeys(self._listings) if not isinstance(listed, Precondition))
        preconditions = [] if self._barrier.fence is None else [self._barrier.fence]
        preconditions += [Precondition(key, revision) for key, revision in sorted(read)]
        return Batch(tuple(puts), tuple(deletes), tuple(preconditions), request, None, ranges)

    def view(self, prefix: str) -> View:
        """Return a view of the subtree below `prefix`, which may end in "/"."""
        return View(self, prefix)

    def __repr__(self) -> str:
        return f"<Transaction reads={len(self._read)} writes={len(self._written)}>"

    def _note_listing(self, parent: bytes, after: bytes, children: Sequence[Child], *, to_end: bool) -> None:
        if self._checks_listings:
            self._listings.append(SameNames(parent, after, fingerprints(children), to_end))
        else:
            self._listed = True

    def _rely_on(self, kept: CachedValue) -> None:
        self._relied_on.append(kept)

    def _has_written(self, kept: CachedValue) -> bool:
        """Return whether a cached value depends on a record that this transaction has written."""
        return bool(self._written) and any(watch.key in self._written for watch in kept.watches)

    def _relied_on_revisions(self) -> set[tuple[bytes, int]]:
        return {(watch.key, watch.revision) for kept in self._relied_on for watch in kept.watches}

    async def _opened(self, key: bytes) -> tuple[int, bytes | None]:
        """Return a record's current revision and plaintext, reloading the keyring if necessary."""
        while True:
            record = await self._reader.get(key)
            if record is None:
                return 0, None
            try:
                return record.revision, self._barrier.decrypt(key, record.value)
            except UnknownTerm:
                if not await self._barrier.refresh():
                    raise

    def _key(self, path: str) -> bytes:
        key = self._barrier.physical(path)
        if len(key) == 1:
            raise InvalidArgument(
                "no record can be stored at the root of a class ('cluster', 'shared' or 'local'): name a path below it",
                field="path",
            )
        return key

    def _write(self, key: bytes, value: bytes | None) -> None:
        total = self._written_bytes - self._cost(key) + _cost(key, value)
        if total > MAX_BATCH_BYTES:
            raise InvalidArgument(f"the request writes more than {MAX_BATCH_BYTES} bytes: split it", field="data")
        self._written[key] = value
        self._written_bytes = total

    def _cost(self, key: bytes) -> int:
        return _cost(key, self._written[key]) if key in self._written else 0


class _WatchingTransaction(Transaction):
    """The transaction through which a cached value is computed. It watches every record before reading it."""

    def __init__(self, reader: Reader, barrier: Barrier, cache: RecordCache) -> None:
        super().__init__(reader, barrier, cache)
        self._watching = cache
        self.watches: list[Watch] = []
        self.bytes_read = 0

    async def probe(self, path: str) -> bool:  # noqa: ARG002
        raise AssertionError("a cached value must not depend on a probe, because the cache cannot detect changes to it")

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:  # noqa: ARG002
        raise AssertionError(
            "a cached value must not depend on a listing, because the cache cannot detect changes to it"
        )

    async def sorted_names(self, path: str) -> Sequence[str] | None:  # noqa: ARG002
        raise AssertionError(
            "a cached value must not depend on a listing, because the cache cannot detect changes to it"
        )

    async def is_full(self, path: str, limit: int) -> bool:  # noqa: ARG002
        raise AssertionError(
            "a cached value must not depend on a listing, because the cache cannot detect changes to it"
        )

    async def feature_level(self) -> FeatureLevel:
        raise AssertionError(
            "a cached value must not depend on the feature level, because the cache cannot detect changes to it"
        )

    def _rely_on(self, kept: CachedValue) -> None:
        self.watches.extend(kept.watches)

    async def _opened(self, key: bytes) -> tuple[int, bytes | None]:
        watch = self._watching.watch(key)
        result = await super()._opened(key)
        watch.revision = result[0]
        self.bytes_read += len(result[1] or b"")
        self.watches.append(watch)
        return result

    def _write(self, key: bytes, value: bytes | None) -> None:  # noqa: ARG002
        raise AssertionError("the computation of a cached value must not write")


def _cost(key: bytes, value: bytes | None) -> int:
    return len(key) + (0 if value is None else len(value) + envelope.OVERHEAD_BYTES)
