"""The client in a Python that lacks the names that macOS or Windows lacks. The kernel is still Linux."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.running import Running

CHECK = Path(__file__).parents[2] / "clients/platform_check.py"

MACOS = """
import os, signal, sys, time
for name in ("pidfd_open", "memfd_create"):
    vars(os).pop(name, None)
del time.CLOCK_BOOTTIME
"""
WINDOWS = f"""{MACOS}
del os.O_CLOEXEC, os.O_NONBLOCK, os.O_DIRECTORY, os.killpg, os.fchown, os.fchmod, os.pread
for name in ("HUP", "USR1", "USR2", "KILL", "QUIT", "PIPE", "WINCH", "TSTP", "XFSZ", "CONT", "STOP"):
    delattr(signal, "SIG" + name)
sys.modules.update(dict.fromkeys(("grp", "pwd", "resource", "fcntl", "termios")))
"""
EVERY_HELP = """
import click
from holdfast.client.cli.main import cli

def show(command):
    context = click.Context(command)
    print(command.get_help(context))
    for name in command.list_commands(context) if isinstance(command, click.Group) else ():
        show(command.get_command(context, name))

show(cli)
"""


@pytest.mark.parametrize(
    "prelude", [pytest.param(WINDOWS, id="windows"), pytest.param(MACOS, id="macos", marks=pytest.mark.exhaustive)]
)
def test_everyday_commands_work(running: Running, prelude: str) -> None:
    environment = {
        "HOLDFAST_ADDR": ",".join(running.cluster.addresses),
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": running.token,
    }
    subprocess.run([sys.executable, CHECK, prelude], env=os.environ | environment, check=True, timeout=300)


def test_every_command_has_help_without_unix() -> None:
    assert "vault-snapshot" in subprocess.check_output([sys.executable, "-c", WINDOWS + EVERY_HELP], text=True)
