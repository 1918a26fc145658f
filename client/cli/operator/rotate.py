"""`holdfast operator rotate`, `key-status`, `rotate-config`: the key that encrypts the data."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.operator.keys import status_option
from holdfast.client.cli.output import table, timestamp
from holdfast.client.durations import parse_duration
from holdfast.client.key_results import KeyStatus


@click.command(cls=Command, context_settings=SETTINGS)
@status_option
@pass_app
def rotate(app: App, status: bool) -> None:  # noqa: FBT001
    """Make a new key that encrypts the data from now on. Data under old keys stays readable and is re-encrypted.

    \b
    Examples:
      holdfast operator rotate
      holdfast operator rotate -status
    """
    with app.client() as client:
        shown = client.keys.status() if status else client.keys.rotate()
    _show_keys(app, shown)


@click.command("key-status", cls=Command, context_settings=SETTINGS)
@pass_app
def key_status(app: App) -> None:
    """Show the key that encrypts the data: its term, when it came, how often it was used, and the re-encryption.

    \b
    Example:
      holdfast operator key-status
    """
    with app.client() as client:
        _show_keys(app, client.keys.status())


@click.command("rotate-config", cls=Command, context_settings=SETTINGS)
@click.option("--interval", metavar="DURATION", help="Rotate when the key is so old, e.g. 90d; 0 for never.")
@click.option("--max-encryptions", type=click.IntRange(min=1), help="Rotate before the key was used so often.")
@click.option("--reencrypt/--no-reencrypt", default=None, help="Bring old data under the new key.")
@click.option("--rate", type=click.IntRange(min=1), help="Records that are re-encrypted in a second at most.")
@click.option("--keep-terms", type=click.IntRange(min=1), help="Newest keys that are kept when nothing needs them.")
@pass_app
def rotate_config(app: App, /, interval: str | None, **changes: Any) -> None:
    """Change when the key of the data is replaced by itself. What is not named stays; without flags it is shown.

    \b
    Examples:
      holdfast operator rotate-config -interval=90d
      holdfast operator rotate-config -rate=100 -keep-terms=5
    """
    with app.client() as client:
        if interval is None and all(value is None for value in changes.values()):
            shown = client.keys.status()
        else:
            age = None if interval is None else parse_duration(interval, field="-interval")
            shown = client.keys.configure_rotation(interval=age, **changes)
    _show_keys(app, shown)


def _show_keys(app: App, status: KeyStatus) -> None:
    policy, at = status.policy, status.reencryption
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
        "reencryption": at
        and {
            "target_term": at.target_term,
            "finished": at.finished,
            "scanned": at.scanned,
            "rewritten": at.rewritten,
            "start_time": timestamp(at.start_time),
            "finish_time": timestamp(at.finish_time),
        },
    }
    rows: list[tuple[str, Any]] = [
        ("Key Term", status.term),
        ("Install Time", status.install_time or "unknown"),
        ("Encryptions (at most)", status.encryptions),
        ("Terms kept", f"{status.terms}, from {status.oldest_term}"),
        ("Rotation by age", f"{policy.interval_s} s" if policy.interval_s else "off"),
        ("Rotation by count", policy.max_encryptions),
    ]
    if at is None:
        rows.append(("Re-encryption", "none so far" if policy.reencrypt else "off"))
    else:
        state = "finished" if at.finished else "under way"
        rows.append(
            ("Re-encryption", f"to term {at.target_term} {state}: {at.scanned} records seen, {at.rewritten} rewritten")
        )
    app.show(facts, lambda: table(("Key", "Value"), rows))
