"""The `holdfast` command in a drill: the normal CLI, restricted to the drill's nodes, with each command timed."""

import os
import signal
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, TextIO

import click

from holdfast.chaos.drills.contract import LoggedCommand
from holdfast.chaos.drills.folder import FOLDER, UNRECORDED, Folder
from holdfast.client import ClientConfig
from holdfast.client.cli.app import App
from holdfast.client.cli.groups import Group
from holdfast.client.cli.input.argv import Vocabulary, normalize
from holdfast.client.cli.main import cli, run
from holdfast.client.cli.output.errors import EXIT_LOCAL
from holdfast.client.transport.grpc_errors import LocalError

ERROR_BYTES_MAX = 4096
"""The maximum recorded length of an error. It fits in a pipe's buffer, so the writer never blocks."""


class DrillApp(App):
    """The CLI's context in a drill, which can reach only the drill's cluster."""

    def config(self, **overrides: Any) -> ClientConfig:
        """Return the client configuration. Raises LocalError for an address outside the drill."""
        config = super().config(**overrides)
        own = Folder(Path(self.environment[FOLDER]))
        if foreign := sorted(set(config.targets) - own.addresses()):
            raise LocalError(
                f"{', '.join(foreign)} is not a node of this drill, so nothing was sent. To reach another"
                " cluster, use a terminal outside the drill.",
                field="addresses",
            )
        return config


def modifies_machine(said: str) -> bool:
    """Return whether a command, given as its `words`, modifies this machine, which may host a real node."""
    parts = said.split()
    names = " ".join(part for part in parts if not part.startswith("-"))
    return names in ("operator raft recover apply", "server") or "-join-token" in parts


class ErrorTee:
    """Wraps standard error and copies the first error message to the file descriptor `listener`."""

    def __init__(self, stream: TextIO, listener: int) -> None:
        self._stream = stream
        self._listener = listener
        self._told = False

    def write(self, text: str) -> int:
        if not self._told and str(text).startswith("Error: "):
            self._told = True
            os.write(self._listener, text.splitlines()[0].removeprefix("Error: ").encode()[:ERROR_BYTES_MAX])
        return self._stream.write(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


def words(arguments: Sequence[str]) -> str:
    """Return only the command and flag names. Values and unrecognized arguments may be secrets."""
    vocabulary = Vocabulary.of(cli)
    names: list[str] = []
    command: click.Command = cli
    for argument in normalize(arguments, vocabulary):
        flag = argument.lstrip("-").partition("=")[0]
        if argument.startswith("-") and (flag in vocabulary.valued or flag in vocabulary.switches):
            names.append(f"-{flag}")
        elif isinstance(command, Group) and (part := command.part(argument)) is not None:
            command = part
            names.append(argument)
    return " ".join(names)


def main() -> None:
    """Run the command line, and record its name, timing and result."""
    folder = Folder(Path(os.environ[FOLDER]))
    command = words(sys.argv[1:])
    read_fd, write_fd = os.pipe()
    began_s = time.monotonic()
    # Fork, because some commands replace their process with the node's.
    if (child := os.fork()) == 0:
        sys.stderr = ErrorTee(sys.stderr, write_fd)
        if modifies_machine(command):
            click.echo(
                f"Error: `holdfast {command}` changes this machine and not the drill's cluster. Nothing was done.",
                err=True,
            )
            sys.exit(EXIT_LOCAL)
        code = run(sys.argv[1:], DrillApp(home=folder.home))
        sys.exit(code if code >= 0 else 128 - code)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the child handles and reports the interrupt
    os.close(write_fd)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    error = os.read(read_fd, ERROR_BYTES_MAX).decode(errors="replace")
    if not os.environ.get(UNRECORDED):
        folder.write_typed(LoggedCommand(command, began_s, time.monotonic(), code, error))
    sys.exit(code if code >= 0 else 128 - code)


if __name__ == "__main__":
    main()
