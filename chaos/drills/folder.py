"""The temporary folder of a drill: its nodes, key shares, shell environment and command log.

The environment points only at the drill's cluster. It has its own addresses, CA and token, a home directory for
`holdfast login`, and a `holdfast` command that rejects every other node (`command.py`).
"""

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import msgspec

from holdfast.chaos.drills import cleanup
from holdfast.chaos.drills.contract import LoggedCommand

FOREIGN = ("HOLDFAST_", "VAULT_")
"""The prefixes of environment variables that may refer to another cluster."""

FOLDER = "HOLDFAST_DRILL"
"""The environment variable that holds the path of the drill's folder."""

UNRECORDED = "HOLDFAST_DRILL_UNSEEN"
"""The environment variable that marks a command as setup, which is not recorded."""

REMOVED_WITHIN_S = 30.0

_UNSET_VARIABLES = """for name in $(env | sed -n -e 's/^\\(HOLDFAST_[A-Za-z0-9_]*\\)=.*/\\1/p' \\
  -e 's/^\\(VAULT_[A-Za-z0-9_]*\\)=.*/\\1/p'); do unset "$name"; done
"""


class Folder:
    """Access to the drill's folder at `path`, shared by the drill and its commands."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.names: dict[str, str] = {}

    @property
    def environment_file(self) -> Path:
        """The script that every participating terminal sources."""
        return self.path / "env.sh"

    @property
    def home(self) -> Path:
        """The directory in which the drill's `holdfast login` stores its token."""
        return self.path / "home"

    @property
    def snapshot(self) -> Path:
        """The path of last night's snapshot, in a drill that has one."""
        return self.path / "last-night.hfsnap"

    def write_shares(self, shares: Sequence[str]) -> list[Path]:
        """Write one file per key share holder and return the paths."""
        folder = self.path / "shares"
        folder.mkdir(mode=0o700)
        files = [folder / f"holder-{number}" for number in range(1, len(shares) + 1)]
        for file, share in zip(files, shares, strict=True):
            file.write_text(f"{share}\n")
            file.chmod(0o600)
        return files

    def write_environment(self, names: Mapping[str, str], nodes: Sequence[str]) -> None:
        """Add variables to the environment, and record the addresses (host:port) that commands may contact."""
        (self.path / "nodes").write_text("".join(f"{address}\n" for address in nodes))
        self.home.mkdir(mode=0o700, exist_ok=True)
        command = self.path / "bin" / "holdfast"
        command.parent.mkdir(exist_ok=True)
        command.write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m holdfast.chaos.drills.command "$@"\n')
        command.chmod(0o700)
        self.names |= {FOLDER: str(self.path), **names}
        exports = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in self.names.items())
        path = f'export PATH={shlex.quote(str(command.parent))}:"$PATH"\n'
        self.environment_file.write_text(_UNSET_VARIABLES + exports + path)
        self.environment_file.chmod(0o600)

    def environment(self) -> dict[str, str]:
        """Return this process's environment with the drill's variables in place of those of other clusters."""
        own = f"{self.path / 'bin'}:{os.environ.get('PATH', os.defpath)}"
        return {**without_clusters(os.environ), **self.names, "PATH": own, "PS1": "drill> "}

    def addresses(self) -> frozenset[str]:
        """Return the addresses that the drill's commands may contact."""
        return frozenset((self.path / "nodes").read_text().split())

    def write_next_step(self, text: str, seen_s: float) -> None:
        """Store the text that `holdfast operator drill -hint` shows.

        seen_s: the monotonic time up to which the text takes the operators' commands into account.
        """
        new = self.path / "next-step.new"
        new.write_text(f"{seen_s}\n{text}")
        new.replace(self.path / "next-step")

    def write_typed(self, typed: LoggedCommand) -> None:
        """Append a command to the command log. Safe for concurrent writers."""
        with (self.path / "typed.jsonl").open("ab", buffering=0) as file:
            file.write(msgspec.json.encode(typed) + b"\n")

    def typed(self) -> list[LoggedCommand]:
        """Return the logged commands in order of their start times."""
        file = self.path / "typed.jsonl"
        lines = file.read_text().splitlines() if file.exists() else []
        return sorted((LoggedCommand(**json.loads(line)) for line in lines), key=lambda typed: typed.began_s)


def without_clusters(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the environment without HOLDFAST_ and VAULT_ variables."""
    return {name: value for name, value in environment.items() if not name.startswith(FOREIGN)}


class TemporaryFolder:
    """A temporary folder that is removed at the end of the `with` block, or when this process dies."""

    def __enter__(self) -> Folder:
        path = Path(tempfile.mkdtemp(prefix="holdfast-drill-"))  # mode 0700
        self._janitor = subprocess.Popen(
            [sys.executable, "-I", "-S", cleanup.__file__, str(path)],
            stdin=subprocess.PIPE,  # closed by the system when this process ends
            start_new_session=True,  # so that it does not receive the terminal's Ctrl-C
        )
        return Folder(path)

    def __exit__(self, *exc: object) -> None:
        assert self._janitor.stdin is not None
        self._janitor.stdin.close()
        self._janitor.wait(REMOVED_WITHIN_S)


def shell(*, interactive: bool) -> list[str]:
    """Return a shell command that skips the user's startup files, which might point at another cluster."""
    if bash := shutil.which("bash"):
        return [bash, "--noprofile", "--norc", *(["-i"] if interactive else [])]
    return ["/bin/sh", *(["-i"] if interactive else [])]
