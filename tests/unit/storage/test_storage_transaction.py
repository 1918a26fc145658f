"""Transactions: reads become preconditions, writes become one batch of ciphertext, views stay in their subtree."""

import asyncio
import inspect
import os
from collections.abc import Coroutine
from pathlib import Path
from typing import Any

import pytest
from support.node.memory_store import MemoryStore
from support.node.storage_reader import StoreReader

from holdfast.core.plugin.internal.contract import StorageView
from holdfast.proto.errors import Corruption, InvalidArgument, Sealed
from holdfast.storage import keys
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import MAX_BATCH_BYTES, RequestRecord
from holdfast.storage.keyring import Keyring
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.store import Store
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View


def run[T](work: Coroutine[Any, Any, T]) -> T:
    return asyncio.run(work)


class Rig:
    def __init__(self) -> None:
        self.barrier = Barrier(Keyring.generate(os.urandom), os.urandom)
        store: Store = MemoryStore()
        self.reader = StoreReader(store)

    def begin(self) -> Transaction:
        return Transaction(self.reader, self.barrier)

    def store(self, *paths: str) -> None:
        transaction = self.begin()
        for path in paths:
            transaction.put(path, path.encode())
        self.reader.apply(transaction.batch())


def test_committed_read_becomes_revision_precondition() -> None:
    rig = Rig()
    rig.store("shared/a")
    transaction = rig.begin()
    assert run(transaction.get("shared/a")) == b"shared/a"
    assert run(transaction.get("shared/none")) is None
    found = {p.key: p.revision for p in transaction.batch().preconditions}
    assert found == {rig.barrier.physical("shared/a"): 1, rig.barrier.physical("shared/none"): 0}
    assert not transaction.writes


def test_savepoint_rollback_undoes_writes_and_keeps_reads() -> None:
    rig = Rig()
    rig.store("shared/a", "shared/b")
    transaction = rig.begin()
    transaction.put("shared/a", b"kept")
    before, size = transaction.savepoint(), transaction.written_bytes
    for _ in range(2):  # a savepoint may be used again
        transaction.put("shared/a", b"undone")
        transaction.delete("shared/b")
        assert run(transaction.get("shared/c")) is None
        transaction.roll_back(before)
        assert transaction.written_bytes == size
    assert run(transaction.get("shared/a")) == b"kept"
    assert run(transaction.get("shared/b")) == b"shared/b"
    batch = transaction.batch()
    assert (len(batch.puts), batch.deletes) == (1, ())
    assert {p.key for p in batch.preconditions} >= {rig.barrier.physical("shared/b"), rig.barrier.physical("shared/c")}


def test_own_writes_are_readable_and_add_no_preconditions() -> None:
    rig = Rig()
    rig.store("shared/a")
    transaction = rig.begin()
    transaction.put("shared/b", b"new")
    transaction.delete("shared/a")
    assert run(transaction.get("shared/b")) == b"new"
    assert run(transaction.get("shared/a")) is None
    assert transaction.batch().preconditions == ()
    assert transaction.writes


def test_reads_are_repeatable() -> None:
    rig = Rig()
    rig.store("shared/a")
    transaction = rig.begin()
    assert run(transaction.get("shared/a")) == b"shared/a"
    assert run(transaction.unchanged())
    other = rig.begin()
    other.put("shared/a", b"changed")
    rig.reader.apply(other.batch())
    assert run(transaction.get("shared/a")) == b"shared/a"
    assert not run(transaction.unchanged())


def test_batch_has_each_key_once() -> None:
    rig = Rig()
    transaction = rig.begin()
    transaction.put("shared/a", b"1")
    transaction.delete("shared/a")
    transaction.put("shared/b", b"1")
    transaction.put("shared/b", b"2")
    record = RequestRecord(b"k" * 16, b"response")
    batch = transaction.batch(record)
    assert batch.deletes == (rig.barrier.physical("shared/a"),)
    assert [rig.barrier.decrypt(p.key, p.value) for p in batch.puts] == [b"2"]
    assert batch.request == record


def test_batch_store_and_repr_contain_no_plaintext() -> None:
    rig = Rig()
    transaction = rig.begin()
    transaction.view("shared/MARKER-mount").put("MARKER-name", b"MARKER-value")
    run(transaction.get("shared/MARKER-read"))
    batch = transaction.batch()
    rig.reader.apply(batch)
    stored = b"".join(key + value for key, value in rig.reader.store.scan(b""))
    view = transaction.view("shared/MARKER-mount")
    assert b"MARKER" not in stored
    assert "MARKER" not in f"{batch!r}{transaction!r}{view!r}{rig.barrier!r}"


def test_a_name_that_is_record_and_folder_is_listed_as_both() -> None:
    rig = Rig()
    rig.store("shared/m/a", "shared/m/a/x", "shared/m/b/x/y", "shared/m/c")
    view = rig.begin().view("shared/m")
    assert sorted(run(view.list(""))) == ["a", "a/", "b/", "c"]
    assert run(view.list("a")) == run(view.list("a/")) == ["x"]
    assert run(view.list("c")) == []
    assert run(view.list("b")) == ["x/"]


def test_listing_shows_committed_state_and_adds_no_precondition() -> None:
    rig = Rig()
    rig.store("shared/a")
    transaction = rig.begin()
    transaction.put("shared/b", b"")
    assert run(transaction.list("shared")) == ["a"]
    assert transaction.batch().preconditions == ()


def test_plaintext_cluster_records_are_not_listed() -> None:
    rig = Rig()
    rig.reader.store.write([(b"d" + keys.cluster_key(n), b"v") for n in ("seal/shamir", "keyring", "n" * 16)])
    rig.store("cluster/config", "cluster/x/y")
    assert sorted(run(rig.begin().list("cluster"))) == ["config", "x/"]


@pytest.mark.parametrize("limit", [0, -1, 10_001])
def test_list_limit_out_of_range_is_rejected(limit: int) -> None:
    with pytest.raises(InvalidArgument) as caught:
        run(Rig().begin().list("shared", limit=limit))
    assert caught.value.field == "limit"


@pytest.mark.parametrize("path", ["../other", "a/../../other", "", "/", "/a", "a//b", "a/", "a\x00"])
def test_view_rejects_path_traversal_and_malformed_paths(path: str) -> None:
    view = Rig().begin().view("shared/m")
    with pytest.raises(InvalidArgument):
        run(view.get(path))
    with pytest.raises(InvalidArgument):
        view.put(path, b"")
    with pytest.raises(InvalidArgument):
        view.delete(path)


def test_storage_class_root_holds_no_record() -> None:
    with pytest.raises(InvalidArgument, match="root of a class"):
        Rig().begin().put("shared", b"")


def test_writes_per_request_are_limited() -> None:
    transaction = Rig().begin()
    with pytest.raises(InvalidArgument, match="split it"):
        transaction.put("shared/a", bytes(MAX_BATCH_BYTES))
    for _ in range(10):  # the same key again counts once
        transaction.put("shared/a", bytes(MAX_BATCH_BYTES // 2))
    with pytest.raises(InvalidArgument, match="split it"):
        transaction.put("shared/b", bytes(MAX_BATCH_BYTES // 2))
    transaction.delete("shared/a")
    transaction.put("shared/b", bytes(MAX_BATCH_BYTES // 2))


def test_ciphertext_moved_to_another_path_raises_corruption() -> None:
    rig = Rig()
    rig.store("shared/a", "shared/b")
    a, b = (b"d" + rig.barrier.physical(p) for p in ("shared/a", "shared/b"))
    stored = rig.reader.store.get(a)
    assert stored is not None
    rig.reader.store.write([(b, stored)])
    with pytest.raises(Corruption):
        run(rig.begin().get("shared/b"))


def test_foreign_segment_fails_list_instead_of_being_skipped() -> None:
    rig = Rig()
    rig.store("shared/a")
    rig.reader.store.write([(b"d" + Rig().barrier.physical("shared/b"), b"v")])
    with pytest.raises(Corruption):
        run(rig.begin().list("shared"))


def test_transaction_fails_after_barrier_closes() -> None:
    rig = Rig()
    rig.store("shared/a")
    transaction = rig.begin()
    transaction.put("shared/b", b"x")
    rig.barrier.close()
    with pytest.raises(Sealed):
        run(transaction.get("shared/a"))
    with pytest.raises(Sealed):
        run(transaction.list("shared"))
    with pytest.raises(Sealed):
        transaction.batch()


def test_view_implements_storage_view_protocol() -> None:
    for name in ("get", "put", "delete", "list"):
        ours, theirs = (inspect.signature(getattr(kind, name)) for kind in (View, StorageView))
        assert ours.parameters == theirs.parameters, name


def test_store_files_contain_no_plaintext(tmp_path: Path) -> None:
    rig = Rig()
    store = RocksStore.open(tmp_path / "store")
    rig.reader = StoreReader(store)
    rig.store(*(f"shared/MARKER-mount/MARKER-{n}" for n in range(50)))
    assert len(run(rig.begin().list("shared/MARKER-mount"))) == 50
    store.checkpoint(str(tmp_path / "copy"))
    store.close()
    files = [file for file in tmp_path.rglob("*") if file.is_file()]
    assert any(file.suffix == ".sst" for file in files)
    for file in files:
        assert b"MARKER" not in file.read_bytes(), file.name
