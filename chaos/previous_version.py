"""Locates the older Holdfast installation on which nodes start in an upgrade scenario."""

import subprocess
import sys
from pathlib import Path

_PROBE_SCRIPT = """
import importlib.util, holdfast
print(holdfast.__version__)
print(importlib.util.find_spec("holdfast.server.main").origin)
"""


class NoInstallation(Exception):
    """The path does not lead to another Holdfast installation."""


def python_of(path: Path) -> Path:
    """Return the interpreter of an installation, given the interpreter or its virtual environment.

    Raises NoInstallation, also for the current installation, because nothing would be upgraded.
    """
    python = (
        path / "bin" / "python" if path.is_dir() else path
    ).absolute()  # resolving the symlink would leave the venv
    installation = describe_installation(python)
    if installation == describe_installation(Path(sys.executable)):
        raise NoInstallation(f"{path} is the installation that runs now; name an older one")
    return python


def describe_installation(python: Path) -> str:
    """Return the version and location of the Holdfast package that this interpreter imports."""
    try:
        process = subprocess.run([python, "-c", _PROBE_SCRIPT], capture_output=True, text=True, check=False, timeout=60)
    except OSError as problem:
        raise NoInstallation(f"{python} cannot be run: {problem.strerror}") from problem
    if process.returncode != 0:
        raise NoInstallation(f"{python} has no Holdfast with its server parts installed")
    version, main = process.stdout.splitlines()
    return f"{version} in {Path(main).resolve().parent.parent}"
