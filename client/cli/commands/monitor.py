"""`holdfast monitor`: prints a node's log."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.output.errors import EXIT_LOCAL
from holdfast.proto.errors import HoldfastError


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--log-level",
    type=click.Choice(["trace", "debug", "info", "warn", "error"], case_sensitive=False),
    default="info",
    show_default=True,
    help="The lowest level to print. Lines below the node's own level (sys/loggers) are not available.",
)
@click.option(
    "--log-format",
    type=click.Choice(["standard", "json"], case_sensitive=False),
    default="standard",
    show_default=True,
    help="The format of the lines.",
)
@pass_app
def monitor(app: App, log_level: str, log_format: str) -> None:
    """Print a node's new log lines until interrupted.

    Requires "read" on sys/monitor. Of several addresses, the first available node is followed. Fails when the token
    ends or the node stops. If the node is sealed, or loses its quorum or its audit devices, the lines that say so are
    printed first.

    \b
    Examples:
      holdfast monitor
      holdfast monitor -log-level=warn -log-format=json
    """
    from holdfast.client.cli.commands.http_stream import follow_log

    try:
        for line in follow_log(app.connection_config(), log_level, log_format, app.caution):
            click.echo(line)
    except HoldfastError as error:
        if not app.follows(Difference.MONITOR):
            raise
        app.print_error(error)
        click.get_current_context().exit(EXIT_LOCAL)
