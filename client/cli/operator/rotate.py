"""`holdfast operator rotate`, `key-status` and `rotate-config`: the data encryption key."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.operator.keys import status_option
from holdfast.client.cli.output.formats import table, timestamp
from holdfast.client.durations import parse_duration
from holdfast.client.key_results import KeyStatus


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
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import node

        if not status:
            app.write("sys/rotate")
        node.show_key_status(app, "" if status else "Success! Rotated key\n\n")
        return
    with app.client() as client:
        current = client.keys.status() if status else client.keys.rotate()
    _show_keys(app, current)


@click.command("key-status", cls=Command, context_settings=SETTINGS)
@pass_app
def key_status(app: App) -> None:
    """Show the status of the data encryption key.

    Includes its term, install time and encryption count, and the progress of re-encryption.

    \b
    Example:
      holdfast operator key-status
    """
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault import node

        node.show_key_status(app)
        return
    with app.client() as client:
        _show_keys(app, client.keys.status())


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
    with app.client() as client:
        if interval is None and all(value is None for value in changes.values()):
            current = client.keys.status()
        else:
            age = None if interval is None else parse_duration(interval, field="-interval")
            current = client.keys.configure_rotation(interval=age, **changes)
    _show_keys(app, current)


def _show_keys(app: App, status: KeyStatus) -> None:
    policy, reencryption = status.policy, status.reencryption
    facts: dict[str, Any] = {
        "term": status.term,
        "install_time": timestamp(status.install_time),
        "encryptions": status.encryptions,
        "terms": status.terms,
        "oldest_term": status.oldest_term,
        "interval_seconds": policy.interval_s,
        "max_encryptions": policy.max_encryptions,
        "reencrypt": policy.reencrypt,
        "rate": policy.rate,
        "keep_terms": policy.keep_terms,
        "reencryption": reencryption
        and {
            "target_term": reencryption.target_term,
            "finished": reencryption.finished,
            "scanned": reencryption.scanned,
            "rewritten": reencryption.rewritten,
            "start_time": timestamp(reencryption.start_time),
            "finish_time": timestamp(reencryption.finish_time),
        },
    }
    rows: list[tuple[str, Any]] = [
        ("Key Term", status.term),
        ("Install Time", status.install_time or "unknown"),
        ("Encryptions (at most)", status.encryptions),
        ("Terms retained", f"{status.terms}, from {status.oldest_term}"),
        ("Rotation by age", f"{policy.interval_s} s" if policy.interval_s else "off"),
        ("Rotation by count", policy.max_encryptions),
    ]
    if reencryption is None:
        rows.append(("Re-encryption", "none so far" if policy.reencrypt else "off"))
    else:
        state = "finished" if reencryption.finished else "in progress"
        progress = f"{reencryption.scanned} records seen, {reencryption.rewritten} rewritten"
        rows.append(("Re-encryption", f"to term {reencryption.target_term} {state}: {progress}"))
    app.show(facts, lambda: table(("Key", "Value"), rows))
