"""Runs the `holdfast` CLI in this process, to avoid starting an interpreter for each command."""

import contextlib
import io
import json
import shlex
import tempfile
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.processes.running import Running

from holdfast.client import ClientConfig
from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.server import main as daemon


@dataclass(frozen=True)
class CommandResult:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    @property
    def json(self) -> Any:
        return json.loads(self.out)


def _ended(command: Callable[[], int], stdin: str = "") -> CommandResult:
    given, out, err = (io.TextIOWrapper(io.BytesIO(text.encode()), "utf-8") for text in (stdin, "", ""))
    with mock.patch("sys.stdin", given), contextlib.redirect_stdout(out), contextlib.redirect_stderr(err):
        code = command()
    printed = []
    for stream in (out, err):
        stream.seek(0)
        printed.append(stream.read())
    return CommandResult(code, *printed)


def run_cli(environment: Mapping[str, str], home: Path, line: str, *words: str, stdin: str = "") -> CommandResult:
    """Run a command line without a terminal. Further arguments are passed verbatim.

    It uses the retry count for programs, because the interactive one runs out before a busy machine elects a leader.
    """
    patient = {"HOLDFAST_MAX_RETRIES": str(ClientConfig.max_retries), **environment}
    return _ended(lambda: run([*shlex.split(line), *words], App(patient, home=home)), stdin)


def run_as_vault(environment: Mapping[str, str], home: Path, *words: str, stdin: str = "") -> CommandResult:
    """Run `holdfast-vault` without a terminal."""
    return _ended(lambda: run(words, App(environment, home=home, vault_name="vault")), stdin)


def commands(base: Mapping[str, str], home: Path) -> Callable[..., CommandResult]:
    """Return a command runner with this environment. It expects exit code 0 unless another is given."""

    def holdfast(line: str, *more: str, code: int = 0, stdin: str = "", **environment: str) -> CommandResult:
        ended = run_cli({**base, **environment}, home, line, *more, stdin=stdin)
        assert ended.code == code, (line, ended)
        return ended

    return holdfast


def holdfastd(*arguments: str) -> CommandResult:
    """Run a `holdfastd` command that starts no node."""

    def command() -> int:
        with mock.patch("sys.argv", ["holdfastd", *arguments]), pytest.raises(SystemExit) as ended:
            daemon.main()
        return int(ended.value.code or 0)

    return _ended(command)


class Holdfast:
    """Runs CLI commands against a cluster, with every node's address, the root token and a private home directory.

    environment: additional or overriding variables. An empty variable counts as unset.
    """

    def __init__(self, running: Running, home: Path | None = None, **environment: str) -> None:
        self._home = home or Path(tempfile.mkdtemp(dir=running.cluster.directory))
        self._environment = {
            "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": running.token,
        } | environment

    def run(self, line: str, *words: str, stdin: str = "", **environment: str) -> CommandResult:
        """Run a command without checking its exit code."""
        variables = {name: value for name, value in (self._environment | environment).items() if value}
        return run_cli(variables, self._home, line, *words, stdin=stdin)

    def __call__(self, line: str, *words: str, code: int = 0, stdin: str = "", **environment: str) -> str:
        """Run a command, assert its exit code, and return its output or else its standard error."""
        ended = self.run(line, *words, stdin=stdin, **environment)
        assert ended.code == code, (line, *words, ended)
        return (ended.out or ended.err).strip()

    def until_known(self, line: str, *words: str, look: Callable[[], bool]) -> CommandResult:
        """Run a command that the client never retries.

        If the leader is lost meanwhile, the outcome is unknown. `look` then reports whether the command took effect,
        and it is repeated if not.
        """
        while (ended := self.run(line, *words)).code:
            assert "may or may not" in ended.err, (line, *words, ended)
            if look():
                break
        return ended

    def json(self, line: str, *words: str, **more: Any) -> Any:
        """Run a command with `-format=json`, and return the parsed output."""
        return json.loads(self(f"-format=json {line}", *words, **more))
