"""One shell at a terminal of a host, which keeps its variables and its directory from one block to the next."""

import os
import re
import select
import shlex
import subprocess
import uuid
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from subprocess import PIPE, STDOUT

from support.contained.machine import CommandError, Machine

from systemd.debian_host import DebianHost

_READY = "<ready>"
_LOOP = f"while read -r -p '{_READY}' next_block; do . $next_block; done"
_SILENCE_MAX_S = 300

Answers = Mapping[str, str | Callable[[re.Match[str]], str]]
"""What the user types, by a pattern in the output. A function may also act, and return "" to type nothing."""


class Terminal:
    """A shell that ends at the first command that fails."""

    def __init__(self, machine: Machine, host: DebianHost, process: subprocess.Popen[bytes]) -> None:
        self._machine = machine
        self._host = host
        self._process = process
        self._read_until_ready({})

    def run(self, block: str, answers: Answers | None = None) -> str:
        """Run a block, and return what the terminal shows. `DebianHost.answer` answers the usual prompts."""
        name = f"{uuid.uuid4()}.sh"
        (self._machine.share / name).write_text(block)
        self._type(f"/share/{name}")
        print(f"$ {block.strip()}")  # pytest shows the session after a failure
        output = self._read_until_ready(answers or {}).partition("\n")[2]
        print(output)
        return output

    def _type(self, line: str) -> None:
        self._process.stdin.write(f"{line}\n".encode())
        self._process.stdin.flush()

    def _read_until_ready(self, answers: Answers) -> str:
        output = ""
        answered = 0
        while not output.endswith(_READY):
            if not select.select([self._process.stdout], [], [], _SILENCE_MAX_S)[0]:
                raise CommandError(f"still waits after:\n{output[-4000:]}")
            if not (chunk := os.read(self._process.stdout.fileno(), 65536)):
                raise CommandError(f"failed:\n{output[-4000:]}")
            output += chunk.decode(errors="replace").replace("\r", "")
            for pattern, answer in answers.items():
                if prompt := re.search(pattern, output[answered:]):
                    answered = len(output)
                    line = answer(prompt) if callable(answer) else answer
                    break
            else:
                line = self._host.answer(output)
            if line:
                self._type(line)
        return output.removesuffix(_READY)


@contextmanager
def open_terminal(machine: Machine, host: DebianHost) -> Iterator[Terminal]:
    """Yield a shell of the user who has sudo. `script` gives it a controlling terminal, which sudo treats specially."""
    shell = shlex.join(["bash", "-e", "-o", "pipefail", "-c", _LOOP])
    command = machine.command(host.command(f"exec script -qefc {shlex.quote(shell)} /dev/null"))
    with subprocess.Popen(command, stdin=PIPE, stdout=PIPE, stderr=STDOUT, start_new_session=True) as process:
        try:
            yield Terminal(machine, host, process)
            process.communicate(timeout=_SILENCE_MAX_S)  # the shell ends with its input
        finally:
            process.kill()
