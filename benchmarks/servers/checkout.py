"""Extracts an older commit of this project and runs it with the packages of the current virtual environment."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from holdfast.benchmarks.servers.contract import ServerError

_ROOT = Path(__file__).resolve().parents[2]

_CREATE = """
import sys
from pathlib import Path
from holdfast.client.local import LocalCluster
LocalCluster.create(Path(sys.argv[1]), int(sys.argv[2]))
"""


def check_out(ref: str, folder: Path) -> Path:
    """Extract a commit into `folder`, and return the directory to prepend to PYTHONPATH."""
    done = subprocess.run(
        ["git", "-C", str(_ROOT), "archive", "--format=tar", f"{ref}^{{commit}}"],  # noqa: S607
        capture_output=True,
        check=False,
    )
    if done.returncode != 0:
        raise ServerError(f"cannot check out commit {ref} from {_ROOT}: {done.stderr.decode().strip()}")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", str(folder)], input=done.stdout, check=True)  # noqa: S607
    return folder / "src"


def create_cluster(source: Path, folder: Path, nodes: int) -> None:
    """Create a local cluster's files with the older commit's code, so that the configuration matches that commit."""
    done = subprocess.run(
        [sys.executable, "-c", _CREATE, str(folder), str(nodes)],
        env=environment(source),
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        raise ServerError(f"the older commit does not run with the installed packages: {done.stderr.strip()[-500:]}")


def environment(source: Path) -> dict[str, str]:
    """Return an environment in which Python imports the older commit."""
    return {**os.environ, "PYTHONPATH": str(source)}


def commit() -> str:
    """Return the current commit, with `+` if the working tree is dirty, or an empty string outside a checkout."""
    done = subprocess.run(
        ["git", "-C", str(_ROOT), "describe", "--always", "--abbrev=40", "--dirty=+", "--exclude=*"],  # noqa: S607
        capture_output=True,
        text=True,
        check=False,
    )
    return done.stdout.strip()
