"""In a checkout, `holdfast` consists of symlinks: breakpoints still work, and missing symlinks are reported."""

import shutil
import subprocess
import sys
import tomllib
import zipfile
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]


def test_a_breakpoint_that_an_editor_sets_is_hit(tmp_path: Path) -> None:
    file = ROOT / "proto" / "errors.py"
    line = 1 + file.read_text().splitlines().index("        self.message = message")
    program = tmp_path / "program.py"
    program.write_text("from holdfast.proto.errors import NotFound\n\nNotFound('nothing there')\n")
    typed = ["-c", f"break {file}:{line}", "-c", "continue", "-c", "p 'message is ' + message"]
    ran = subprocess.run(
        [sys.executable, "-m", "pdb", *typed, program],
        input="quit\n",
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert f"> {file}(" in ran.stdout, ran.stdout + ran.stderr
    assert "message is nothing there" in ran.stdout


@pytest.fixture
def without_links(tmp_path: Path) -> Path:
    """Simulate `git -c core.symlinks=false clone`, which creates files instead of symlinks."""
    folder = tmp_path / "src" / "holdfast"
    folder.mkdir(parents=True)
    for entry in (ROOT / "src" / "holdfast").iterdir():
        if entry.is_symlink():
            (folder / entry.name).write_text(str(entry.readlink()))
        elif entry.is_file():
            (folder / entry.name).write_bytes(entry.read_bytes())
    (tmp_path / "setup.py").write_bytes((ROOT / "setup.py").read_bytes())
    return tmp_path


def test_checkout_without_symlinks_is_reported(without_links: Path) -> None:
    program = "import sys; sys.path.insert(0, 'src'); import holdfast.cluster"
    ran = subprocess.run(
        [sys.executable, "-c", program], cwd=without_links, capture_output=True, text=True, timeout=60, check=False
    )
    last = ran.stderr.splitlines()[-1]
    assert last.startswith("ImportError: ")
    assert "this checkout lacks its symbolic links" in last
    assert "git config core.symlinks true && git checkout -- src" in last


def test_no_package_is_built_from_a_checkout_without_links(without_links: Path) -> None:
    ran = subprocess.run(
        [sys.executable, "setup.py", "--version"],
        cwd=without_links,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert ran.returncode == 1
    assert ran.stderr.count("\n") == 1
    assert "lacks its symbolic links" in ran.stderr


def test_client_is_built_from_a_checkout_without_links(without_links: Path) -> None:
    parts = ("client", "common", "proto")
    ignored = shutil.ignore_patterns("__pycache__", "build", "*.egg-info")
    for part in (*parts, "packaging/client"):
        shutil.copytree(ROOT / part, without_links / part, symlinks=True, ignore=ignored)
    assert not any(path.is_symlink() for path in without_links.rglob("*"))
    build = "from setuptools.build_meta import build_wheel; build_wheel('../../dist')"
    subprocess.run([sys.executable, "-c", build], cwd=without_links / "packaging/client", check=True, timeout=120)
    files = [path.relative_to(without_links) for part in parts for path in (without_links / part).rglob("*")]
    expected = {str(file) for file in files if file.suffix in (".py", ".pyi", ".proto")}
    with zipfile.ZipFile(next(without_links.glob("dist/*.whl"))) as wheel:
        packaged = {name.removeprefix("holdfast/") for name in wheel.namelist() if name.startswith("holdfast/")}
        (license_name,) = (name for name in wheel.namelist() if name.endswith("/LICENSE"))
        assert wheel.read(license_name) == (ROOT / "LICENSE").read_bytes()
    assert packaged == expected | {"__init__.py", "installation.py", "py.typed"}


def test_both_distributions_have_same_client_dependencies() -> None:
    whole, client = (
        tomllib.loads((ROOT / folder / "pyproject.toml").read_text())["project"] for folder in ("", "packaging/client")
    )
    assert client["dependencies"] == whole["dependencies"]
    assert client["scripts"]["holdfast"] == whole["scripts"]["holdfast"]
    for extra, needed in client["optional-dependencies"].items():
        assert set(needed) <= set(whole["optional-dependencies"][extra])
