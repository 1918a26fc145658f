"""Every error class maps to a gRPC status code and details."""

import base64
from urllib.parse import unquote

import grpc
import pytest
from google.rpc import error_details_pb2, status_pb2

from holdfast.gateways.common.interceptor import unexpected
from holdfast.gateways.grpc.gateway import MESSAGE_CHARS_MAX, status_headers
from holdfast.proto.errors import BY_REASON, DOMAIN, HoldfastError, InvalidArgument, Overloaded


def rich(error: HoldfastError) -> tuple[int, str, status_pb2.Status]:
    """The status, its message and its details, as a client reads them off the headers."""
    headers = dict(status_headers(error))
    raw = headers[b"grpc-status-details-bin"]
    details = status_pb2.Status.FromString(base64.b64decode(raw + b"=" * (-len(raw) % 4), validate=True))
    return int(headers[b"grpc-status"]), unquote(headers[b"grpc-message"].decode("ascii")), details


def unpack(status: status_pb2.Status, kind: type) -> object | None:
    for packed in status.details:
        if packed.Is(kind.DESCRIPTOR):  # type: ignore[attr-defined]
            message = kind()
            packed.Unpack(message)
            return message  # type: ignore[no-any-return]
    return None


@pytest.mark.parametrize("cls", BY_REASON.values(), ids=BY_REASON.keys())
def test_every_error_class_has_wire_code_and_reason(cls: type[HoldfastError]) -> None:
    error = cls("what happened; what to do", details={"a": "b"})
    code, message, rich_status = rich(error)
    assert code == rich_status.code == grpc.StatusCode[cls.grpc_code].value[0]
    assert message == rich_status.message == "what happened; what to do"
    info = unpack(rich_status, error_details_pb2.ErrorInfo)
    assert info == error_details_pb2.ErrorInfo(reason=cls.reason, domain=DOMAIN, metadata={"a": "b"})
    retry = unpack(rich_status, error_details_pb2.RetryInfo)
    assert (retry is not None) == (cls.default_retry_after_ms is not None)
    assert unpack(rich_status, error_details_pb2.BadRequest) is None


def test_a_retry_hint_is_a_duration() -> None:
    _, _, rich_status = rich(Overloaded("full", retry_after_ms=1250))
    retry = unpack(rich_status, error_details_pb2.RetryInfo)
    assert isinstance(retry, error_details_pb2.RetryInfo)
    assert retry.retry_delay.ToMilliseconds() == 1250


def test_error_names_invalid_field() -> None:
    _, _, rich_status = rich(InvalidArgument("too long", field="path"))
    bad = unpack(rich_status, error_details_pb2.BadRequest)
    assert isinstance(bad, error_details_pb2.BadRequest)
    assert [(v.field, v.description) for v in bad.field_violations] == [("path", "too long")]


def test_long_error_message_is_truncated_to_fit_header() -> None:
    _, message, _ = rich(InvalidArgument("x" * 100_000, field="path"))
    assert len(message) == MESSAGE_CHARS_MAX


@pytest.mark.parametrize("text", ["100 % of 'a/b' in 5\u202fs", "two\r\nlines", "\x00\x7f\u2603"])
def test_error_message_with_any_characters_is_valid_in_header(text: str) -> None:
    (raw,) = [value for name, value in status_headers(InvalidArgument(text)) if name == b"grpc-message"]
    assert raw.isascii()
    assert raw.decode().isprintable()
    assert rich(InvalidArgument(text))[1] == text


def test_an_unexpected_exception_reveals_nothing_but_the_request_id() -> None:
    code, _, rich_status = rich(unexpected("abc123"))
    assert code == grpc.StatusCode.INTERNAL.value[0]
    assert "abc123" in rich_status.message
