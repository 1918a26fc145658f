"""The client's decisions that depend on the operating system."""

import os
import runpy
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from holdfast.client import system
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.config import write_token_file
from holdfast.client.local_errors import LocalError
from holdfast.client.system.sddl import other_trustees
from holdfast.common import clock

USER = "S-1-5-21-1-2-3-1001"
OTHER = "S-1-5-21-1-2-3-1002"


@pytest.mark.parametrize(
    ("descriptor", "others"),
    [
        (f"O:{USER}D:P(A;;FA;;;{USER})", []),
        (f"O:BAD:AI(A;ID;FA;;;SY)(A;ID;FA;;;BA)(A;ID;FA;;;{USER})", []),
        (f"O:{USER}D:(D;;FA;;;{OTHER})(A;;FA;;;OW)", []),
        (f"O:{USER}D:PAI(A;;FA;;;{USER})(A;;0x1200a9;;;BU)", ["Users"]),
        (f"O:{OTHER}D:(A;;FA;;;{USER})", [OTHER]),
        (f"O:{USER}D:NO_ACCESS_CONTROL", ["Everyone"]),
        (f"O:{USER}", ["Everyone"]),
        (f"O:{USER}D:(XA;;FR;;;WD;(Member_of {{SID(BU)}}))", ["Everyone"]),
    ],
)
def test_access_list_reveals_other_users(descriptor: str, others: list[str]) -> None:
    assert other_trustees(descriptor, USER) == others


def test_token_is_not_written_where_modes_are_ignored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    real_open = os.open

    def open_like_fat(path: Path, flags: int, mode: int) -> int:
        descriptor = real_open(path, flags, mode)
        os.fchmod(descriptor, 0o755)
        return descriptor

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", open_like_fat)
        with pytest.raises(LocalError, match="cannot keep it private"):
            write_token_file(tmp_path / "token", "hf.token")
    assert not list(tmp_path.iterdir())


@pytest.mark.parametrize(
    "line",
    [
        "agent",
        "proxy",
        "server -config=missing.yaml",
        "operator diagnose -config=missing.yaml",
        "operator drill -hint",
        "run -on-change=SIGHUP -- program",
        "run -notify -- program",
        "-autocomplete-install",
    ],
)
def test_command_says_that_it_needs_unix(
    line: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(system, "sys", SimpleNamespace(platform="win32"))
    monkeypatch.setattr("holdfast.installation.has_node", lambda: False)  # a failure must not exec a node
    assert run(line.split(), App(environment={}, home=tmp_path)) == 1
    assert "needs Unix" in capsys.readouterr().err


def test_macos_uses_the_clock_that_counts_during_sleep(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(sys, "platform", "darwin")
        assert runpy.run_path(clock.__file__)["_BOOTTIME"] == time.CLOCK_MONOTONIC
