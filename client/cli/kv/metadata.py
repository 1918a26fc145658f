"""`holdfast kv metadata`: a secret's metadata and retention settings."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import field_option, mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.kv.paths import SecretLocation, connect, mount_and_path, warn_of_api_path
from holdfast.client.cli.output.errors import reading
from holdfast.client.cli.output.formats import Format, pairs, section, table, timestamp
from holdfast.client.cli.output.responses import envelope
from holdfast.client.durations import format_duration, parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.results import KvAuthor, KvMetadata
    from holdfast.client.sync import Client

F = TypeVar("F", bound=Callable[..., Any])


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
    with connect(app, mount, path, versioned=True) as (client, location), reading(location.api_path("metadata")):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.get_metadata(app, client, location, field)
            return
        stored = client.kv.get_metadata(location.name, mount=location.mount)
    facts = _facts(stored)
    if field:
        app.show_field(facts, field)
    else:
        app.show(envelope(None, facts), lambda: _text(facts))


_MAX_VERSIONS = "Number of versions to keep (0: the default, 10)."
_DELETE_AFTER = "Soft-delete new versions after this duration, e.g. 720h (0: never)."

_SETTINGS = (
    click.option("--max-versions", type=click.IntRange(0), metavar="N", help=_MAX_VERSIONS),
    click.option("--cas-required/--no-cas-required", default=None, help="Require -cas on every write to the secret."),
    click.option("--delete-version-after", metavar="DURATION", help=_DELETE_AFTER),
)


def _settings_options(command: F) -> F:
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
    mount_and_path(mount, path)
    custom, settings = _custom(custom_metadata), _parse_settings(options)
    with connect(app, mount, path, versioned=True) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            chosen = {**options, "custom_metadata": custom or None}
            vault_kv.write(
                app, client, location, "metadata", {name: value for name, value in chosen.items() if value is not None}
            )
            return
        client.kv.put_metadata(location.name, custom_metadata=custom or None, mount=location.mount, **settings)
    warn_of_api_path(app, location)
    app.print_message("Metadata written.")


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
    mount_and_path(mount, path)
    changes = {name: value for name, value in options.items() if value is not None}
    if custom := {**_custom(custom_metadata), **dict.fromkeys(remove_custom_metadata)}:
        changes["custom_metadata"] = custom
    if not changes and not app.follows(Difference.NOTHING_TO_DO):
        raise LocalError(
            "specify a change, such as -custom-metadata=key=value or -max-versions=N.", field="custom_metadata"
        )
    _parse_settings(options)
    with connect(app, mount, path, versioned=True) as (client, location):
        try:
            client.logical.patch(f"{location.mount}/metadata/{location.name}", changes)
        except (PermissionDenied, Unimplemented) as denial:
            if app.follows(Difference.REQUESTS):
                raise
            _read_and_write(app, client, location, changes, denial)
    if app.format is Format.TABLE:
        app.print_message("Metadata written.", vault=f"Success! Data written to: {location.api_path('metadata')}")


def _read_and_write(
    app: App,
    client: Client,
    location: SecretLocation,
    changes: dict[str, Any],
    denial: PermissionDenied | Unimplemented,
) -> None:
    """Patch by reading and writing, for tokens without the "patch" capability and for older nodes.

    With a concurrent update, the last writer wins.
    """
    settings = _parse_settings(
        {name: changes.get(name) for name in ("max_versions", "cas_required", "delete_version_after")}
    )
    try:
        if custom := changes.get("custom_metadata"):
            with app.preparing(client) as reader:
                stored = reader.kv.get_metadata(location.name, mount=location.mount).custom_metadata
            custom = {name: value for name, value in {**stored, **custom}.items() if value is not None}
        client.kv.put_metadata(location.name, custom_metadata=custom, mount=location.mount, **settings)
    except PermissionDenied:
        raise denial from None


def _parse_settings(options: Mapping[str, Any]) -> dict[str, Any]:
    """Convert the settings to client arguments. Raises LocalError for an invalid duration."""
    after = options["delete_version_after"]
    if after is None:
        return dict(options)
    return {**options, "delete_version_after": parse_duration(after, field="-delete-version-after")}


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
    mount_and_path(mount, path)
    app.confirm("This permanently deletes the secret and all its versions.", yes=yes)
    with connect(app, mount, path, versioned=True) as (client, location):
        if app.follows(Difference.OUTPUT):
            client.logical.delete(location.api_path("metadata"))
            click.echo(f"Success! Data deleted (if it existed) at: {location.api_path('metadata')}")
            return
        client.kv.delete_metadata(location.name, mount=location.mount)
    warn_of_api_path(app, location)
    app.print_message("Deleted the secret and all its versions.")


def _facts(stored: KvMetadata) -> dict[str, Any]:
    return {
        "cas_required": stored.cas_required,
        "created_time": timestamp(stored.created_time),
        "current_version": stored.current_version,
        "custom_metadata": dict(stored.custom_metadata) or None,
        "delete_version_after": format_duration(stored.delete_version_after),
        "last_updated_by": _author(stored.last_updated_by),
        "max_versions": stored.max_versions,
        "oldest_version": stored.oldest_version,
        "updated_time": timestamp(stored.updated_time),
        "versions": {
            str(version.version): {
                "created_time": timestamp(version.created_time),
                "deletion_time": timestamp(version.deletion_time) or "",
                "destroyed": version.destroyed,
                "created_by": _author(version.created_by),
                "deleted_by": _author(version.deleted_by),
            }
            for version in stored.versions
        },
    }


def _author(author: KvAuthor | None) -> dict[str, str] | None:
    return None if author is None else {name: value for name, value in vars(author).items() if value}


def _actor(author: dict[str, str] | None) -> str | None:
    """Name an author. The importer of a version did not write it."""
    if author is None:
        return None
    name = author.get("actor") or author.get("entity_id")
    return f"imported by {name}" if author.get("operation") == "import" else name


def _text(facts: dict[str, Any]) -> str:
    facts = facts | {"last_updated_by": _actor(facts["last_updated_by"])}
    general = pairs({key: value for key, value in facts.items() if key != "versions" and value is not None})
    headings = ["Version", "Created", "Deleted", "Destroyed", "Created By", "Deleted By"]
    rows = [
        [
            number,
            facts_of["created_time"],
            facts_of["deletion_time"] or None,
            facts_of["destroyed"],
            _actor(facts_of["created_by"]),
            _actor(facts_of["deleted_by"]),
        ]
        for number, facts_of in facts["versions"].items()
    ]
    width = max(len(line) for line in general.splitlines())
    parts = [("Metadata", general), ("Versions", table(headings, rows))]
    return "\n\n".join(f"{section(title, width)}\n{text}" for title, text in parts)
