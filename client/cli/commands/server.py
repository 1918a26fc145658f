"""`holdfast server`: starts a node, like `vault server`, by delegating to `holdfastd`."""

import os
import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NoReturn

import click

from holdfast import installation
from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.local_errors import LocalError
from holdfast.client.system import require_unix
from holdfast.common.file_kinds import is_file


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--config",
    type=click.Path(),
    multiple=True,
    metavar="FILE",
    help="The node's configuration: node.yaml, a vault.hcl, or a folder of Vault's configuration files.",
)
@click.option("--log-level", metavar="LEVEL", help="The level of the log: debug, info, warn or error.")
@click.option("--log-format", metavar="FORMAT", help="The format of the log: standard or json.")
@click.option("--dev", is_flag=True, help="Run an in-memory, unsealed node on loopback. Never use it for real secrets.")
@click.option("--port", type=click.IntRange(1, 65535), help="With -dev: the client port on loopback.  [default: 8200]")
@click.option(
    "--dev-root-token-id", metavar="TOKEN", help="With -dev: the root token. Defaults to VAULT_DEV_ROOT_TOKEN_ID."
)
@click.option(
    "--dev-listen-address",
    metavar="HOST:PORT",
    help="With -dev: the API address. Defaults to VAULT_DEV_LISTEN_ADDRESS.",
)
@click.option(
    "--dev-no-store-token", is_flag=True, help="With -dev: do not write ~/.vault-token and ~/.holdfast-token."
)
@click.option("--dev-kv-v1", is_flag=True, help="Like -dev, with version 1 of the key/value engine at secret/.")
@click.option("--dev-vault-mode/--no-dev-vault-mode", default=None, help="With -dev: =false turns Vault mode off.")
@click.option(
    "--dev-strict-rules/--no-dev-strict-rules",
    default=None,
    help="With -dev: =false selects Vault's rules for lists.",
)
@click.option("--dev-tls", is_flag=True, help="Like -dev, but accept only TLS.")
@click.option(
    "--dev-tls-cert-dir",
    type=click.Path(),
    metavar="DIRECTORY",
    help="With -dev: a folder to write vault-ca.pem, vault-cert.pem and vault-key.pem to.",
)
@click.option(
    "--dev-tls-san", multiple=True, metavar="HOST", help="With -dev: another name for the certificate. May be repeated."
)
@pass_app
def server(app: App, /, port: int | None, **flags: Any) -> None:
    """Run a node in the foreground.

    \b
    Examples:
      holdfast server -dev
      holdfast server -dev -dev-root-token-id=root -dev-listen-address=127.0.0.1:8200
      holdfast server -config=/etc/holdfast/node.yaml
    """
    if any(flags[name] for name in ("dev", "dev_tls", "dev_kv_v1")) == bool(flags["config"]):
        raise LocalError("specify either -dev for a development node or -config=FILE for a production node.")
    if port is not None and not flags["dev_listen_address"]:
        flags["dev_listen_address"] = f"127.0.0.1:{port}"
    if not flags["config"] and flags["dev_strict_rules"] is None and app.follows(Difference.DEV_SERVER):
        flags["dev_strict_rules"] = False
    for name in ("dev_vault_mode", "dev_strict_rules"):  # on by default, so `false` must be passed on
        if flags[name] is False:
            flags[name] = "false"
    arguments = ["server"]
    for name, values in flags.items():
        option = f"--{name.replace('_', '-')}"
        given = values if isinstance(values, tuple) else (values,)
        arguments += [option if value is True else f"{option}={value}" for value in given if value]
    run_node(arguments)


def run_node(arguments: list[str], *, execute: Callable[[str, list[str]], NoReturn] = os.execv) -> NoReturn:
    """Replace this process with `holdfastd`. Raises LocalError if the server is not installed."""
    executable = find_holdfastd()
    execute(executable, [executable, *arguments])


def find_holdfastd() -> str:
    """Return the path of `holdfastd`. Raises LocalError if the server is not installed."""
    require_unix("this command runs `holdfastd`, which")
    command = Path(sys.executable).with_name("holdfastd")
    executable = str(command) if is_file(command) else shutil.which("holdfastd")
    if executable is None or not installation.has_node():
        raise LocalError(f"only the client is installed here. {installation.how_to_install('server')}")
    return executable
