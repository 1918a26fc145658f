"""Provider and wrap records round-trip, and invalid ones are rejected."""

import contextlib

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st
from support.node.providers import KEY, binding_of
from support.node.seal_managers import stream

from holdfast.cluster.seal.providers import envelope, records
from holdfast.cluster.seal.providers.contract import Binding, Health, ProviderError
from holdfast.cluster.seal.providers.records import ProviderList, ProviderRecord
from holdfast.cluster.seal.providers.urls import check_endpoint
from holdfast.proto.errors import Corruption

WRAPPING_KEY = bytes(range(32, 64))
BINDING = binding_of("transit")
WRAP = envelope.seal(KEY, WRAPPING_KEY, b"sealed by the provider", BINDING, stream("wrap"))


def record(name: str = "kms", priority: int = 1) -> ProviderRecord:
    return ProviderRecord(
        name=name,
        type="awskms",
        priority=priority,
        parameters={"key_id": "k"},
        wrap=WRAP,
        enrolled_ms=1,
        enrolled_by="node-1",
    )


def test_wrap_round_trips_and_contains_no_plaintext_key() -> None:
    assert envelope.unseal(WRAP, WRAPPING_KEY, BINDING) == KEY
    assert envelope.sealed_key(WRAP) == b"sealed by the provider"
    assert KEY not in WRAP
    assert WRAPPING_KEY not in WRAP


@pytest.mark.parametrize(
    "moved",
    [
        Binding(cluster_id="c-2", name="one", type="transit"),
        Binding(cluster_id="c-1", name="two", type="transit"),
        Binding(cluster_id="c-1", name="one", type="awskms"),
        Binding(cluster_id="c-1o", name="ne", type="transit"),
    ],
)
def test_wrap_is_bound_to_cluster_provider_and_type(moved: Binding) -> None:
    with pytest.raises(ProviderError) as caught:
        envelope.unseal(WRAP, WRAPPING_KEY, moved)
    assert caught.value.health is Health.WRONG_KEY


def test_every_bit_flip_in_wrap_is_detected() -> None:
    for position in range(len(WRAP)):
        for bit in (0, 7):
            changed = bytearray(WRAP)
            changed[position] ^= 1 << bit
            with pytest.raises(ProviderError):
                _open(bytes(changed))


@given(st.binary(max_size=400))
def test_malformed_wrap_is_rejected(noise: bytes) -> None:
    with pytest.raises(ProviderError):
        _open(noise)


@given(st.binary(max_size=64).filter(lambda key: key != WRAPPING_KEY))
def test_wrong_wrapping_key_of_any_length_is_rejected(key: bytes) -> None:
    with pytest.raises(ProviderError):
        envelope.unseal(WRAP, key, BINDING)


def _open(wrap: bytes) -> bytes:
    envelope.sealed_key(wrap)
    return envelope.unseal(wrap, WRAPPING_KEY, BINDING)


def test_providers_are_stored_in_priority_order() -> None:
    providers = ProviderList().with_added(record("b", 2)).with_added(record("c", 1)).with_added(record("a", 2))
    assert [each.name for each in providers.providers] == ["c", "a", "b"]
    assert [each.name for each in providers.without("a").providers] == ["c", "b"]
    assert records.decode(records.encode(providers)) == providers
    assert providers.find("a") == record("a", 2)
    assert providers.find("d") is None


@pytest.mark.parametrize(
    "broken",
    [
        b"",
        b"\x02\x80",
        b"\x01",
        b"\x01\x80extra",
        b"\x01" + msgspec.msgpack.encode({"providers": [], "more": 1}),
        b"\x01" + msgspec.msgpack.encode(ProviderList((record(), record()))),
        b"\x01" + msgspec.msgpack.encode(ProviderList((record("UPPER"),))),
        b"\x01" + msgspec.msgpack.encode(ProviderList((record(priority=0),))),
        b"\x01" + msgspec.msgpack.encode(ProviderList(tuple(record(f"p{n}") for n in range(17)))),
        b"\x01\x81\xa9providers\x91\xc1",
    ],
)
def test_damaged_provider_record_raises_corruption(broken: bytes) -> None:
    with pytest.raises(Corruption):
        records.decode(broken)


@given(st.binary(max_size=200))
def test_random_bytes_raise_corruption_or_decode_as_empty_list(noise: bytes) -> None:
    with contextlib.suppress(Corruption):
        assert records.decode(b"\x01" + noise).providers == ()


NAMES = st.from_regex(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?", fullmatch=True)
RECORDS = st.builds(
    ProviderRecord,
    name=NAMES,
    type=st.text(max_size=10),
    priority=st.integers(1, records.PRIORITY_MAX),
    parameters=st.dictionaries(st.text(max_size=10), st.text(max_size=20), max_size=3),
    wrap=st.binary(max_size=100),
    enrolled_ms=st.integers(0, 2**53),
    enrolled_by=st.text(max_size=10),
)


@given(st.lists(RECORDS, max_size=records.PROVIDERS_MAX, unique_by=lambda each: each.name))
def test_provider_list_round_trips(given_records: list[ProviderRecord]) -> None:
    providers = ProviderList()
    for each in given_records:
        providers = providers.with_added(each)
    assert records.decode(records.encode(providers)) == providers
    order = [(each.priority, each.name) for each in providers.providers]
    assert order == sorted(order)


@pytest.mark.parametrize(
    ("text", "good"),
    [
        ("https://vault.example.org", True),
        ("https://[::1]:8200/", True),
        ("http://127.0.0.1:5000", True),
        ("http://[::1]:5000", True),
        ("http://10.0.0.1", True),
        ("https://", False),
        ("https://h:0", False),
        ("https://h:99999", False),
        ("https://h?x=1", False),
        ("ftp://h", False),
        ("h:8200", False),
    ],
)
def test_an_endpoint_is_a_scheme_a_host_and_a_port(text: str, good: bool) -> None:
    try:
        check_endpoint(text)
    except ValueError:
        assert not good
    else:
        assert good
