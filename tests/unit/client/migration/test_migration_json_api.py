"""Migration sources that are rate-limited, unavailable or return unexpected responses."""

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import ClassVar

import pytest

from holdfast.client.local_errors import LocalError
from holdfast.client.migration.json_api import PATIENCE_S, JsonApi
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unavailable


class Scripted(BaseHTTPRequestHandler):
    """Returns each (status, body, headers) of `answers` in order; the last one repeats."""

    protocol_version = "HTTP/1.1"
    answers: ClassVar[list[tuple[int, bytes, dict[str, str]]]] = []

    def do_GET(self) -> None:
        status, body, headers = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        self.send_response(status)
        for name, value in {"Content-Length": str(len(body)), **headers}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002  (the base's name)
        pass


class Waiting:
    """A clock that advances only during waits."""

    def __init__(self) -> None:
        self.now, self.waits = 0.0, list[float]()
        self.reasons: list[str] = []

    def sleep(self, seconds: float) -> None:
        self.waits.append(seconds)
        self.now += seconds


@pytest.fixture
def source() -> Iterator[tuple[JsonApi, Waiting]]:
    server = ThreadingHTTPServer(("127.0.0.1", 0), Scripted)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
    waiting = Waiting()
    address = f"http://127.0.0.1:{server.server_address[1]}"
    with JsonApi(
        address, {"X-Token": "t0p"}, sleep=waiting.sleep, clock=lambda: waiting.now, on_progress=waiting.reasons.append
    ) as api:
        yield api, waiting
    server.shutdown()
    server.server_close()


def test_source_retry_after_is_honored(source: tuple[JsonApi, Waiting]) -> None:
    api, waiting = source
    Scripted.answers = [(200, b"{}", {}), (429, b"", {"Retry-After": "17"}), (503, b"", {}), (200, b'{"a": 3.10}', {})]
    api.get("/")
    status, body = api.get("/")
    assert (status, str(body["a"])) == (200, "3.10")
    assert waiting.waits[0] == 17
    assert 0 < waiting.waits[1] < 17
    assert waiting.reasons == ["waiting for the source: HTTP status 429", "waiting for the source: HTTP status 503"]


def test_persistent_source_outage_stops_migration(source: tuple[JsonApi, Waiting]) -> None:
    api, waiting = source
    Scripted.answers = [(503, b"", {})]
    with pytest.raises(Unavailable, match="503"):
        api.get("/")
    assert waiting.now < 20, "an address that never answered may be wrong"
    Scripted.answers = [(200, b"{}", {}), (503, b"", {})]
    api.get("/")
    with pytest.raises(Unavailable, match="503"):
        api.get("/")
    assert waiting.now > PATIENCE_S


@pytest.mark.parametrize(
    ("answer", "error", "told"),
    [
        ((403, b"{}", {}), PermissionDenied, "403"),
        ((307, b"", {"Location": "http://127.0.0.1:1/"}), Unavailable, "redirects"),
        ((400, b'{"errors": ["hunter2"]}', {}), HoldfastError, "400"),
        ((200, b"<html>hunter2", {}), HoldfastError, "JSON"),
    ],
)
def test_unexpected_responses_are_errors_without_body(
    source: tuple[JsonApi, Waiting],
    answer: tuple[int, bytes, dict[str, str]],
    error: type[HoldfastError],
    told: str,
) -> None:
    api, waiting = source
    Scripted.answers = [answer]
    with pytest.raises(error, match=told) as refusal:
        api.get("/secret/path")
    assert not waiting.waits
    assert "hunter2" not in str(refusal.value)
    assert "secret/path" not in str(refusal.value)
    assert "t0p" not in repr(api)


@pytest.mark.parametrize("address", ["", "https://", "ftp://a", "https://a:port", "https://user:pass@a", "http://a:0"])
def test_invalid_address_is_rejected(address: str) -> None:
    with pytest.raises(LocalError):
        JsonApi(address, {})
