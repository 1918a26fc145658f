"""`holdfast path-help`: what a path is and takes, as its engine declares it."""

from __future__ import annotations

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.completion import completers


@click.command("path-help", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.any_path)
@pass_app
def path_help(app: App, path: str) -> None:
    """Show help for a path, or for a mount and the paths that it has.

    \b
    Examples:
      holdfast path-help secret
      holdfast path-help secret/data/myapp/db
      holdfast path-help sys/mounts/secret
    """
    found = app.read(f"sys/internal/help/{path.strip('/')}")
    app.show(found, lambda: str(found["help"]))
