"""The archives in `tests/released`, and the last release's code as processes."""

import fcntl
import functools
import hashlib
import sys
import tarfile
import tempfile
from pathlib import Path

from support.pytest_plugins import no_clouds

from holdfast.client.local.node import LocalNode, daemon_command

RELEASED = Path(__file__).parents[2] / "released"
RELEASES = {
    "0.1.0": "4d218e3",
    "0.2.0": "facea219",
    "0.3.0": "f4381824",
    "0.4.0": "63e784e5",
    "0.5.0": "bb27d465",
    "0.6.0": "0b0592b6",
    "0.7.0": "40ccea7c",
    "0.8.0": "75fd0783",
    "0.9.0": "461d4f2c",
}
SUPPORTED_LEVELS = {
    "0.1.0": 1,
    "0.2.0": 1,
    "0.3.0": 2,
    "0.4.0": 3,
    "0.5.0": 4,
    "0.6.0": 5,
    "0.7.0": 6,
    "0.8.0": 7,
    "0.9.0": 8,
}
LAST_RELEASE = list(RELEASES)[-1]

_SOURCES = Path(sys.prefix, "released-sources")


def extract(name: str, folder: Path) -> Path:
    with tarfile.open(RELEASED / name) as archive:
        archive.extractall(folder, filter="data")
    return folder


@functools.cache
def source_path(release: str) -> Path:
    """The PYTHONPATH entry that selects a release's code. Only the last release's is archived. Do not change it.

    All test processes share the directory, because compiling a release costs several times as much as starting it.
    """
    archive = RELEASED / f"source-{RELEASES[release]}.tar.xz"
    with archive.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        directory = _SOURCES / f"{release}-{hashlib.file_digest(file, 'sha256').hexdigest()[:12]}"
        if not directory.exists():
            _SOURCES.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=_SOURCES) as incomplete:
                extract(archive.name, Path(incomplete, "source")).rename(directory)
    return directory / "src"


def install(node: LocalNode, release: str | None) -> None:
    """Make a node run the last release's code from its next start; None selects the current code."""
    node.daemon = daemon_command()
    if release is not None:
        node.daemon = [
            "env",
            f"PYTHONPATH={source_path(release)}:{no_clouds.FOLDER}",
            sys.executable,
            "-P",
            *node.daemon[1:],
        ]
