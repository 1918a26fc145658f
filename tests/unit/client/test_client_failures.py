"""Error mapping: every error class round-trips, and gRPC's own errors are translated."""

from collections.abc import Iterable

import grpc
import pytest
from support.fakes.fake_server import rich_status

from holdfast.client.retry import Effect, RetryPolicy, RetrySession, Verdict, verdict
from holdfast.client.transport.grpc_errors import TlsFailed, translate
from holdfast.proto import errors
from holdfast.proto.errors import BY_REASON, HoldfastError


class Rpc:
    """A gRPC error as sync and asyncio calls raise it."""

    def __init__(self, code: grpc.StatusCode, text: str, trailing: Iterable[tuple[str, str | bytes]] = ()) -> None:
        self._parts = (code, text, tuple(trailing))

    def code(self) -> grpc.StatusCode:
        return self._parts[0]

    def details(self) -> str:
        return self._parts[1]

    def trailing_metadata(self) -> Iterable[tuple[str, str | bytes]]:
        return self._parts[2]


def told(error: HoldfastError) -> Rpc:
    trailing = [("grpc-status-details-bin", rich_status(error).SerializeToString())]
    return Rpc(getattr(grpc.StatusCode, error.grpc_code), error.message, trailing)


@pytest.mark.parametrize("cls", BY_REASON.values(), ids=lambda cls: cls.reason)
def test_every_error_class_round_trips(cls: type[HoldfastError]) -> None:
    sent = cls("what happened", field="path", retry_after_ms=1234, details={"leader_id": "node-2"})
    got = translate(told(sent), "a:1").error
    assert type(got) is cls
    assert (got.message, got.field, got.retry_after_ms, got.details) == (
        "what happened",
        "path",
        1234,
        {"leader_id": "node-2"},
    )


def test_rejection_means_not_applied_unless_outcome_is_unknown() -> None:
    for cls in BY_REASON.values():
        failure = translate(told(cls("x")), "a:1")
        unsure = issubclass(cls, errors.OutcomeUnknown | errors.Fatal) or cls is HoldfastError
        assert failure.may_have_applied == unsure


def test_unknown_error_reason_keeps_its_message() -> None:
    class Newer(HoldfastError):
        reason = "NEWER"

    assert translate(told(Newer("a new thing went wrong")), "a:1").error.message == "a new thing went wrong"


@pytest.mark.parametrize("garbage", [b"\xff\xff\xff", b"", rich_status(errors.Sealed("x")).SerializeToString()[:9]])
def test_malformed_error_details_are_ignored(garbage: bytes) -> None:
    failure = translate(Rpc(grpc.StatusCode.NOT_FOUND, "x", [("grpc-status-details-bin", garbage)]), "a:1")
    assert type(failure.error) is errors.NotFound


NEVER_CONNECTED = [
    ("last error: UNKNOWN: Failed to connect to remote host: Connection refused", "nothing listens at a:1"),
    (
        "errors resolving a:1: [field:hostname lookup error:address lookup failed for a:1]",
        "name a could not be resolved",
    ),
    ("last error: UNAVAILABLE: ipv4:1.2.3.4:1: Handshake read failed (Endpoint closing)", "could not be reached"),
    ("failed to connect to all addresses; connect: No route to host (113)", "could not be reached"),
]
TLS = [
    ("Tls handshake failed: SSL_ERROR_SSL: CERTIFICATE_VERIFY_FAILED: certificate has expired: OK", "certs renew"),
    ("Tls handshake failed: SSL_ERROR_SSL: CERTIFICATE_VERIFY_FAILED: certificate is not yet valid: OK", "clock"),
    ("Ssl handshake failed (TSI_PROTOCOL_FAILURE): SSL_ERROR_SSL: CERTIFICATE_VERIFY_FAILED: self signed", "-ca-cert"),
    ("Custom verification check failed: UNAUTHENTICATED: Hostname Verification Check failed.", "-tls-server-name"),
    ("Ssl handshake failed: SSL_ERROR_SSL: WRONG_VERSION_NUMBER: Invalid certificate verification context", "TLS"),
    ("Ssl handshake failed: SSL_ERROR_SSL: TLSV1_ALERT_UNKNOWN_CA", "-client-cert"),
]


@pytest.mark.parametrize(("text", "words"), NEVER_CONNECTED)
def test_unsent_call_names_address_and_is_retryable(text: str, words: str) -> None:
    failure = translate(Rpc(grpc.StatusCode.UNAVAILABLE, text), "a:1")
    assert type(failure.error) is errors.Unavailable
    assert words in failure.error.message
    assert not failure.may_have_applied
    assert failure.error.details["address"] == "a:1"
    assert verdict(failure, Effect.ONCE) is Verdict.NEXT


@pytest.mark.parametrize(("text", "words"), TLS)
def test_tls_failure_is_reported_with_hint(text: str, words: str) -> None:
    failure = translate(Rpc(grpc.StatusCode.UNAVAILABLE, text), "a:1")
    assert type(failure.error) is TlsFailed
    assert words in failure.error.message
    assert "a:1" in failure.error.message
    assert verdict(failure, Effect.ONCE) is Verdict.OTHER_NODE


@pytest.mark.parametrize("code", [grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.INTERNAL, grpc.StatusCode.CANCELLED])
def test_interrupted_call_has_unknown_outcome(code: grpc.StatusCode) -> None:
    failure = translate(Rpc(code, "Socket closed"), "a:1")
    assert type(failure.error) is errors.Unavailable
    assert failure.may_have_applied
    assert verdict(failure, Effect.ONCE) is Verdict.FINAL
    assert verdict(failure, Effect.WRITE) is Verdict.NEXT


def test_timeout_is_unavailable_with_unknown_outcome() -> None:
    failure = translate(Rpc(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"), "a:1")
    assert type(failure.error) is errors.Unavailable
    assert failure.may_have_applied
    assert failure.timed_out


def test_final_timeout_does_not_hide_earlier_error() -> None:
    call = RetrySession(
        RetryPolicy(), ["a:1", "b:1"], Effect.GIVING, now=0, timeout_s=30, uniform=lambda least, _most: least
    )
    call.failed(1, translate(told(errors.Unavailable("the database does not answer")), "a:1"))
    with pytest.raises(errors.Unavailable) as raised:
        call.failed(30, translate(Rpc(grpc.StatusCode.DEADLINE_EXCEEDED, "Deadline Exceeded"), "b:1"))
    assert raised.value.message.startswith("b:1 did not respond in time")
    assert raised.value.message.endswith("Previous error: the database does not answer")


def test_oversized_message_is_not_retried() -> None:
    failure = translate(Rpc(grpc.StatusCode.RESOURCE_EXHAUSTED, "Received message larger than max (9 vs. 4)"), "a:1")
    assert type(failure.error) is errors.InvalidArgument


@pytest.mark.parametrize(
    ("code", "text"),
    [
        (grpc.StatusCode.UNKNOWN, "Received http2 header with status: 500"),
        (grpc.StatusCode.UNAVAILABLE, "Received http2 header with status: 502"),
        (grpc.StatusCode.UNAVAILABLE, "failed to connect; Cannot check peer: missing selected ALPN property."),
        (grpc.StatusCode.UNAVAILABLE, "failed to connect; Trying to connect an http1.x server (HTTP status 400)"),
        (grpc.StatusCode.UNAVAILABLE, "failed to connect; TLSV1_ALERT_NO_APPLICATION_PROTOCOL: Invalid certificate"),
    ],
)
def test_a_load_balancer_without_http2_is_named_as_the_cause(code: grpc.StatusCode, text: str) -> None:
    failure = translate(Rpc(code, text), "a:1")
    assert "must use HTTP/2" in failure.error.message
    assert failure.may_have_applied is ("failed to connect" not in text)
