"""The comparison of a declared seal provider with the stored one."""

import msgspec
import pytest

from holdfast.cluster.seal.providers.credentials import Credentials
from holdfast.cluster.seal.providers.declarations import Difference, find_difference, read_declarations
from holdfast.cluster.seal.providers.records import ProviderRecord

WRITTEN = {"address": "https://old.test", "key": "seal"}
RECORD = ProviderRecord(
    name="a",
    type="transit",
    priority=1,
    parameters=WRITTEN | {"mount": "transit"},
    wrap=b"",
    enrolled_ms=0,
    enrolled_by="",
)


def compare(parameters: dict[str, str], **entry: str) -> Difference | None:
    credentials = msgspec.convert({"type": "transit", **entry}, Credentials)
    return find_difference(read_declarations({"a": parameters}, {"a": credentials})["a"], RECORD)


@pytest.mark.parametrize("change", [{"address": "https://new.test"}, {"key": "b"}, {"mount": "b"}, {"namespace": "b"}])
def test_changed_parameter_is_named(change: dict[str, str]) -> None:
    assert compare(WRITTEN | change).settings == tuple(change)


def test_changed_type_is_named() -> None:
    assert "type is awskms in the file, but transit" in compare({"key_id": "b"}, type="awskms").message


def test_defaults_and_a_trailing_slash_make_no_difference() -> None:
    assert compare(WRITTEN | {"address": "https://old.test/"}) is None


def test_address_that_the_credentials_put_into_effect_makes_no_difference() -> None:
    assert compare(WRITTEN | {"address": "https://new.test"}, address="https://new.test") is None


@pytest.mark.parametrize("change", [{"address": "https://user:hunter2@old.test"}, {"token": "hunter2"}])
def test_invalid_parameters_are_neither_quoted_nor_recommended(change: dict[str, str]) -> None:
    message = compare(WRITTEN | change).message
    assert "hunter2" not in message
    assert "apply" not in message
