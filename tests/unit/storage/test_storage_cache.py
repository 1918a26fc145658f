"""The record cache is invalidated by every change, including one during a computation."""

import gc
import secrets
from collections.abc import Sequence

import pytest
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.raft.consensus import Applied, Conflicted
from holdfast.proto.errors import NotFound
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Record
from holdfast.storage.bulk_view import BulkView
from holdfast.storage.cache import RecordCache
from holdfast.storage.keyring import Keyring
from holdfast.storage.shared_values import CHARACTERS_MAX, VALUES_MAX, SharedValues
from holdfast.storage.transaction import Transaction


class World:
    def __init__(self, **bounds: int) -> None:
        self.consensus = LocalConsensus()
        self.barrier = Barrier(Keyring.generate(secrets.token_bytes), secrets.token_bytes)
        self.cache = RecordCache(**bounds)
        self.consensus.subscribe(self.cache.applied)
        self.worked_out: list[bytes | None] = []

    def begin(self) -> Transaction:
        return Transaction(self.consensus, self.barrier, self.cache)

    def bulk(self, bytes_max: int = 10_000) -> BulkView:
        return BulkView(self.consensus, self.barrier, self.cache, "shared", bytes_max)

    async def put(self, path: str, value: bytes) -> None:
        txn = self.begin()
        txn.put(path, value)
        await self.consensus.propose(txn.batch(), timeout_s=1)

    def note(self, record: bytes | None) -> bytes | None:
        self.worked_out.append(record)
        return record


async def test_value_is_computed_once_per_record_change() -> None:
    world = World()
    for _ in range(3):
        assert await world.begin().parsed("shared/a", world.note) is None
    for value in (b"one", b"two"):
        await world.put("shared/a", value)
        await world.put("shared/b", value)
        for _ in range(3):
            assert await world.begin().parsed("shared/a", world.note) == value
    world.cache.clear()
    assert await world.begin().parsed("shared/a", world.note) == b"two"
    assert world.worked_out == [None, b"one", b"two", b"two"]


async def test_value_is_not_cached_if_record_changes_during_computation() -> None:
    world = World()
    await world.put("shared/a", b"old")

    async def slowly(txn: Transaction) -> bytes | None:
        value = await txn.get("shared/a")
        await world.put("shared/a", b"new")
        return value

    txn = world.begin()
    assert await txn.cached("a", slowly) == b"old"
    assert not await txn.unchanged()
    assert await world.begin().cached("a", lambda part: part.get("shared/a")) == b"new"


@pytest.mark.parametrize("parses", [True, False])
async def test_value_is_not_cached_if_record_changes_during_read(parses: bool) -> None:
    world = World()

    async def value(txn: Transaction) -> bytes | None:
        if parses:
            return await txn.parsed("shared/a", world.note)
        return await txn.cached("a", lambda part: part.get("shared/a"))

    await world.put("shared/a", b"old")
    read = world.consensus.get

    async def slowly(key: bytes) -> Record | None:
        record = await read(key)
        world.consensus.get = read  # type: ignore[method-assign]
        await world.put("shared/a", b"new")
        return record

    world.consensus.get = slowly  # type: ignore[method-assign]
    assert await value(world.begin()) == b"old"
    assert await value(world.begin()) == b"new"


async def test_dependencies_are_transitive() -> None:
    world = World()

    async def outer(txn: Transaction) -> list[bytes | None]:
        return [await txn.parsed("shared/a", world.note), await txn.get("shared/b")]

    await world.begin().parsed("shared/a", world.note)  # cached before its dependent is computed
    assert await world.begin().cached("outer", outer) == [None, None]
    for path in ("shared/a", "shared/b"):
        await world.put(path, b"1")
        assert (await world.begin().cached("outer", outer)).count(b"1") == (1 if path == "shared/a" else 2)


async def test_exception_is_not_cached_and_its_reads_are_tracked() -> None:
    world = World()

    async def missing(txn: Transaction) -> bytes:
        value = await txn.get("shared/a")
        if value is None:
            raise NotFound("nothing there")
        return value

    txn = world.begin()
    with pytest.raises(NotFound):
        await txn.cached("a", missing)
    assert await txn.unchanged()
    await world.put("shared/a", b"1")
    assert not await txn.unchanged()
    assert await world.begin().cached("a", missing) == b"1"


async def test_a_transaction_that_has_written_sees_its_own_writes() -> None:
    world = World()
    assert await world.begin().parsed("shared/a", world.note) is None
    txn = world.begin()
    txn.put("shared/a", b"mine")
    assert await txn.parsed("shared/a", world.note) == b"mine"
    assert await world.begin().parsed("shared/a", world.note) is None


async def test_transaction_with_unrelated_write_uses_cache() -> None:
    world = World()
    await world.put("shared/a", b"1")
    assert await world.begin().parsed("shared/a", world.note) == b"1"
    world.worked_out.clear()
    txn = world.begin()
    txn.put("shared/b", b"mine")
    assert await txn.parsed("shared/a", world.note) == b"1"
    assert not world.worked_out
    txn.put("shared/a", b"2")
    assert await txn.parsed("shared/a", world.note) == b"2"
    assert await txn.parsed("shared/c", world.note) is None  # cached from here on
    world.worked_out.clear()
    assert await world.begin().parsed("shared/c", world.note) is None
    assert not world.worked_out


async def test_failed_computation_is_repeated_with_own_writes() -> None:
    world = World()

    def there(record: bytes | None) -> bytes:
        if record is None:
            raise NotFound("nothing there")
        return record

    txn = world.begin()
    txn.put("shared/a", b"mine")
    assert await txn.parsed("shared/a", there) == b"mine"
    with pytest.raises(NotFound):
        await txn.parsed("shared/b", there)
    with pytest.raises(NotFound):
        await world.begin().parsed("shared/a", there)


@pytest.mark.parametrize("read_as_well", [False, True])
async def test_write_conflicts_when_cached_dependency_changed(read_as_well: bool) -> None:
    world = World()
    await world.begin().parsed("shared/a", world.note)
    txn = world.begin()
    await txn.parsed("shared/a", world.note)
    txn.put("shared/b", b"")
    await world.put("shared/a", b"new")
    if read_as_well:  # at another revision: then no state has both
        assert await txn.get("shared/a") == b"new"
    assert txn.relied_on is None
    assert isinstance(await world.consensus.propose(txn.batch(), timeout_s=1), Conflicted)


async def test_write_conflicts_after_reading_two_revisions_of_record() -> None:
    world = World()
    txn = world.begin()
    assert await txn.parsed("shared/a", world.note) is None
    await world.put("shared/a", b"new")
    assert await txn.parsed("shared/a", world.note) == b"new"
    txn.put("shared/b", b"")
    assert isinstance(await world.consensus.propose(txn.batch(), timeout_s=1), Conflicted)


async def test_clear_discards_computation_in_flight() -> None:
    world = World()

    async def meanwhile(txn: Transaction) -> bytes | None:
        value = await txn.get("shared/a")
        world.cache.clear()
        return value

    await world.begin().cached("a", meanwhile)
    assert len(world.cache) == 0


async def test_batch_omits_dependencies_without_pending_writes_but_keeps_direct_reads() -> None:
    world = World()
    txn = world.begin()
    await txn.parsed("shared/a", world.note)
    await txn.get("shared/b")
    txn.put("shared/b", b"")
    keys = [world.barrier.physical(path) for path in ("shared/a", "shared/b")]
    assert list(txn.relied_on or ()) == keys[:1]
    assert {wanted.key for wanted in txn.batch().preconditions} == {*keys}
    batch = txn.batch(omit_cached=True)
    assert [wanted.key for wanted in batch.preconditions] == keys[1:]
    assert isinstance(await world.consensus.propose(batch, timeout_s=1), Applied)


async def test_cache_is_bounded_and_tracks_records_while_they_have_dependents() -> None:
    world = World(budget_bytes=10_000)
    held = world.begin()
    await held.parsed("shared/held", world.note)
    for number in range(100):
        await world.begin().parsed(f"shared/{number}", world.note)
        assert len(world.cache) <= 8
        assert len(world.cache._watches) <= 9
    assert await held.unchanged()
    await world.put("shared/held", b"new")
    assert not await held.unchanged()


async def test_unreferenced_records_are_no_longer_tracked() -> None:
    """Otherwise a stream of invalid tokens would make the node track unboundedly many missing records."""
    world = World()

    async def unknown(txn: Transaction) -> None:
        await txn.get(f"shared/{number}")
        raise NotFound("nobody")

    await world.begin().parsed("shared/a", world.note)
    for number in range(50):
        with pytest.raises(NotFound):
            await world.begin().cached(number, unknown)
    gc.collect()  # exceptions and their frames form reference cycles
    assert len(world.cache._watches) == 1


async def test_raw_record_cache_follows_every_change() -> None:
    world = World()
    await world.put("shared/a", b"one")
    await world.put("shared/large", b"x" * 2000)
    read, asked = world.consensus.values, []

    async def counted(keys: Sequence[bytes]) -> list[bytes | None]:
        asked.extend(keys)
        return await read(keys)

    world.consensus.values = counted  # type: ignore[method-assign]
    a, none, large = (world.begin().physical(f"shared/{name}") for name in ("a", "none", "large"))
    for _ in range(3):
        assert await world.bulk().get(["a", "none", "large"]) == [b"one", None, b"x" * 2000]
    assert asked == [a, none, large, none, large, none, large]
    await world.put("shared/a", b"two")
    assert await world.bulk().get(["a"]) == [b"two"]
    world.cache.clear()
    assert await world.bulk().get(["a"]) == [b"two"]
    assert asked[7:] == [a, a]


async def test_record_changed_during_read_is_not_cached_stale() -> None:
    world = World()
    await world.put("shared/a", b"old")
    read = world.consensus.values

    async def slowly(keys: Sequence[bytes]) -> list[bytes | None]:
        found = await read(keys)
        world.consensus.values = read  # type: ignore[method-assign]
        await world.put("shared/a", b"new")
        return found

    world.consensus.values = slowly  # type: ignore[method-assign]
    assert await world.bulk().get(["a"]) == [b"old"]
    assert await world.bulk().get(["a"]) == [b"new"]


async def test_a_record_that_a_bulk_view_skips_is_not_cached_as_missing() -> None:
    world = World()
    for name in "ab":
        await world.put(f"shared/{name}", b"x" * 100)
    assert await world.bulk(200).parsed(["a", "b", "none"], bool) == [True, None, False]
    assert await world.bulk(200).parsed(["a", "b"], bool) == [True, True]


def test_equal_values_are_shared() -> None:
    shared = SharedValues()
    first, second = (shared.share(f"name-{7}", ("a", str(7)), {"role": "web"}) for _ in range(2))
    assert first == ("name-7", ("a", "7"), {"role": "web"})
    assert all(one is other for one, other in zip(first, second, strict=True))


def test_sharing_keeps_the_type_and_the_order_of_a_value() -> None:
    values = (), {}, (("a", "1"),), {"a": "1"}, {"a": "1", "b": "2"}, {"b": "2", "a": "1"}, {"a": "2"}
    assert repr(SharedValues().share(*values)) == repr(values)


def test_the_values_of_a_thousand_roles_stay_shared_when_their_tokens_alternate() -> None:
    shared = SharedValues()
    first, second = (
        [shared.share(*(f"role-{role}-field-{field}" for field in range(10))) for role in range(1000)] for _ in range(2)
    )
    assert all(one[0] is other[0] for one, other in zip(first, second, strict=True))


def test_shared_values_are_bounded_in_size_and_number() -> None:
    shared = SharedValues()
    shared.share({"large": "x" * CHARACTERS_MAX})
    assert len(shared) == 0
    shared.share(*map(str, range(VALUES_MAX + 1)))
    assert 0 < len(shared) <= VALUES_MAX


def test_a_cleared_cache_keeps_no_shared_value_of_a_transaction_in_flight() -> None:
    world = World()
    txn = world.begin()
    txn.shared_values.share("before")
    assert len(world.cache.shared_values) == 1
    world.cache.clear()
    txn.shared_values.share("after")
    assert len(world.cache.shared_values) == 0
