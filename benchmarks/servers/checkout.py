"""Extracts an older commit of this project and runs it with the packages of the current virtual environment."""

import os
import subprocess
import sys
from pathlib import Path

from holdfast.benchmarks.servers.contract import ServerError
from holdfast.client.local.node import free_ports

_ROOT = Path(__file__).resolve().parents[2]
_EXCEPT_RESULTS = (":!*.md", ":!benchmarks/*.svg", ":!benchmarks/raw")
RELEASES = {
    "0.4.0": "63e784e5",
    "0.5.0": "bb27d465",
    "0.6.0": "0b0592b6",
    "0.7.0": "40ccea7c",
    "0.8.0": "75fd0783",
    "0.9.0": "461d4f2c",
}
LAST_RELEASE = list(RELEASES)[-1]
"""The baseline of the budget of calls, and of the targets that limit growth."""

_CREATE = """
import sys
from pathlib import Path
from holdfast.client.local import LocalCluster
LocalCluster.create(Path(sys.argv[1]), int(sys.argv[2]), ports=[int(port) for port in sys.argv[3:]])
"""


def check_out(ref: str, folder: Path) -> Path:
    """Extract a commit or a release into `folder`, and return the directory to prepend to PYTHONPATH."""
    done = subprocess.run(
        ["git", "-C", str(_ROOT), "archive", "--format=tar", f"{RELEASES.get(ref, ref)}^{{commit}}"],  # noqa: S607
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
    ports = free_ports(3 * nodes)  # chosen here, so that clusters that start together get different ones
    done = subprocess.run(
        [sys.executable, "-c", _CREATE, str(folder), str(nodes), *map(str, ports)],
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
    """Return the current commit, with `+` if more than pages and results has changed, or "" outside a checkout."""
    changes = _read_git("status", "--porcelain", "--untracked-files=no", "--", *_EXCEPT_RESULTS)
    return _read_git("rev-parse", "--verify", "HEAD") + ("+" if changes else "")


def _read_git(*arguments: str) -> str:
    command = ["git", "-C", str(_ROOT), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
