"""`holdfast agent`: keeps a token and files with secrets up to date, and runs a program with them."""

from __future__ import annotations

import logging
import sys
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.local_errors import LocalError

_LEVELS = {"trace": "DEBUG", "debug": "DEBUG", "info": "INFO", "notice": "INFO", "warn": "WARNING", "err": "ERROR"}


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--config", required=True, type=click.Path(), metavar="FILE", help="Configuration file, in Vault Agent's format."
)
@click.option("--exit-after-auth", is_flag=True, help="Log in, render all files once, and exit.")
@click.option("--check", is_flag=True, help="Validate the configuration and exit.")
@pass_app
def agent(app: App, config: str, exit_after_auth: bool, check: bool) -> int:  # noqa: FBT001
    """Log in, render secrets to files, and run a program.

    The configuration has Vault Agent's format, in HCL or JSON. Unsupported settings are rejected by name.

    \b
    Examples:
      holdfast agent -config=agent.hcl -check
      holdfast agent -config=agent.hcl
      holdfast agent -config=agent.hcl -exit-after-auth
    """
    from holdfast.client.agent.agent import Agent
    from holdfast.client.agent.settings import read
    from holdfast.client.scanning.text import text_of

    try:
        text = text_of(Path(config).read_bytes())
    except OSError as error:
        raise LocalError(f"cannot read {config}: {error.strerror}.", field="config") from None
    if text is None:
        raise LocalError(f"{config} is not a text file.", field="config")
    settings = read(text)
    configured: dict[str, Any] = {
        name: Path(value) if name.endswith("_file") else value for name, value in settings.client.items()
    }
    flags = {name: value for name, value in app.settings.items() if value is not None}
    client = app.config(**{name: value for name, value in configured.items() if name not in flags})
    level = settings.log_level.lower().removesuffix("or").removesuffix("ing")
    logging.basicConfig(
        stream=sys.stderr, level=_LEVELS.get(level, "INFO"), format="%(asctime)s %(levelname)s %(message)s"
    )
    instance = Agent(replace(settings, once=settings.once or exit_after_auth), client, app.environment)
    if check:
        app.print_message("The configuration is valid.")
        return 0
    return instance.run()
