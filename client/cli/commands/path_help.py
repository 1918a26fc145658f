"""`holdfast path-help`: prints the help that an engine declares for a path."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.logical import logical_dialect
from holdfast.client.cli.groups import SETTINGS, Command


@click.command("path-help", cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.any_path)
@pass_app
def path_help(app: App, path: str) -> None:
    """Show help for an API path or a mount.

    \b
    Examples:
      holdfast path-help secret
      holdfast path-help secret/data/myapp/db
      holdfast path-help sys/mounts/secret
    """
    data = logical_dialect(app).read_help(path)
    app.show(data, lambda: str(data["help"]))
