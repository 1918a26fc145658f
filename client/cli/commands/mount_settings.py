"""Mount flags and requests that `holdfast secrets` and `holdfast auth` share."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.dialects.mounts import mounts_dialect
from holdfast.client.cli.input.data import named_values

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
    click.option(
        "--passthrough-request-headers",
        multiple=True,
        metavar="NAME",
        help="Request header that a binary plugin receives. Can be repeated.",
    ),
    click.option(
        "--allowed-response-headers",
        multiple=True,
        metavar="NAME",
        help="Response header that a binary plugin may set. Can be repeated.",
    ),
    click.option("--plugin-version", metavar="VERSION", help="Version of the binary plugin in the catalog."),
    click.option(
        "--trim-request-trailing-slashes/--no-trim-request-trailing-slashes",
        default=None,
        help="Accept KV writes to a path that ends in a slash.",
    ),
    click.option(
        "--allowed-managed-keys", metavar="NAME", multiple=True, help="A key in the HSM to sign with. Repeatable."
    ),
    # These are only stored.
    click.option("--delegated-auth-accessors", multiple=True, hidden=True),
    click.option("--force-no-cache", is_flag=True, default=None, hidden=True),
    click.option("--identity-token-key", hidden=True),
)

_PLUGIN_OPTIONS = (
    click.option("--options", multiple=True, metavar="NAME=VALUE", help="Plugin-specific option. Can be repeated."),
    click.option("--version", default="", metavar="NUMBER", help="Shorthand for -options=version=NUMBER."),
)

_CREATION = (
    click.option("--local", is_flag=True, help="Do not replicate the mount's data; each cluster keeps its own."),
    click.option("--plugin-name", default="", hidden=True),  # the type, if TYPE is "plugin"
    click.option("--seal-wrap", is_flag=True, hidden=True),
    click.option("--external-entropy-access", is_flag=True, hidden=True),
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


def mount_settings[F: Callable[..., Any]](command: F) -> F:
    """Add the flags for a mount's tunable settings."""
    for option in reversed((*_PLUGIN_OPTIONS, *_SETTINGS)):
        command = option(command)
    return command


def lockout_settings[F: Callable[..., Any]](command: F) -> F:
    """Add the flags for an auth method's user lockout."""
    for option in reversed(_LOCKOUT):
        command = option(command)
    return command


def creation_settings[F: Callable[..., Any]](command: F) -> F:
    """Add the flags for what is fixed when a mount is enabled."""
    for option in reversed(_CREATION):
        command = option(command)
    return command


def enabling_parameters(type_: str, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters of the request that enables a mount."""
    config = _given_settings(flags)
    plugin_name = config.pop("plugin_name")
    parameters = {"type": plugin_name if type_ == "plugin" and plugin_name else type_}
    parameters["description"] = config.pop("description")
    for name in ("local", "seal_wrap", "external_entropy_access", "options"):
        if value := config.pop(name, None):
            parameters[name] = value
    return parameters | ({"config": config} if config else {})


def tuning_parameters(app: App, flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters of the request that tunes a mount. Raises LocalError if there are none."""
    parameters = _given_settings(flags)
    mounts_dialect(app).check_tuning(parameters)
    return parameters


def move_mount(app: App, kind: str, source: str, destination: str) -> None:
    """Move a mount, and print the result. kind: Vault's words for the mount."""
    migration = app.write("sys/remount", {"from": source, "to": destination}).get("migration_id")
    text = f"{kind} {source.strip('/')}/ to {destination.strip('/')}/, with migration ID {migration}"
    app.print_target()
    app.print_message(
        f"Moved to {destination.strip('/')}/.", vault=f"Started moving {text}\nSuccess! Finished moving {text}"
    )


def _given_settings(flags: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request parameters for the flags that were set."""
    options = named_values(flags["options"], "options as name=value", field="-options")
    if flags["version"]:
        options["version"] = flags["version"]
    settings: dict[str, Any] = {"options": options} if options else {}
    for name, value in flags.items():
        if value in (None, ()) or name in ("options", "version"):
            continue
        if name.startswith("user_lockout_"):
            settings.setdefault("user_lockout_config", {})[name.removeprefix("user_")] = value
        else:
            settings[name] = list(value) if isinstance(value, tuple) else value
    return settings
