"""Each of Vault's commands exists, or its error says what to use instead."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import click
import pytest
from support.processes.command import run_cli
from support.servers.vault_server import vault_command

from holdfast.client.cli.groups import Group
from holdfast.client.cli.input.alternatives import ALTERNATIVES, find_alternative
from holdfast.client.cli.main import cli


def find_command(words: list[str]) -> click.Command | None:
    """Return the command that a line runs. Words after its name are arguments."""
    command: click.Command | None = cli
    for word in words:
        if isinstance(command, Group):
            command = command.part(word)
    return command


def list_vault_commands(home: Path, words: list[str]) -> Iterator[list[str]]:
    """Yield Vault's commands, from its shell completion, except those below a command that is no group here."""
    environment = {"COMP_LINE": " ".join(["vault", *words, ""]), "HOME": str(home)}
    names = subprocess.check_output([vault_command()], env=environment, cwd=home, text=True).split()
    for line in ([*words, name] for name in names if name[0] != "-"):
        yield line
        if isinstance(find_command(line), Group) or line in (["pki"], ["hcp"], ["transform"], ["plugin", "runtime"]):
            yield from list_vault_commands(home, line)


@pytest.mark.requires("vault")
def test_every_command_of_vault_exists_or_has_an_alternative(tmp_path: Path) -> None:
    commands = list(list_vault_commands(tmp_path, []))
    assert ["operator", "raft", "snapshot", "save"] in commands
    for words in commands:
        if find_command(words) is None:
            assert find_alternative(words), words
            ended = run_cli({}, tmp_path, " ".join(words), "-format=table")
            assert ended.code == 1
            assert find_alternative(words) in ended.err


@pytest.mark.parametrize("name", ALTERNATIVES)
def test_alternative_replaces_a_missing_command_with_existing_ones(name: str) -> None:
    assert find_command(name.split()) is None
    lines = re.findall("`holdfast ([^`]+)`", ALTERNATIVES[name])
    assert lines
    for line in lines:
        assert not isinstance(find_command(line.split()), Group | None), line
