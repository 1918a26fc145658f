"""The user of an ssh command line is the one that OpenSSH finds."""

import getpass
import shlex
import subprocess

import pytest

from holdfast.client.cli.commands.ssh_arguments import find_user
from holdfast.client.local_errors import LocalError


@pytest.mark.requires("ssh")
@pytest.mark.parametrize(
    "line",
    [
        "localhost",
        "ada@example.com@localhost",
        "ssh://ada%40example.com@localhost:2222",
        "-vvl ada bob@localhost",
        "ada@localhost -l bob",
        "localhost -p 22 -lada",
        "-o 'user ada' -l bob localhost",
        "-oUser=ada localhost",
        "-o UserKnownHostsFile=none -J bob@localhost:2 localhost",
        "localhost ls -l bob@example.com",
        "localhost -- ls -l bob",
    ],
)
def test_user_is_that_of_openssh(line: str) -> None:
    arguments = shlex.split(line)
    settings = subprocess.check_output(["ssh", "-GT", "-F", "none", *arguments], text=True, stderr=subprocess.DEVNULL)
    assert f"user {find_user(arguments) or getpass.getuser()}" in settings.splitlines()


@pytest.mark.parametrize("line", ["-p 22", "-Z localhost", "localhost -l"])
def test_malformed_arguments_are_rejected(line: str) -> None:
    with pytest.raises(LocalError, match="Add "):
        find_user(line.split())
