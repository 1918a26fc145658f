"""`holdfast kv metadata`: a secret's metadata and retention settings."""

from collections.abc import Callable, Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.kv import kv_dialect
from holdfast.client.cli.flags import field_option, mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.input.paths import PathUse
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.common.durations import NEEDS_UNIT, lacks_unit


@click.group(cls=Group, context_settings=SETTINGS)
def metadata() -> None:
    """Read, change or delete a secret's metadata.

    \b
    Example:
      holdfast kv metadata get secret/myapp/db
    """


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@mount_option
@field_option
@pass_app
def get(app: App, path: str, mount: str, field: str) -> None:
    """Show a secret's metadata and its versions.

    \b
    Example:
      holdfast kv metadata get secret/myapp/db
    """
    kv_dialect(app, PathUse.READ, mount, path).get_metadata(field)


_MAX_VERSIONS = "Number of versions to keep (0: the default, 10)."
_DELETE_AFTER = "Soft-delete new versions after this duration, e.g. 720h (0: never)."

_SETTINGS = (
    click.option("--max-versions", type=click.IntRange(0), metavar="N", help=_MAX_VERSIONS),
    click.option("--cas-required/--no-cas-required", default=None, help="Require -cas on every write to the secret."),
    click.option("--delete-version-after", metavar="DURATION", help=_DELETE_AFTER),
)


def _settings_options[F: Callable[..., Any]](command: F) -> F:
    """Add the flags for a secret's retention and check-and-set settings."""
    for option in reversed(_SETTINGS):
        command = option(command)
    return command


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@_settings_options
@click.option(
    "--custom-metadata", multiple=True, metavar="KEY=VALUE", help="Replace the custom metadata. Can be repeated."
)
@mount_option
@pass_app
def put(app: App, /, path: str, custom_metadata: tuple[str, ...], mount: str, **options: Any) -> None:
    """Set a secret's metadata.

    Settings that you omit are unchanged.

    \b
    Example:
      holdfast kv metadata put -max-versions=20 -custom-metadata=owner=payments secret/myapp/db
    """
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    secret.put_metadata(_settings(options, _custom(custom_metadata)))


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@_settings_options
@click.option(
    "--custom-metadata", multiple=True, metavar="KEY=VALUE", help="Custom metadata key to set. Can be repeated."
)
@click.option(
    "--remove-custom-metadata", multiple=True, metavar="KEY", help="Custom metadata key to remove. Can be repeated."
)
@mount_option
@pass_app
def patch(
    app: App,
    /,
    path: str,
    custom_metadata: tuple[str, ...],
    remove_custom_metadata: tuple[str, ...],
    mount: str,
    **options: Any,
) -> None:
    """Update part of a secret's metadata.

    Uses the "patch" capability, and falls back to a read and a write without it.

    \b
    Examples:
      holdfast kv metadata patch -custom-metadata=owner=payments -remove-custom-metadata=team secret/myapp/db
      holdfast kv metadata patch -max-versions=20 secret/myapp/db
    """
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    secret.patch_metadata(_settings(options, {**_custom(custom_metadata), **dict.fromkeys(remove_custom_metadata)}))


def _settings(options: Mapping[str, Any], custom: Mapping[str, str | None]) -> dict[str, Any]:
    """Return the settings whose flags were used. Raises LocalError for an invalid duration."""
    if (lifetime := options["delete_version_after"]) is not None:
        flag = "-delete-version-after"
        if 0 < parse_duration(lifetime, field=flag).total_seconds() < 1:
            raise LocalError(f"{flag} must be at least one second.", field=flag)
        if lacks_unit(lifetime.strip()):
            raise LocalError(f"{flag} {NEEDS_UNIT}.", field=flag)
    settings = {**options, "custom_metadata": custom or None}
    return {name: value for name, value in settings.items() if value is not None}


def _custom(arguments: tuple[str, ...]) -> dict[str, str]:
    return named_values(arguments, "-custom-metadata=key=value", field="custom_metadata")


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@mount_option
@yes_option
@pass_app
def delete(app: App, path: str, mount: str, yes: bool) -> None:  # noqa: FBT001
    """Permanently delete a secret and all its versions.

    \b
    Example:
      holdfast kv metadata delete secret/myapp/db
    """
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    app.confirm("This permanently deletes the secret and all its versions.", yes=yes)
    secret.delete_metadata()
