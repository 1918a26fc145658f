"""The barrier: storage keys, the bounded path cache, and closing."""

import os

import pytest

from holdfast.proto.errors import Corruption, InvalidArgument, Sealed
from holdfast.storage import barrier as module
from holdfast.storage import keys
from holdfast.storage.barrier import Barrier
from holdfast.storage.keyring import Keyring


def made() -> Barrier:
    return Barrier(Keyring.generate(os.urandom), os.urandom)


def test_storage_key_is_parent_key_plus_one_segment() -> None:
    barrier = made()
    assert [barrier.physical(c) for c in ("cluster", "shared", "local")] == [b"c", b"s", b"l"]
    parent = barrier.physical("shared/a")
    assert barrier.physical("shared/a/b") == parent + barrier.segment(parent, "b")
    assert barrier.open_segment(parent, barrier.segment(parent, "b")) == "b"


def test_cached_key_equals_computed_key(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = Keyring.generate(os.urandom)
    fresh, used = Barrier(ring, os.urandom), Barrier(ring, os.urandom)
    names = [f"shared/{a}/{b}/{c}" for a in "xy" for b in "xy" for c in "xyz"]
    for name in names + names[::-1]:
        fresh._physical.clear()
        assert used.physical(name) == fresh.physical(name)


def test_path_cache_is_bounded_and_skips_long_paths(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(module, "CACHED_PATHS_MAX", 10)
    barrier = made()
    for number in range(50):
        barrier.physical(f"shared/{number}")
        barrier.physical("shared/kept")
    assert len(barrier._physical) == 10
    assert "shared/kept" in barrier._physical
    long = "shared/" + "/".join(["n" * 100] * 10)
    assert len(barrier.physical(long)) > 1000
    assert long not in barrier._physical


def test_listed_names_with_long_keys_are_not_cached() -> None:
    barrier = made()
    for parent, remembered in ((barrier.physical("shared/a"), 1), (barrier.physical("shared" + "/a" * 100), 0)):
        barrier._listed.clear()
        assert barrier.open_segments(parent, [barrier.segment(parent, "b")]) == ["b"]
        assert len(barrier._listed) == remembered


def test_path_that_is_too_deep_or_too_long_is_rejected() -> None:
    barrier = made()
    deepest = "shared" + "/a" * (3999 // 19)
    assert len(barrier.physical(deepest)) <= keys.KEY_BYTES_MAX
    for path in (deepest + "/a", "shared" + "/a" * 100_000, "shared" + ("/" + "n" * 512) * 8):
        with pytest.raises(InvalidArgument, match="too long or too deep"):
            barrier.physical(path)


def test_value_decrypts_only_under_its_storage_key() -> None:
    barrier = made()
    here, there = barrier.physical("shared/a"), barrier.physical("shared/b")
    stored = barrier.encrypt(here, b"value")
    assert barrier.decrypt(here, stored) == b"value"
    with pytest.raises(Corruption):
        barrier.decrypt(there, stored)


def test_encryption_is_randomized_and_counted() -> None:
    barrier = made()
    assert len({barrier.encrypt(b"sk", b"value") for _ in range(100)}) == 100
    assert barrier.encryptions == 100


def test_request_keys_are_stable_keyed_and_16_bytes() -> None:
    barrier = made()
    assert barrier.request_key(b"client-1") == barrier.request_key(b"client-1")
    assert (
        len({barrier.request_key(b"client-1"), barrier.request_key(b"client-2"), made().request_key(b"client-1")}) == 3
    )
    assert len(barrier.request_key(b"")) == 16


def test_listed_names_are_bound_to_folder_and_corruption_is_always_rejected() -> None:
    barrier = made()
    names = [*"abc", *(f"{number:02}" for number in range(50)), "longer"]
    here, there = ([barrier.segment(folder, name) for name in names] for folder in (b"s", b"t"))
    for _ in range(2):
        assert barrier.open_segments(b"s", here) == barrier.open_segments(b"t", there) == names
        assert barrier.open_segments(b"s", []) == []
        damaged = here[10][:-1] + bytes([here[10][-1] ^ 1])
        for segments in (there, [*here, damaged]):
            with pytest.raises(Corruption, match="authentication"):
                barrier.open_segments(b"s", segments)


def test_listed_name_cache_is_bounded(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.storage.barrier.LISTED_NAMES_MAX", 30)
    barrier = made()
    names = [f"{number:02}" for number in range(50)]
    segments = [barrier.segment(b"s", name) for name in names]
    for _ in range(2):
        assert barrier.open_segments(b"s", segments) == names
        assert len(barrier._listed) == 30


def test_closed_barrier_raises_sealed_and_clears_name_cache() -> None:
    barrier = made()
    key = barrier.physical("shared/a")
    stored, segment = barrier.encrypt(key, b"v"), barrier.segment(b"s", "n")
    barrier.open_segments(b"s", [segment])
    barrier.close()
    barrier.close()
    for use in (
        lambda: barrier.physical("shared/a"),
        lambda: barrier.physical("malformed"),
        lambda: barrier.segment(b"s", "n"),
        lambda: barrier.open_segment(b"s", segment),
        lambda: barrier.open_segments(b"s", [segment] * 100),
        lambda: barrier.encrypt(key, b"v"),
        lambda: barrier.decrypt(key, stored),
        lambda: barrier.decrypt(key, b"garbage"),
        lambda: barrier.request_key(b"x"),
    ):
        with pytest.raises(Sealed):
            use()
    assert not barrier._physical
    assert not barrier._listed
    assert repr(barrier) == "<Barrier <Keyring closed>>"
