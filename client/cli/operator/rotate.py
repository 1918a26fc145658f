"""`holdfast operator rotate`, `key-status` and `rotate-config`: the data encryption key."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.dialects.keys import keys_dialect
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.operator.keys import status_option
from holdfast.client.durations import parse_duration


@click.command(cls=Command, context_settings=SETTINGS)
@status_option
@pass_app
def rotate(app: App, status: bool) -> None:  # noqa: FBT001
    """Rotate the data encryption key.

    New writes use the new key. Existing data stays readable and is re-encrypted.

    \b
    Examples:
      holdfast operator rotate
      holdfast operator rotate -status
    """
    keys = keys_dialect(app)
    if status:
        keys.show_key_status()
    else:
        keys.rotate()


@click.command("key-status", cls=Command, context_settings=SETTINGS)
@pass_app
def key_status(app: App) -> None:
    """Show the status of the data encryption key.

    Includes its term, install time and encryption count, and the progress of re-encryption.

    \b
    Example:
      holdfast operator key-status
    """
    keys_dialect(app).show_key_status()


@click.command("rotate-config", cls=Command, context_settings=SETTINGS)
@click.option("--interval", metavar="DURATION", help="Rotate the key at this age, e.g. 90d (0: never).")
@click.option(
    "--max-encryptions",
    type=click.IntRange(min=1),
    help="Rotate the key before it has performed this many encryptions.",
)
@click.option(
    "--reencrypt/--no-reencrypt", default=None, help="Re-encrypt existing data with the new key after a rotation."
)
@click.option("--rate", type=click.IntRange(min=1), help="Maximum number of records to re-encrypt per second.")
@click.option(
    "--keep-terms", type=click.IntRange(min=1), help="Number of recent keys to retain even when no data uses them."
)
@pass_app
def rotate_config(app: App, /, interval: str | None, **changes: Any) -> None:
    """Configure automatic rotation of the encryption key.

    Settings that you omit are unchanged. Without flags, shows the current configuration.

    \b
    Examples:
      holdfast operator rotate-config -interval=90d
      holdfast operator rotate-config -rate=100 -keep-terms=5
    """
    from holdfast.client.cli.native.keys import show_encryption_key

    with app.grpc_client() as client:
        if interval is None and all(value is None for value in changes.values()):
            current = client.keys.status()
        else:
            age = None if interval is None else parse_duration(interval, field="-interval")
            current = client.keys.configure_rotation(interval=age, **changes)
    show_encryption_key(app, current)
