"""An older commit of this project, in a folder of its own, run with the packages of today's virtual environment."""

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
    """Put the files of a commit into `folder`; what to put in front of PYTHONPATH to run them."""
    done = subprocess.run(
        ["git", "-C", str(_ROOT), "archive", "--format=tar", f"{ref}^{{commit}}"],  # noqa: S607
        capture_output=True, check=False,
    )  # fmt: skip
    if done.returncode != 0:
        raise ServerError(f"cannot check out commit {ref} from {_ROOT}: {done.stderr.decode().strip()}")
    folder.mkdir()
    subprocess.run(["tar", "-x", "-C", str(folder)], input=done.stdout, check=True)  # noqa: S607
    return folder / "src"


def create_cluster(source: Path, folder: Path, nodes: int) -> None:
    """Make a local cluster's files with that commit's own code, which knows its configuration best."""
    done = subprocess.run(
        [sys.executable, "-c", _CREATE, str(folder), str(nodes)],
        env=environment(source), capture_output=True, text=True, check=False,
    )  # fmt: skip
    if done.returncode != 0:
        raise ServerError(f"the older commit does not run with today's packages: {done.stderr.strip()[-500:]}")


def environment(source: Path) -> dict[str, str]:
    """What makes a Python import that commit."""
    return {**os.environ, "PYTHONPATH": str(source)}


def commit() -> str:
    """The commit of the code that runs, with `+` when files differ from it; empty when this is no checkout."""
    done = subprocess.run(
        ["git", "-C", str(_ROOT), "describe", "--always", "--abbrev=40", "--dirty=+", "--exclude=*"],  # noqa: S607
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    return done.stdout.strip()
