"""Parsing of gRPC call metadata."""

import pytest

from holdfast.core.request import Consistency, RequestId
from holdfast.gateways.common.call import Call
from holdfast.gateways.grpc.metadata import call_of
from holdfast.proto.errors import InvalidArgument

CLIENT = "0123456789abcdef0123456789abcdef"


def parsed(*metadata: tuple[str, str], client: tuple[str, int] = ("127.0.0.1", 5000)) -> Call:
    headers = [(name.encode(), value.encode()) for name, value in metadata]
    return call_of({"headers": headers, "client": client, "extensions": {}}, "id")


def test_call_without_metadata_uses_defaults() -> None:
    assert parsed(("user-agent", "x")) == Call(id="id", remote_address="127.0.0.1:5000")


def test_all_metadata_keys_are_parsed() -> None:
    call = parsed(
        ("x-holdfast-token", "hvs.abc"),
        ("x-holdfast-request-id", f"{CLIENT}-42"),
        ("x-holdfast-request-age-ms", "1500"),
        ("x-holdfast-consistency", "stale"),
    )
    assert call.token == "hvs.abc"
    assert call.request_id == RequestId(client=bytes.fromhex(CLIENT), sequence=42, age_ms=1500)
    assert call.consistency is Consistency.STALE


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("x-holdfast-token", "two words"),
        ("x-holdfast-token", "t" * 4097),
        ("x-holdfast-token", "tökén"),
        ("x-holdfast-request-id", "1-1"),
        ("x-holdfast-request-id", f"{CLIENT.upper()}-1"),
        ("x-holdfast-request-id", f"{CLIENT}-"),
        ("x-holdfast-request-id", f"{CLIENT}--1"),
        ("x-holdfast-request-id", f"{CLIENT}-9999999999999999999"),
        ("x-holdfast-request-id", f"{CLIENT}-\u0661"),
        ("x-holdfast-request-age-ms", "-1"),
        ("x-holdfast-request-age-ms", "1.5"),
        ("x-holdfast-request-age-ms", "5"),  # an age without an id
        ("x-holdfast-consistency", "Stale"),
        ("x-holdfast-consistency", "eventual"),
    ],
)
def test_malformed_metadata_is_rejected_by_name_without_echo(name: str, value: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parsed((name, value))
    assert caught.value.field == name
    assert value not in caught.value.message or len(value) < 3


def test_duplicate_metadata_key_is_rejected() -> None:
    with pytest.raises(InvalidArgument, match="given twice"):
        parsed(("x-holdfast-token", "a"), ("x-holdfast-token", "b"))


@pytest.mark.parametrize(
    ("sent", "expected"),
    [
        (None, 30.0),
        ("5S", 5.0),
        ("5000m", 5.0),
        ("250000u", 0.25),
        ("1M", 60.0),
        ("90S", 90.0),
        ("1H", 90.0),
        ("0n", 0.001),
        ("99999999H", 90.0),
    ],
)
def test_client_deadline_is_capped_at_90_seconds(sent: str | None, expected: float) -> None:
    assert parsed(*([("grpc-timeout", sent)] if sent else [])).timeout_s == expected


@pytest.mark.parametrize("sent", ["", "5", "S", "-1S", "1.5S", "123456789S", "5s"])
def test_invalid_deadline_is_rejected(sent: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        parsed(("grpc-timeout", sent))
    assert caught.value.field == "grpc-timeout"


@pytest.mark.parametrize(("client", "expected"), [(("::1", 80), "[::1]:80"), (("10.0.0.1", 9), "10.0.0.1:9")])
def test_client_address_is_captured(client: tuple[str, int], expected: str) -> None:
    assert parsed(client=client).remote_address == expected


def test_verified_client_certificates_are_passed_on() -> None:
    tls = {"client_cert_chain": ("leaf", "issuer")}
    call = call_of({"headers": [], "client": ("::1", 1), "extensions": {"tls": tls}}, "id")
    assert call.certificates == ("leaf", "issuer")


def test_call_repr_hides_token() -> None:
    assert "hvs" not in repr(parsed(("x-holdfast-token", "hvs.abc")))
