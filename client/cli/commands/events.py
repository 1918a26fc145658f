"""`holdfast events`: prints the changes to KV secrets."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command, Group


@click.group(cls=Group, context_settings=SETTINGS)
def events() -> None:
    """Follow the changes to KV secrets.

    \b
    Example:
      holdfast events subscribe kv-v2/data-write
    """


@events.command(cls=Command, context_settings=SETTINGS)
@click.argument("event_type", metavar="TYPE")
@click.option(
    "--namespaces",
    multiple=True,
    metavar="PATTERN",
    help="Include the descendant namespaces that match, e.g. team/*. Can be repeated.",
)
@click.option("--filter", "condition", default="", metavar="CONDITION", help="Print only the events that match.")
@pass_app
def subscribe(app: App, event_type: str, namespaces: tuple[str, ...], condition: str) -> None:
    """Print each event as a line of JSON.

    A * in TYPE matches anything, but an engine other than KV must be named, as in 'database/*'. Requires "read" on
    sys/events/subscribe/TYPE, and "list" and "subscribe" on the paths of the events. Exits with 2 when the stream
    closes, because events may then be missed.

    \b
    Examples:
      holdfast events subscribe 'kv*'
      holdfast events subscribe -filter='data_path == secret/data/myapp/db' kv-v2/data-write
    """
    from holdfast.client.cli.commands.http_stream import receive_events

    config = app.connection_config()
    for event in receive_events(config, event_type, namespaces=namespaces, condition=condition):
        click.echo(event)
