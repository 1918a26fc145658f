"""The processes of a local cluster import nothing from the current directory."""

import subprocess
from pathlib import Path

import pytest

from holdfast.client.local.node import _run_daemon, daemon_command


@pytest.fixture(autouse=True)
def directory_with_a_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "click.py").write_text("raise SystemExit('imported from the current directory')")
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("PYTHONSAFEPATH", raising=False)


def test_node_command_ignores_the_current_directory() -> None:
    result = subprocess.run([*daemon_command(), "--help"], capture_output=True, text=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")


def test_certificate_commands_ignore_the_current_directory(tmp_path: Path) -> None:
    _run_daemon(["certs", "create-ca", str(tmp_path / "certs")])
    assert (tmp_path / "certs" / "ca.crt").exists()
