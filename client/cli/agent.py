"""`holdfast agent`: keeps a token and files with secrets up to date, and runs a program with them."""

from __future__ import annotations

import logging
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.config import ClientConfig, lookup, read_ca_directory
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.agent.settings import AgentSettings

_LEVELS = {"trace": "DEBUG", "debug": "DEBUG", "info": "INFO", "notice": "INFO", "warn": "WARNING", "err": "ERROR"}


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--config",
    required=True,
    multiple=True,
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="Configuration file in Vault Agent's format, or a directory of .hcl and .json files. Can be repeated.",
)
@click.option("--exit-after-auth", is_flag=True, help="Log in, render all files once, and exit.")
@click.option("--check", is_flag=True, help="Validate the configuration and exit.")
@click.option("--log-level", default="", metavar="LEVEL", help="trace, debug, info, warn or error.  [default: info]")
@pass_app
def agent(app: App, /, *, config: tuple[Path, ...], exit_after_auth: bool, check: bool, log_level: str) -> int:
    """Log in, render secrets to files, and run a program.

    The configuration has Vault Agent's format, in HCL or JSON. Unsupported restrictions are rejected by name, and other
    unknown settings cause warnings.

    \b
    Examples:
      holdfast agent -config=agent.hcl -check
      holdfast agent -config=agent.hcl
      holdfast agent -config=agent.hcl -exit-after-auth
    """
    from holdfast.client.agent.agent import Agent
    from holdfast.client.agent.settings import parse_files
    from holdfast.client.cli import tls_skip_verify

    settings = parse_files({str(file): _read(file) for path in config for file in _files(path)})
    level = (log_level or lookup(app.environment, "LOG_LEVEL") or settings.log_level).lower()
    logging.basicConfig(
        stream=sys.stderr,
        level=_LEVELS.get(level.removesuffix("or").removesuffix("ing"), "INFO"),
        format="%(asctime)s %(levelname)s %(message)s",
    )
    skip_verify = app.skips_verification(default=settings.skip_verify)
    for warning in (*settings.warnings, *[tls_skip_verify.WARNING] * skip_verify):
        app.caution(warning)
    problems = list(settings.problems)
    try:
        client = _client_config(app, settings)
    except LocalError as error:
        problems.append(error.message)
        client = ClientConfig(token="unused")  # noqa: S106  (it only lets the rest be checked too)
    settings = replace(settings, once=settings.once or exit_after_auth, skip_verify=skip_verify, problems=problems)
    instance = Agent(settings, client, app.environment)
    if check:
        app.print_message("The configuration is valid.")
        return 0
    return instance.run()


def _files(path: Path) -> list[Path]:
    """Return a file, or the configuration files in a directory."""
    if not path.is_dir():
        return [path]
    return sorted(file for file in path.iterdir() if file.suffix in (".hcl", ".json") and not file.name.startswith("."))


def _read(path: Path) -> str:
    from holdfast.client.scanning.text import text_of

    try:
        text = text_of(path.read_bytes())
    except OSError as error:
        raise LocalError(f"cannot read {path}: {error.strerror}.", field="config") from None
    if text is None:
        raise LocalError(f"{path} is not a text file.", field="config")
    return text


def _client_config(app: App, settings: AgentSettings) -> ClientConfig:
    """Return the connection settings. Flags override the `vault` block, which overrides the environment."""
    configured: dict[str, Any] = {
        name: Path(value) if name.endswith("_file") else value for name, value in settings.client.items()
    }
    if settings.ca_directory and "ca_file" not in configured:
        configured["ca_data"] = read_ca_directory(Path(settings.ca_directory))
    flags = {name for name, value in app.settings.items() if value is not None}
    return app.config(**{name: value for name, value in configured.items() if name not in flags})
