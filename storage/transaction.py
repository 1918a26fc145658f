"""What one request reads and writes, as plaintext paths, until it becomes one Batch of ciphertext (laws 1 and 3).

A transaction is for one attempt at one request: after a conflict a new one starts from nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol, TypeVar

from holdfast.proto.errors import InvalidArgument
from holdfast.storage import envelope
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES, Batch, Precondition, Put, Record, RequestRecord
from holdfast.storage.cache import CachedValue, RecordCache, Watch
from holdfast.storage.feature_level import SEAL_KEY, FeatureLevel, level_of
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.keys import CLEAR_SEGMENT_BYTES_MAX, KeyClass, frame
from holdfast.storage.view import View

T = TypeVar("T")

_COUNTED_AT_ONCE = 50

LIST_LIMIT_MAX = 10_000
"""How many names one page may hold."""

_AFTER_CLEAR_NAMES = frame(b"\xff" * CLEAR_SEGMENT_BYTES_MAX)
"""A cursor behind the readable names that stand at the root of the cluster class and belong to no path."""


class Reader(Protocol):
    """The part of Consensus that a transaction reads through: the local, applied state."""

    async def get(self, key: bytes) -> Record | None:
        """The record under a physical key."""
        ...

    async def values(self, keys: Sequence[bytes]) -> list[bytes | None]:
        """The values of the records under several physical keys."""
        ...

    async def children(self, prefix: bytes, after: bytes, limit: int) -> list[tuple[bytes, bool, bool]]:
        """The encrypted segments below a physical key (see `listing.children`)."""
        ...


@dataclass(frozen=True)
class Savepoint:
    """A transaction's writes at a moment, by physical key."""

    written: Mapping[bytes, bytes | None] = field(repr=False)
    written_bytes: int


class Transaction:
    """Reads through a reader, keeps writes to itself. Paths are absolute: "shared/..", "local/..", "cluster/..".

    Every path raises InvalidArgument when it is malformed or too long; every method raises Sealed once the barrier is
    closed, and Corruption when a stored record does not open. A path is read once: reading it again gives the same.
    cache: notified of every apply to what the reader reads; without one, nothing is kept between transactions.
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

    @property
    def writes(self) -> bool:
        """Whether anything was put or deleted."""
        return bool(self._written)

    @property
    def written_bytes(self) -> int:
        """How much of MAX_BATCH_BYTES the writes take."""
        return self._written_bytes

    @property
    def revisions(self) -> Mapping[bytes, int]:
        """Everything read, by physical key, at the revision it was read at; 0 where there was nothing."""
        return dict(self._relied_on_revisions()) | {key: revision for key, (revision, _) in self._read.items()}

    def savepoint(self) -> Savepoint:
        """The writes as they stand, for `roll_back`."""
        return Savepoint(dict(self._written), self._written_bytes)

    def roll_back(self, savepoint: Savepoint) -> None:
        """Undo all writes since. What was read stays a precondition."""
        self._written, self._written_bytes = dict(savepoint.written), savepoint.written_bytes

    async def get(self, path: str) -> bytes | None:
        """The plaintext at a path, this transaction's own writes included; None when there is none."""
        key = self._key(path)
        if self._written and key in self._written:
            return self._written[key]
        known = self._read.get(key)
        if known is None:
            # A concurrent get of the same path may come first; all its callers must see one state.
            known = self._read.setdefault(key, await self._opened(key))
        return known[1]

    async def cached(
        self, name: Hashable, work_out: Callable[[Transaction], Awaitable[T]], *, bytes_max: int | None = None
    ) -> T:
        """What `work_out` makes of stored records alone, kept under a name until one of them changes. It is given a
        transaction to read through, and neither lists nor writes. What it raises is not kept.

        The records count as read here: what this transaction writes depends on them, as on others. Where it has written
        one of them, the value is worked out anew. bytes_max: how large the records may be together for the value to be
        kept."""
        if self._cache is None:
            return await work_out(self)
        kept = self._cache.find(name)
        if kept is None:
            part = _Part(self._reader, self._barrier, self._cache)
            try:
                kept = CachedValue(await work_out(part), part.watches)
                if bytes_max is None or part.bytes_read <= bytes_max:
                    self._cache.keep(name, kept)
            except BaseException as error:
                kept = CachedValue(None, part.watches)
                if not isinstance(error, Exception) or not self._has_written(kept):
                    self._rely_on(kept)
                    raise
        if self._has_written(kept):
            return await work_out(self)
        self._rely_on(kept)
        value: T = kept.value
        return value

    async def parsed(self, path: str, parse: Callable[[bytes | None], T], *, bytes_max: int | None = None) -> T:
        """What the record at a path says, None standing for one that is not there; kept as `cached`."""
        if self._cache is None or (self._written and self._key(path) in self._written):
            return parse(await self.get(path))
        kept = self._cache.find((path, parse))
        if kept is None:
            key = self._key(path)
            watch = self._cache.watch(key)  # from before it is read
            watch.revision, record = await Transaction._opened(self, key)
            try:
                kept = CachedValue(parse(record), (watch,))
            except BaseException:
                self._rely_on(CachedValue(None, (watch,)))
                raise
            if bytes_max is None or record is None or len(record) <= bytes_max:
                self._cache.keep((path, parse), kept)
        self._rely_on(kept)
        value: T = kept.value
        return value

    async def look(self, at: Awaitable[T]) -> T:
        """Read something by itself that who finds a kept value looks at again. See `keep`."""
        before = set(self._read)
        found = await at
        self._looked_at |= self._read.keys() - before
        return found

    async def unchecked(self, reading: Awaitable[T]) -> T:
        """Await work whose reads, if it succeeds, are neither preconditions nor checked by `unchanged`. If it fails
        they still count, so that an error caused by a concurrent write leads to another attempt."""
        read, relied_on = dict(self._read), len(self._relied_on)
        result = await reading
        self._read = read
        del self._relied_on[relied_on:]
        return result

    def keep(self, name: Hashable, value: Any) -> None:
        """Keep what was worked out of all that was read here so far, for `kept` to find until some of that changes. Not
        if some of it was read by itself, and so is not watched, unless it is looked at again each time (`look`)."""
        if self._cache is not None and self._read.keys() <= self._looked_at and not self._written:
            watches = {id(watch): watch for kept in self._relied_on for watch in kept.watches}
            self._cache.keep(name, CachedValue(value, tuple(watches.values())))

    @property
    def used(self) -> int:
        """How many kept values have been used here so far."""
        return len(self._relied_on)

    def keep_result(self, name: Hashable, value: Any, since: int) -> None:
        """Keep what follows from nothing but the kept values that were used here after the first `since`."""
        if self._cache is not None and not self._written:
            watches = tuple(watch for kept in self._relied_on[since:] for watch in kept.watches)
            self._cache.keep(name, CachedValue(value, watches))

    def kept(self, name: Hashable) -> Any:
        """What `keep` kept under a name; None when there is nothing, or some of what it was worked out of has changed.
        What it was worked out of counts as read here."""
        if self._cache is None or self._written or (kept := self._cache.find(name)) is None:
            return None
        self._rely_on(kept)
        return kept.value

    async def feature_level(self) -> FeatureLevel:
        """Which formats may be written. Not a precondition: the level only falls when the keyring is replaced, and
        then the batch conflicts on the barrier's fence."""
        record = await self._reader.get(SEAL_KEY)
        return level_of(None if record is None else record.value)

    def physical(self, path: str) -> bytes:
        """The physical key of a path, for `opened`. To be kept as long as what is worked out of records, at most."""
        return self._key(path)

    async def opened(self, keys: Sequence[bytes]) -> Sequence[bytes | None]:
        """The plaintexts under physical keys, as committed; None where there is none. They count as read only as long
        as this transaction is `undisturbed`."""
        read = self._reader.values
        sealed = await (read(keys) if self._cache is None else self._cache.sealed(keys, read))
        try:
            return self._barrier.decrypt_all(keys, sealed)
        except UnknownTerm:  # then the newest keyring has to be taken up first
            return [(await self._opened(key))[1] for key in keys]

    def put(self, path: str, value: bytes) -> None:
        """Store plaintext at a path. Raises InvalidArgument when the writes pass MAX_BATCH_BYTES together."""
        self._write(self._key(path), value)

    def delete(self, path: str) -> None:
        """Remove what is stored at a path, if anything; what is below it stays."""
        self._write(self._key(path), None)

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:
        """Up to `limit` names directly below a path, those with names below them ending in "/".

        A name that is both appears twice, adjacent: "a" and "a/"; both or neither are in a page, so a page may hold
        `limit` + 1. In the order of the encrypted names: stable, not alphabetical. `after`: the last name of the page
        before, with or without its "/". Shows committed state only, and is no precondition.
        """
        if not 1 <= limit <= LIST_LIMIT_MAX:
            raise InvalidArgument(f"a list's limit is 1 to {LIST_LIMIT_MAX}", field="limit")
        parent = self._barrier.physical(path.removesuffix("/"))
        if after:
            cursor = self._barrier.segment(parent, after.removesuffix("/"))
        else:
            cursor = _AFTER_CLEAR_NAMES if parent == KeyClass.CLUSTER.value else b""
        found: list[str] = []
        # A child gives at least one name, so `limit` children always fill the page.
        children = await self._reader.children(parent, cursor, limit)
        names = self._barrier.open_segments(parent, [segment for segment, _, _ in children])
        for name, (_, has_record, has_children) in zip(names, children, strict=True):
            if len(found) >= limit:
                break
            if has_record:
                found.append(name)
            if has_children:
                found.append(name + "/")
        return found

    async def count(self, path: str) -> int:
        """How many names there are directly below a path. Opens none of them, of which there may be a million, and lets
        others have turns of the event loop. Shows committed state only, and is no precondition."""
        parent, count, after = self._barrier.physical(path), 0, b""
        while page := await self._reader.children(parent, after, _COUNTED_AT_ONCE):
            count, after = count + len(page), page[-1][0]
            await asyncio.sleep(0)
        return count

    @property
    def undisturbed(self) -> bool:
        """Whether nothing at all was applied since this began. Says less than `unchanged`, and costs less."""
        return self._cache is not None and self._cache.applies == self._began_at

    async def unchanged(self) -> bool:
        """Whether everything read still stands at the revision it was read at: then all of it was true at one moment.
        For a request that only reads several paths; one that writes has its preconditions checked at apply."""
        if self.undisturbed:
            return True
        if not all(kept.stands for kept in self._relied_on):
            return False
        for key, (revision, _) in self._read.items():
            record = await self._reader.get(key)
            if (0 if record is None else record.revision) != revision:
                return False
        return True

    @property
    def relied_on(self) -> Collection[bytes] | None:
        """The records that kept values were made of; None when one has changed since."""
        keys: list[bytes] = []
        for kept in self._relied_on:
            for watch in kept.watches:
                if watch.changed:
                    return None
                keys.append(watch.key)
        return keys

    def batch(self, request: RequestRecord | None = None, *, settled: bool = False) -> Batch:
        """The writes, encrypted, with the barrier's fence and everything read as preconditions.

        settled: whether the batch is certain to find what is `relied_on` as it is now. Then that is left out: it may be
        a dozen records, which the log would carry and every node look up."""
        puts: list[Put] = []
        deletes: list[bytes] = []
        encrypt = self._barrier.encrypt
        for key, value in sorted(self._written.items()):
            if value is None:
                deletes.append(key)
            else:
                puts.append(Put(key, encrypt(key, value)))
        read = {(key, revision) for key, (revision, _) in self._read.items()}
        # A record that was read twice, and changed in between, stands there twice: then the batch conflicts.
        if not settled:
            read |= self._relied_on_revisions()
        preconditions = [] if self._barrier.fence is None else [self._barrier.fence]
        preconditions += [Precondition(key, revision) for key, revision in sorted(read)]
        return Batch(tuple(puts), tuple(deletes), tuple(preconditions), request)

    def view(self, prefix: str) -> View:
        """The part of the tree below `prefix` (with or without a trailing "/"), as a tree of its own."""
        return View(self, prefix)

    def __repr__(self) -> str:
        return f"<Transaction reads={len(self._read)} writes={len(self._written)}>"

    def _rely_on(self, kept: CachedValue) -> None:
        self._relied_on.append(kept)

    def _has_written(self, kept: CachedValue) -> bool:
        """Whether a value is about something that was put or deleted here."""
        return bool(self._written) and any(watch.key in self._written for watch in kept.watches)

    def _relied_on_revisions(self) -> set[tuple[bytes, int]]:
        return {(watch.key, watch.revision) for kept in self._relied_on for watch in kept.watches}

    async def _opened(self, key: bytes) -> tuple[int, bytes | None]:
        """The revision and the plaintext of a record as it stands, whatever becomes of the keyring meanwhile."""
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
            raise InvalidArgument("the root of a class holds no record: name a path below it", field="path")
        return key

    def _write(self, key: bytes, value: bytes | None) -> None:
        total = self._written_bytes - self._cost(key) + _cost(key, value)
        if total > MAX_BATCH_BYTES:
            raise InvalidArgument(f"the request writes more than {MAX_BATCH_BYTES} bytes: split it", field="data")
        self._written[key] = value
        self._written_bytes = total

    def _cost(self, key: bytes) -> int:
        return _cost(key, self._written[key]) if key in self._written else 0


class _Part(Transaction):
    """What a value that is to be kept is worked out through: has every record watched from before it is read."""

    def __init__(self, reader: Reader, barrier: Barrier, cache: RecordCache) -> None:
        super().__init__(reader, barrier, cache)
        self._watching = cache
        self.watches: list[Watch] = []
        self.bytes_read = 0

    async def list(self, path: str, *, after: str = "", limit: int = 1000) -> Sequence[str]:  # noqa: ARG002
        raise AssertionError("a listing is not watched: what depends on one is not kept")

    async def feature_level(self) -> FeatureLevel:
        raise AssertionError("the feature level is not watched: a cached value must not depend on it")

    def _rely_on(self, kept: CachedValue) -> None:
        self.watches.extend(kept.watches)

    async def _opened(self, key: bytes) -> tuple[int, bytes | None]:
        watch = self._watching.watch(key)
        found = await super()._opened(key)
        watch.revision = found[0]
        self.bytes_read += len(found[1] or b"")
        self.watches.append(watch)
        return found

    def _write(self, key: bytes, value: bytes | None) -> None:  # noqa: ARG002
        raise AssertionError("what is kept is worked out of records and changes none")


def _cost(key: bytes, value: bytes | None) -> int:
    return len(key) + (0 if value is None else len(value) + envelope.OVERHEAD_BYTES)
