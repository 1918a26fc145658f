"""Starts a contained machine, and runs commands on it.

The machine has its own user, mount, PID, network, IPC, UTS and cgroup namespaces, and no route out. Its root user is an
unprivileged user of the host, so it cannot change the host's settings. It sees the host's /usr read-only.
"""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from support.pytest_plugins.prerequisites import require

_JOIN_CGROUPS = 'for cgroup in $0; do echo $$ > "$cgroup/cgroup.procs"; done; exec "$@"'


class CommandError(AssertionError):
    """A command on the machine failed."""


class Machine:
    """A running machine. Another process can use it too, given its directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.root = directory / "root"
        """The machine's root directory, without its mounts."""
        self.share = directory / "share"
        """The machine sees this read-only at /share, and has /share/bin on its PATH."""
        self.pid = int((directory / "pid").read_text())
        """The host's ID for process 1."""
        self.cgroups = [Path(path) for path in (directory / "cgroups").read_text().split()]

    def add_programs(self, *names: str) -> None:
        """Provide programs that the host has outside /usr."""
        for name in names:
            shutil.copy(require(name), self.share / "bin")

    def command(self, script: str) -> list[str]:
        """Return the command line that runs a Bash script on the machine, and stops at its first failure."""
        join = ["sh", "-ec", _JOIN_CGROUPS, " ".join(map(str, self.cgroups))]
        enter = [require("nsenter"), "--all", f"--target={self.pid}"]
        environment = ["/usr/bin/env", "-i", "HOME=/root", "PATH=/share/bin:/usr/sbin:/usr/bin"]
        return [*join, *enter, *environment, "bash", "-e", "-o", "pipefail", "-c", script]

    def attempt(self, script: str, *, stdin: str = "", timeout_s: float = 900) -> subprocess.CompletedProcess[str]:
        """Run a script that may fail. Its background jobs keep running, and must redirect their output."""
        command = self.command(script)
        return subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=timeout_s, check=False)

    def run(self, script: str, *, stdin: str = "", timeout_s: float = 900) -> str:
        """Run a script that must succeed, and return its output."""
        result = self.attempt(script, stdin=stdin, timeout_s=timeout_s)
        if result.returncode:
            output = result.stdout[-3000:] + result.stderr[-3000:]
            raise CommandError(f"{script}\nexited with {result.returncode}:\n{output}")
        return result.stdout.strip()


@contextmanager
def contained_machine() -> Iterator[Machine]:
    """Yield an idle machine. Its processes, files and cgroups are removed even if this process is killed."""
    for name in ("root", "unshare", "nsenter", "ip", "pgrep"):
        require(name)
    script = Path(__file__).with_name("supervise.sh")
    pipe = subprocess.PIPE
    with subprocess.Popen([script], stdin=pipe, stdout=pipe, text=True, start_new_session=True) as supervisor:
        directory = supervisor.stdout.readline().strip()
        assert directory, "the machine did not start; standard error has the reason"
        machine = Machine(Path(directory))
        yield machine
    leftovers = [path for path in (machine.directory, *machine.cgroups) if path.exists()]
    assert not leftovers, f"the machine was not removed completely: {leftovers}"
