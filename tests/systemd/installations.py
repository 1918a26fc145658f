"""Builds the directories in /opt on the host, because a contained machine reaches no package index."""

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from support.pytest_plugins.prerequisites import ROOT, require
from support.released import LAST_RELEASE, RELEASES

from holdfast import __version__

_PYTHON_VERSION = (ROOT / ".python-version").read_text().strip()
PYTHON_PREFIX = f"/opt/python{_PYTHON_VERSION}"
OLD = f"/opt/holdfast-{LAST_RELEASE}"
NEW = f"/opt/holdfast-{__version__}"

_OPT = Path(sys.prefix) / "systemd-opt"
"""Kept between runs, so that the dependencies are installed once."""


def read_commands(page: str, heading: str) -> str:
    """Return the first shell block below a heading of the manual."""
    text = (ROOT / "docs" / page).read_text()
    return re.search(rf"# {re.escape(heading)}\n.*?```sh\n(.*?)```", text, re.DOTALL)[1]


def _run_with_private_opt(script: str, directory: str | Path) -> None:
    _OPT.mkdir(exist_ok=True)
    unshare = [require("unshare"), "--mount", "--propagation=private"]
    command = [*unshare, "sh", "-ec", f'mount --bind "$0" /opt; umask 022\n{script}', _OPT]
    subprocess.run(command, cwd=directory, check=True)


def build_python() -> Path:
    """Install Python as the manual does on Debian. Return what belongs in PYTHON_PREFIX."""
    require("micromamba")
    directory = _OPT / Path(PYTHON_PREFIX).name
    if not (directory / "bin/python").exists():
        _run_with_private_opt(read_commands("getting-started/install.md", f"Python {_PYTHON_VERSION}"), ROOT)
    return directory


def build_current(command: str) -> Path:
    """Run the manual's command in a copy of the checkout. Return what belongs in NEW."""
    build_python()
    ignored = shutil.ignore_patterns(".*", "__pycache__", "*-reports", "*.egg-info", "build", "node_modules", "tests")
    with tempfile.TemporaryDirectory() as checkout:
        shutil.copytree(ROOT, checkout, symlinks=True, ignore=ignored, dirs_exist_ok=True)
        shutil.copy(ROOT / ".python-version", checkout)
        _run_with_private_opt(f"export NEW={NEW} PYTHON={PYTHON_PREFIX}/bin/python; {command}", checkout)
    return _OPT / Path(NEW).name


def build_last_release() -> Path:
    """Install the last release with its own script and lock, for the path /opt/holdfast."""
    build_python()
    installation = _OPT / Path(OLD).name
    if not installation.exists():
        with tempfile.TemporaryDirectory() as checkout:
            subprocess.run(
                ["sh", "-ec", 'git -C "$0" archive "$1" | tar -x', ROOT, RELEASES[LAST_RELEASE]],
                cwd=checkout,
                check=True,
            )
            install = f"PYTHON={PYTHON_PREFIX}/bin/python packaging/install-locked /opt/holdfast full . server"
            _run_with_private_opt(f"{install}; mv -T /opt/holdfast {OLD}", checkout)
    return installation


def copy_tree(source: Path, target: Path) -> None:
    """Copy a directory, with hard links if possible."""
    link = ["--link"] if source.stat().st_dev == target.parent.stat().st_dev else []
    subprocess.run(["cp", "--archive", *link, source, target], check=True)
