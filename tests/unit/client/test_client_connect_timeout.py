"""A client waits longer for a busy node's handshake if it has no other node to try."""

from typing import Any

import pytest

from holdfast.client.config import ClientConfig
from holdfast.client.transport import channels
from holdfast.client.transport.channels import CONNECT_TIMEOUT_MS


@pytest.mark.parametrize(
    ("settings", "expected_ms"),
    [
        ({"addresses": ["a:1"]}, 10_000),
        ({"addresses": "a:1", "timeout_s": 600}, 10_000),
        ({"addresses": ["a:1"], "timeout_s": 3}, 2_000),
        ({"addresses": ["a:1", "b:1"]}, 2_000),
        ({"addresses": ["a:1", "b:1"], "attempt_timeout_s": 5}, 5_000),
    ],
)
def test_connect_timeout(monkeypatch: pytest.MonkeyPatch, settings: dict[str, Any], expected_ms: int) -> None:
    monkeypatch.setattr(channels, "CONNECT_TIMEOUT_MS", CONNECT_TIMEOUT_MS)  # conftest.py has raised it
    assert dict(channels.options(ClientConfig(**settings)))["grpc.min_reconnect_backoff_ms"] == expected_ms
