"""A host with its own Debian and systemd, in a contained machine."""

import ctypes
import os
import re
import shlex
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from subprocess import PIPE, STDOUT

from support.contained.machine import CommandError, Machine
from support.processes.running import eventually
from support.pytest_plugins.prerequisites import ROOT


def share(machine: Machine, files: dict[str, Path]) -> None:
    """Provide files in /share on every host, by name. `DebianHost` needs root.tar and holdfast.deb."""
    shutil.copy(ROOT / "tests/systemd/start-host", machine.share)
    for name, file in files.items():
        shutil.copyfile(file, machine.share / name)


def _enter_namespace(descriptor: int) -> None:
    assert ctypes.CDLL(None, use_errno=True).setns(descriptor, 0) == 0, os.strerror(ctypes.get_errno())


class DebianHost:
    """Boots a fresh host at 10.0.0.NUMBER, with the package in its administrator's home directory."""

    def __init__(self, machine: Machine, number: int) -> None:
        self.address = f"10.0.0.{number}"
        self._machine = machine
        self._number = number
        self._root = f"/hosts/{self.address}"
        self.keys: list[str] = []
        self.token = ""
        machine.run(f"mkdir -p {self._root}; tar -xf /share/root.tar -C {self._root} --exclude './dev/*'")
        self._boot()
        self.run("cp /share/holdfast.deb holdfast_OLD.deb")

    def run(self, script: str) -> str:
        """Run a script as an ordinary user who has sudo."""
        return self._machine.run(self.command(script))

    def interact(self, script: str) -> str:
        """Run a script at a terminal, and answer its prompts with the keys and the token that `init` has printed."""
        keyboard, terminal = os.openpty()
        command = self._machine.command(self.command(script))
        output = ""
        with (
            open(keyboard, "wb", buffering=0) as keys,
            open(terminal, "rb") as stdin,
            subprocess.Popen(command, stdin=stdin, stdout=PIPE, stderr=STDOUT, start_new_session=True) as shell,
        ):
            while chunk := shell.stdout.read1():
                output += chunk.decode(errors="replace")
                if answer := self.answer(output):
                    keys.write(f"{answer}\n".encode())
        if shell.returncode:
            raise CommandError(f"{script}\nexited with {shell.returncode}:\n{output[-4000:]}")
        return output

    def answer(self, output: str) -> str:
        """Return the answer to the prompt that ends a script's output so far, or "" if there is none."""
        if token := re.search(r"Initial Root Token: (\S+)\n", output):
            self.token = token[1]
            self.keys = re.findall(r"Unseal Key \d: (\S+)", output)
        if output.endswith("[Y/n] "):
            return "y"
        if output.endswith("Token (will be hidden): "):
            return self.token
        if output.endswith("Key (will be hidden): "):
            return self.keys[output.count("Key (will be hidden): ") % len(self.keys)]
        return ""

    def command(self, script: str) -> str:
        """Return the machine's command that runs a script on this host."""
        enter = f"nsenter -m -p -n -i -u -C -t $(cat {self._root}.pid)"
        user = "/usr/bin/setpriv --reuid=admin --regid=admin --init-groups --reset-env"
        shell = f"env -C /home/admin LANG=C.UTF-8 bash -e -o pipefail -c {shlex.quote(script)}"
        return f"{enter} {user} {shell}"

    @contextmanager
    def network(self) -> Iterator[None]:
        """Move this thread, and the threads and processes that it starts, to the host's network."""
        pid = self._machine.run(f"cat {self._root}.pid")
        with (
            Path("/proc/thread-self/ns/net").open("rb") as original,
            Path(f"/proc/{self._machine.pid}/root/proc/{pid}/ns/net").open("rb") as target,
        ):
            _enter_namespace(target.fileno())
            try:
                yield
            finally:
                _enter_namespace(original.fileno())

    def reboot(self) -> None:
        """Run `reboot`, which ends a container, and boot the host again."""
        self._machine.run(f"""
            pid=$(cat {self._root}.pid)
            {self.command("sudo reboot")} || true  # the shutdown may end the shell first
            timeout 300 tail --pid $pid -f /dev/null
        """)
        self._boot()

    def _boot(self) -> None:
        self._machine.run(f"/share/start-host {self._number}")
        state = "sudo systemctl is-system-running --wait || true"
        eventually(lambda: self.run(state) in ("running", "degraded"), "the host has booted", 300, every_s=1)
