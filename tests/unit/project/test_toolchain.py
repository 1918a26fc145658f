"""`packaging/toolchain.py` installs only the locked uv, and finds or downloads Python."""

import hashlib
import os
import platform
import shutil
import subprocess
import sys
import zipfile
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT, require

PROGRAM = "#!/bin/sh\necho uv 1.2.3\n"
UV_WITHOUT_PYTHON = """#!/bin/sh
case "$1 $2" in
  "python find") [ -n "$UV_PYTHON_INSTALL_DIR" ] && echo "$UV_PYTHON_INSTALL_DIR/python3" ;;
  "python install") exit $UV_STATUS ;;
  *) echo "$@" ;;
esac
"""
"""Finds only the Python that it has downloaded, and prints any other command."""


def run_toolchain(root: Path, *words: str | Path, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run the script with a Python that has no pip."""
    command = [sys.executable, "-S", root / "packaging/toolchain.py", *words]
    return subprocess.run(command, env=variables, capture_output=True, text=True, check=False)


def write_program(path: Path, text: str) -> Path:
    path.write_text(text)
    path.chmod(0o755)
    return path


@pytest.fixture
def wheel(tmp_path: Path) -> Path:
    """The only wheel in the lock of a checkout in `tmp_path`."""
    (tmp_path / "packaging").mkdir()
    shutil.copy(ROOT / "packaging/toolchain.py", tmp_path / "packaging")
    file = tmp_path / f"uv-1.2.3-py3-none-musllinux_1_1_{platform.machine()}.whl"
    with zipfile.ZipFile(file, "w") as archive:
        archive.writestr("uv-1.2.3.data/scripts/uv", PROGRAM)
    entry = f'url = "{file.as_uri()}", hash = "sha256:{hashlib.sha256(file.read_bytes()).hexdigest()}"'
    (tmp_path / "uv.lock").write_text(f'[[package]]\nname = "uv"\nversion = "1.2.3"\nwheels = [{{ {entry} }}]\n')
    return file


def test_locked_uv_replaces_another_version_and_is_downloaded_once(wheel: Path, tmp_path: Path) -> None:
    uv = write_program(tmp_path / "uv", "#!/bin/sh\necho uv 1.2.2\n")
    assert run_toolchain(tmp_path, "uv", uv).returncode == 0
    assert uv.read_text() == PROGRAM
    wheel.unlink()
    assert run_toolchain(tmp_path, "uv", uv).returncode == 0


def test_uv_with_another_hash_is_not_installed(wheel: Path, tmp_path: Path) -> None:
    wheel.write_bytes(wheel.read_bytes() + b"\0")
    done = run_toolchain(tmp_path, "uv", tmp_path / "tools/uv")
    assert done.returncode == 1
    assert "does not have the hash in uv.lock" in done.stderr
    assert list((tmp_path / "tools").iterdir()) == []


def test_installed_python_is_used_and_the_directory_keeps_its_files(tmp_path: Path) -> None:
    (tmp_path / "vault").mkdir()
    path = os.path.dirname(os.path.realpath(sys.executable))
    done = run_toolchain(ROOT, "venv", tmp_path, require("uv"), PATH=path, UV_OFFLINE="1", UV_NO_CACHE="1")
    assert (done.returncode, done.stderr) == (0, "")
    assert (tmp_path / "bin/python").resolve() == Path(sys.executable).resolve()
    assert (tmp_path / "vault").is_dir()


@pytest.mark.parametrize(
    ("micromamba_status", "directory"),
    [(0, "conda"), (1, "python"), (None, "python")],
    ids=["micromamba", "micromamba fails", "no micromamba"],
)
def test_missing_python_is_downloaded(micromamba_status: int | None, directory: str, tmp_path: Path) -> None:
    uv = write_program(tmp_path / "uv", UV_WITHOUT_PYTHON)
    if micromamba_status is not None:
        write_program(tmp_path / "micromamba", f"#!/bin/sh\nexit {micromamba_status}\n")
        (tmp_path / "conda/ssl").mkdir(parents=True)
    done = run_toolchain(ROOT, "venv", tmp_path / "venv", uv, PATH=str(tmp_path), UV_STATUS="0")
    assert done.returncode == 0, done.stderr
    assert f"--python {tmp_path / directory}/" in done.stdout


def test_failed_download_of_python_names_the_remedy(tmp_path: Path) -> None:
    uv = write_program(tmp_path / "uv", UV_WITHOUT_PYTHON)
    done = run_toolchain(ROOT, "venv", tmp_path / "venv", uv, PATH=str(tmp_path), UV_STATUS="1")
    assert (done.returncode, done.stdout) == (1, "")
    assert "PYTHON=PATH" in done.stderr
