"""The in-memory store: simulated power loss and sync failure."""

from pathlib import Path

import pytest
from support.node.memory_store import MemoryStore

from holdfast.proto.errors import StorageFailed
from holdfast.storage.store import STORE_KEY_BYTES_MAX, STORE_VALUE_BYTES_MAX


def test_crash_keeps_only_synced_writes() -> None:
    store = MemoryStore()
    store.write([(b"a", b"1")])
    store.sync()
    store.write([(b"b", b"2")], [b"a"])
    assert list(store.crash().scan(b"")) == [(b"a", b"1")]


def test_crash_may_persist_prefix_of_unsynced_writes() -> None:
    store = MemoryStore()
    store.write([(b"a", b"1"), (b"b", b"1")])
    store.delete_range(b"a", b"b")
    store.write([(b"c", b"1")])
    survivor = store.crash(unsynced_kept=2)
    assert list(survivor.scan(b"")) == [(b"b", b"1")]
    assert list(survivor.crash().scan(b"")) == [(b"b", b"1")]


def test_failed_sync_persists_nothing_and_poisons_store() -> None:
    store = MemoryStore()
    store.write([(b"a", b"1")])
    store.fail_next_sync = True
    with pytest.raises(StorageFailed):
        store.sync()
    for use in (lambda: store.get(b"a"), lambda: store.write([]), store.sync, lambda: store.seek(b"")):
        with pytest.raises(StorageFailed):
            use()
    assert list(store.crash().scan(b"")) == []


def test_crashed_store_and_its_scans_are_unusable() -> None:
    store = MemoryStore()
    store.write([(b"a", b"1")])
    scan = store.scan(b"")
    store.crash()
    with pytest.raises(StorageFailed):
        next(scan)
    with pytest.raises(StorageFailed):
        store.get(b"a")


def test_checkpoint_is_point_in_time_copy(tmp_path: Path) -> None:
    store = MemoryStore()
    store.write([(b"a", b"1"), (b"b", b"")])
    store.checkpoint(str(tmp_path / "copy"))
    store.write([(b"c", b"1")])
    assert list(MemoryStore.restore(str(tmp_path / "copy")).scan(b"")) == [(b"a", b"1"), (b"b", b"")]


def test_keys_and_values_have_limits() -> None:
    store = MemoryStore()
    store.write([(b"k" * STORE_KEY_BYTES_MAX, bytes(STORE_VALUE_BYTES_MAX))])
    for puts in ([(b"", b"")], [(b"k" * (STORE_KEY_BYTES_MAX + 1), b"")], [(b"k", bytes(STORE_VALUE_BYTES_MAX + 1))]):
        with pytest.raises(ValueError, match="allowed"):
            store.write([(b"other", b""), *puts])
    assert store.get(b"other") is None
