"""`holdfast server`: starts a node, like `vault server`, by delegating to `holdfastd`."""

from __future__ import annotations

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NoReturn

import click

from holdfast import installation
from holdfast.client.cli.app import SETTINGS, Command
from holdfast.client.local_errors import LocalError


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--dev", is_flag=True, help="Run an in-memory, unsealed node on loopback. Never use it for real secrets.")
@click.option("--config", type=click.Path(), metavar="FILE", help="The node's configuration file, node.yaml.")
@click.option(
    "--port", type=click.IntRange(1, 65535), default=8200, show_default=True, help="With -dev: the client port."
)
@click.option("--dev-root-token-id", default="", metavar="TOKEN", help="With -dev: the value of the root token.")
@click.option(
    "--dev-listen-address", default="", metavar="HOST:PORT", help="With -dev: the address that clients connect to."
)
def server(
    dev: bool,  # noqa: FBT001
    config: str | None,
    port: int,
    dev_root_token_id: str,
    dev_listen_address: str,
) -> None:
    """Run a node in the foreground.

    \b
    Examples:
      holdfast server -dev
      holdfast server -dev -dev-root-token-id=root -dev-listen-address=127.0.0.1:8200
      holdfast server -config=/etc/holdfast/node.yaml
    """
    if dev == bool(config):
        raise LocalError("specify either -dev for a development node or -config=FILE for a production node.")
    if dev:
        arguments = (
            ["dev", f"--listen-address={dev_listen_address}"] if dev_listen_address else ["dev", "--port", str(port)]
        )
        arguments += [f"--root-token-id={dev_root_token_id}"] if dev_root_token_id else []
    else:
        arguments = ["--config", str(config)]
    run_node(arguments)


def run_node(arguments: list[str], *, execute: Callable[[str, list[str]], NoReturn] = os.execv) -> NoReturn:
    """Replace this process with `holdfastd`. Raises LocalError if the server is not installed."""
    command = Path(sys.executable).with_name("holdfastd")
    executable = str(command) if command.is_file() else shutil.which("holdfastd")
    if executable is None or not installation.has_node():
        raise LocalError(f"only the client is installed here. {installation.how_to_install('server')}")
    execute(executable, [executable, *arguments])
