"""Listing without encryption keys: results and read cost."""

from collections.abc import Callable, Iterator
from random import Random

import pytest
from support.node.memory_store import MemoryStore

from holdfast.proto.errors import Corruption
from holdfast.storage.keys import frame
from holdfast.storage.listing import children

A, B, C = frame(b"a"), frame(b"b"), frame(b"\xff\xff")


class CountingStore(MemoryStore):
    """Counts the keys that it returns."""

    def __init__(self) -> None:
        super().__init__()
        self.reads = 0

    def scan(self, start: bytes, end: bytes | None = None) -> Iterator[tuple[bytes, bytes]]:
        for entry in super().scan(start, end):
            self.reads += 1
            yield entry


def filled(*paths: bytes, make: Callable[[], MemoryStore] = MemoryStore) -> MemoryStore:
    store = make()
    store.write([(b"d" + path, b"v") for path in paths])
    return store


def test_list_entry_has_record_and_folder_flags() -> None:
    store = filled(b"s" + A, b"s" + B + A, b"s" + C, b"s" + C + A, b"l" + A)
    assert children(store, b"d", b"s", b"", 10) == [(A, True, False), (B, False, True), (C, True, True)]
    assert children(store, b"d", b"s" + C, b"", 10) == [(A, True, False)]
    assert children(store, b"d", b"s" + A, b"", 10) == []


def test_the_cursor_is_exclusive_and_need_not_exist() -> None:
    store = filled(b"s" + A, b"s" + A + A, b"s" + C)
    assert children(store, b"d", b"s", A, 10) == [(C, True, False)]
    assert children(store, b"d", b"s", B, 10) == [(C, True, False)]
    assert children(store, b"d", b"s", C, 10) == []


def test_list_excludes_adjacent_prefixes_and_prefix_record() -> None:
    store = filled(b"s" + A, b"s" + A + B, b"s" + B)
    store.write([(b"c", b"v"), (b"e", b"v"), (b"ds", b"v")])
    assert children(store, b"d", b"s" + A, b"", 10) == [(B, True, False)]
    assert [segment for segment, _, _ in children(store, b"d", b"s", b"", 10)] == [A, B]


@pytest.mark.parametrize("limit", [1, 5, 20])
def test_listing_cost_is_proportional_to_limit(limit: int) -> None:
    store = CountingStore()
    for child in range(50):
        top = b"s" + frame(b"c%02d" % child)
        below = [(b"d" + top + frame(b"g%03d" % grand), b"v") for grand in range(200)]
        store.write([(b"d" + top, b"v"), *below] if child % 2 else below)
    assert len(children(store, b"d", b"s", b"", limit)) == limit
    assert store.reads <= 2 * limit + 1


def test_names_are_found_in_any_mixture_of_records_and_folders() -> None:
    chance = Random(1)
    for _ in range(200):
        kinds = {b"n%03d" % n: chance.choice(["record"] * 6 + ["folder", "both"]) for n in range(chance.randrange(60))}
        store = filled(
            *(b"s" + frame(name) for name, kind in kinds.items() if kind != "folder"),
            *(
                b"s" + frame(name) + frame(b"%d" % n)
                for name, kind in kinds.items()
                if kind != "record"
                for n in range(3)
            ),
        )
        expected = [(frame(name), kind != "folder", kind != "record") for name, kind in kinds.items()]
        limit = chance.randrange(1, 70)
        assert children(store, b"d", b"s", b"", limit) == expected[:limit]


def test_malformed_storage_key_raises_corruption() -> None:
    for broken in (b"s\x00", b"s\x00\x05abc", b"s\x00\x00", b"s\xff\xff" + b"x" * 100):
        with pytest.raises(Corruption, match="whole segments"):
            children(filled(broken), b"d", b"s", b"", 10)


def test_list_prefix_requires_class_byte() -> None:
    with pytest.raises(ValueError, match="class byte"):
        children(filled(), b"d", b"", b"", 10)
