"""Builds the directories in /opt on the host, because a contained machine reaches no package index."""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from support.pytest_plugins.prerequisites import ROOT, require
from support.released import LAST_RELEASE, source_path

from holdfast import __version__

OLD = f"/opt/holdfast-{LAST_RELEASE}"
NEW = f"/opt/holdfast-{__version__}"

_OPT = Path(sys.prefix) / "systemd-opt"
"""Kept between runs, so that the dependencies are installed once."""


def build_current(command: str) -> Path:
    """Run the manual's command in a copy of the checkout, with a private /opt. Return the installation."""
    _OPT.mkdir(exist_ok=True)
    script = f'mount --bind "$0" /opt; umask 022; export NEW={NEW} PYTHON=/usr/bin/python3; {command}'
    ignored = shutil.ignore_patterns(".*", "__pycache__", "*-reports", "*.egg-info", "build", "node_modules", "tests")
    with tempfile.TemporaryDirectory() as checkout:
        shutil.copytree(ROOT, checkout, symlinks=True, ignore=ignored, dirs_exist_ok=True)
        unshare = [require("unshare"), "--mount", "--propagation=private"]
        subprocess.run([*unshare, "sh", "-ec", script, _OPT], cwd=checkout, check=True)
    return _OPT / Path(NEW).name


def build_last_release(current: Path, directory: Path) -> Path:
    """Return the last release as if it were installed directly in /opt/holdfast, with the current dependencies."""
    copy_tree(current, directory)
    (package,) = directory.glob("lib/*/site-packages/holdfast")
    shutil.rmtree(package)
    shutil.copytree(
        source_path(LAST_RELEASE) / "holdfast", package, ignore=shutil.ignore_patterns("chaos", "__pycache__")
    )
    subprocess.run([directory / "bin/python", "-m", "compileall", "-q", package], check=True)
    subprocess.run(["sed", "-i", f"1s|{NEW}|/opt/holdfast|", *directory.glob("bin/holdfast*")], check=True)
    return directory


def copy_tree(source: Path, target: Path) -> None:
    """Copy a directory, with hard links if possible."""
    link = ["--link"] if source.stat().st_dev == target.parent.stat().st_dev else []
    subprocess.run(["cp", "--archive", *link, source, target], check=True)
