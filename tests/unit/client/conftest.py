"""Fixtures for client tests: fake nodes and an offline CLI."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.fakes.fake_server import FakeNode, three_nodes

from holdfast.client.cli.app import App
from holdfast.client.transport import channels


@pytest.fixture(autouse=True)
def _patient_connections(monkeypatch: pytest.MonkeyPatch) -> None:
    """A stall during a handshake must neither fail a call nor move it to another node."""
    monkeypatch.setattr(channels, "CONNECT_TIMEOUT_MS", 60_000)


@pytest.fixture
def node(tmp_path: Path) -> Iterator[FakeNode]:
    with FakeNode(tmp_path / "ca") as node:
        yield node


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[list[FakeNode]]:
    with three_nodes(tmp_path / "ca") as nodes:
        yield nodes


@pytest.fixture
def app(tmp_path: Path) -> App:
    return App(environment={"HOLDFAST_ADDR": "127.0.0.1:1", "HOLDFAST_MAX_RETRIES": "0"}, home=tmp_path)
