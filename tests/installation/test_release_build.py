"""`make dist` rejects an unsuitable checkout or machine before it builds anything, and the wheels are reproducible."""

import hashlib
import os
import shutil
import subprocess
import sys
import time
import zipfile
from pathlib import Path

import pytest
from support.inputs.git_repository import commit_all
from support.pytest_plugins.prerequisites import ROOT, require

BASIC_PROGRAMS = ("bash", "dirname", "git", "ls", "realpath", "sed")
PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """A repository with version 1.2.3 and the release's first scripts."""
    root = tmp_path / "checkout"
    for name in ("packaging/release/build", "packaging/require-tools", ".gitignore", ".python-version"):
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, root / name)
    (root / "src/holdfast").mkdir(parents=True)
    (root / "src/holdfast/__init__.py").write_text('__version__ = "1.2.3"\n')
    commit_all(root)
    return root


def read_rejection(checkout: Path, **variables: str) -> str:
    """Start a release on a machine without micromamba or Python, and return its error."""
    programs = checkout.with_name("programs")
    programs.mkdir()
    for name in BASIC_PROGRAMS:
        (programs / name).symlink_to(require(name))
    environment = {"PATH": str(programs), **variables}
    command = ["packaging/release/build", "dist"]
    done = subprocess.run(command, cwd=checkout, env=environment, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stdout) == (1, ""), done.stderr
    return done.stderr


@pytest.mark.parametrize("name", ["src/holdfast/__init__.py", "src/holdfast/untracked.py"])
def test_uncommitted_file_is_rejected(checkout: Path, name: str) -> None:
    (checkout / name).write_text("# not committed\n")
    error = read_rejection(checkout)
    assert "Commit or stash" in error
    assert name in error


def test_copy_inside_another_repository_is_rejected(checkout: Path) -> None:
    shutil.rmtree(checkout / ".git")
    commit_all(checkout.parent)
    assert "Run this in a Git clone" in read_rejection(checkout)


@pytest.mark.parametrize("name", ["holdfast_secrets-1.2.2-py3-none-any.whl", ".hidden"])
def test_stale_output_is_rejected_and_kept(checkout: Path, name: str) -> None:
    stale = checkout / "dist" / name
    stale.parent.mkdir()
    stale.touch()
    assert "dist is not an empty directory" in read_rejection(checkout)
    assert stale.exists()


@pytest.mark.parametrize("tag", ["v1.2.4", "v1.2.3-rc1", "v1.2", "1.2.3"])
def test_tag_of_another_version_is_rejected(checkout: Path, tag: str) -> None:
    assert "Its tag must be v1.2.3" in read_rejection(checkout, TAG=tag)


def test_all_missing_tools_are_named_with_their_packages(checkout: Path) -> None:
    error = read_rejection(checkout, TAG="v1.2.3")
    assert "micromamba is not in PATH" in error
    assert "Go is not in PATH" in error
    assert f"python{PYTHON_VERSION} is missing" in error
    assert {"buildah", "make"} <= set(error.partition("apt-get install")[2].split())
    assert not (checkout / "dist").exists()


@pytest.mark.parametrize(("version", "rejected"), [(PYTHON_VERSION, False), ("3.99", True)])
def test_python_must_have_the_checkouts_version(checkout: Path, version: str, rejected: bool) -> None:
    (checkout / ".python-version").write_text(f"{version}\n")
    commit_all(checkout)
    error = read_rejection(checkout, PYTHON=sys.executable)
    assert "micromamba is not in PATH" in error
    assert (f"is not Python {version}" in error) == rejected


def build_wheels(clone: Path, umask: int, timezone: str) -> dict[str, str]:
    """Build with this checkout's script, and return the digest of each wheel."""
    scratch = clone.with_suffix(".tmp")
    scratch.mkdir()
    environment = {"PATH": os.environ["PATH"], "TZ": timezone, "TMPDIR": str(scratch)}
    command = [ROOT / "packaging/build-wheels", sys.prefix, clone, clone / "dist"]
    subprocess.run(command, env=environment, umask=umask, check=True)
    return {wheel.name: hashlib.sha256(wheel.read_bytes()).hexdigest() for wheel in clone.glob("dist/*.whl")}


@pytest.mark.exhaustive
@pytest.mark.requires("git")
def test_two_builds_of_one_commit_give_identical_wheels(tmp_path: Path) -> None:
    first = tmp_path / "first"
    second = tmp_path / "another place" / "second"
    subprocess.run(["git", "clone", "-q", "--shared", ROOT, first], umask=0o002, check=True)
    subprocess.run(["git", "clone", "-q", "--shared", first, second], umask=0o077, check=True)
    for stale in ("build/lib/holdfast/stale.py", "packaging/client/build/lib/holdfast/stale.py"):
        (second / stale).parent.mkdir(parents=True)
        (second / stale).touch()
    for file in second.rglob("*.py"):
        os.utime(file, (1e9, 1e9))

    expected = build_wheels(first, 0o002, "UTC0")
    assert len(expected) == 2
    assert build_wheels(second, 0o077, "JST-9") == expected

    # The builds are seconds apart, but a wheel has no time other than the commit's. ZIP stores even seconds.
    committed = int(subprocess.check_output(["git", "log", "-1", "--format=%ct"], cwd=first))
    for wheel in second.glob("dist/*.whl"):
        with zipfile.ZipFile(wheel) as archive:
            assert {entry.date_time for entry in archive.infolist()} == {time.gmtime(committed // 2 * 2)[:6]}
