"""Mount flags and tables that `holdfast secrets` and `holdfast auth` share."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, TypeVar

import click

from holdfast.client.cli.output import table

F = TypeVar("F", bound=Callable[..., Any])

_NON_HMAC_HELP = "Key whose value is not HMAC'd in the audit log. Can be repeated."

_SETTINGS = (
    click.option(
        "--default-lease-ttl",
        default=None,
        metavar="DURATION",
        help='Default lease TTL, or "system" for the cluster\'s default.',
    ),
    click.option(
        "--max-lease-ttl",
        default=None,
        metavar="DURATION",
        help='Maximum lease TTL, or "system" for the cluster\'s maximum.',
    ),
    click.option(
        "--listing-visibility",
        default=None,
        type=click.Choice(["unauth", "hidden"]),
        help="Whether unauthenticated clients can list the mount.",
    ),
    click.option("--audit-non-hmac-request-keys", multiple=True, metavar="NAME", help=_NON_HMAC_HELP),
    click.option("--audit-non-hmac-response-keys", multiple=True, metavar="NAME", help=_NON_HMAC_HELP),
)

token_type_option = click.option(
    "--token-type",
    default=None,
    type=click.Choice(["default-service", "default-batch", "service", "batch"]),
    help="Type of token that logins issue.",
)

_LOCKOUT = (
    click.option(
        "--user-lockout-threshold", type=click.IntRange(0), metavar="N", help="Failed logins that lock a user out."
    ),
    click.option("--user-lockout-duration", metavar="DURATION", help="How long a user stays locked out."),
    click.option(
        "--user-lockout-counter-reset-duration",
        metavar="DURATION",
        help="Time without a failed login after which the count resets.",
    ),
    click.option("--user-lockout-disable/--no-user-lockout-disable", default=None, help="Never lock users out."),
)

local_option = click.option(
    "--local", is_flag=True, help="Do not replicate the mount's data; each cluster keeps its own."
)


def mount_settings(command: F) -> F:
    """Add the flags for a mount's tunable settings."""
    for option in reversed(_SETTINGS):
        command = option(command)
    return command


def lockout_settings(command: F) -> F:
    """Add the flags for an auth method's user lockout."""
    for option in reversed(_LOCKOUT):
        command = option(command)
    return command


def given_settings(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request parameters for the flags that were set."""
    settings: dict[str, Any] = {}
    for name, value in flags.items():
        if value in (None, ()):
            continue
        if name.startswith("user_lockout_"):
            settings.setdefault("user_lockout_config", {})[name.removeprefix("user_")] = value
        else:
            settings[name] = list(value) if isinstance(value, tuple) else value
    return settings


def mount_table(mounts: Mapping[str, Any], *, detailed: bool) -> str:
    """Format mounts as a table. `detailed` adds their settings."""
    headings = ["Path", "Type", "Accessor", "Description"]
    rows = []
    for path, mount in sorted(mounts.items()):
        row = [path, mount["type"], mount["accessor"], mount["description"]]
        if detailed:
            config = mount.get("config") or {}
            ttls = [config.get(name) or "system" for name in ("default_lease_ttl", "max_lease_ttl")]
            listing = config.get("listing_visibility") or "hidden"
            row += [*ttls, config.get("token_type") or "", listing, mount.get("options"), mount.get("uuid")]
            row.append("local" if mount.get("local") else "replicated")
        rows.append(row)
    if detailed:
        headings += ["Default TTL", "Max TTL", "Token Type", "Listing", "Options", "UUID", "Replication"]
    return table(headings, rows)
