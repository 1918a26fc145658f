"""`holdfast kv metadata`: what is known about a secret except its data, and how it is kept."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any, TypeVar

import click

from holdfast.client.cli.app import SETTINGS, App, Group, field_option, mount_option, pass_app, yes_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import named_values
from holdfast.client.cli.kv.paths import Place, locate_versioned, mount_and_path
from holdfast.client.cli.output import pairs, section, table, timestamp
from holdfast.client.cli.responses import envelope
from holdfast.client.durations import format_duration, parse_duration
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import PermissionDenied, Unimplemented

if TYPE_CHECKING:
    from holdfast.client.results import KvMetadata
    from holdfast.client.sync import Client

F = TypeVar("F", bound=Callable[..., Any])


@click.group(cls=Group, context_settings=SETTINGS)
def metadata() -> None:
    """Read and change a secret's metadata, or remove the secret whole.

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
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        known = client.kv.get_metadata(place.name, mount=place.mount)
    facts = _facts(known)
    if field:
        app.show_field(facts, field)
    else:
        app.show(envelope(None, facts), lambda: _text(facts))


_MAX_VERSIONS = "How many versions are kept; 0: the default, 10."
_DELETE_AFTER = "Delete new versions at this age, e.g. 720h; 0: never."

_SETTINGS = (
    click.option("--max-versions", type=click.IntRange(0), metavar="N", help=_MAX_VERSIONS),
    click.option("--cas-required/--no-cas-required", default=None, help="Refuse puts without -cas."),
    click.option("--delete-version-after", metavar="DURATION", help=_DELETE_AFTER),
)


def _how_it_is_kept(command: F) -> F:
    """The flags that say how a secret is kept."""
    for option in reversed(_SETTINGS):
        command = option(command)
    return command


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@_how_it_is_kept
@click.option(
    "--custom-metadata", multiple=True, metavar="KEY=VALUE", help="Replaces the custom metadata; may be repeated."
)
@mount_option
@pass_app
def put(app: App, /, path: str, custom_metadata: tuple[str, ...], mount: str, **kept: Any) -> None:
    """Change how a secret is kept; what is not mentioned stays as it is.

    \b
    Example:
      holdfast kv metadata put -max-versions=20 -custom-metadata=owner=payments secret/myapp/db
    """
    mount_and_path(mount, path)
    custom, settings = _custom(custom_metadata), _checked(kept)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        client.kv.put_metadata(place.name, custom_metadata=custom or None, mount=place.mount, **settings)
    app.say("Metadata written.")


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@_how_it_is_kept
@click.option("--custom-metadata", multiple=True, metavar="KEY=VALUE", help="Set this key; may be repeated.")
@click.option("--remove-custom-metadata", multiple=True, metavar="KEY", help="Remove this key; may be repeated.")
@mount_option
@pass_app
def patch(
    app: App,
    /,
    path: str,
    custom_metadata: tuple[str, ...],
    remove_custom_metadata: tuple[str, ...],
    mount: str,
    **kept: Any,
) -> None:
    """Change some of what is known about a secret and leave the rest as it is. Needs the capability "patch".

    \b
    Examples:
      holdfast kv metadata patch -custom-metadata=owner=payments -remove-custom-metadata=team secret/myapp/db
      holdfast kv metadata patch -max-versions=20 secret/myapp/db
    """
    mount_and_path(mount, path)
    changes = {name: value for name, value in kept.items() if value is not None}
    if custom := {**_custom(custom_metadata), **dict.fromkeys(remove_custom_metadata)}:
        changes["custom_metadata"] = custom
    if not changes:
        raise LocalError("say what to change: -custom-metadata=key=value or -max-versions=N.", field="custom_metadata")
    _checked(kept)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        try:
            client.logical.patch(f"{place.mount}/metadata/{place.name}", changes)
        except (PermissionDenied, Unimplemented) as refused:
            _read_and_write(app, client, place, changes, refused)
    app.say("Metadata written.")


def _read_and_write(
    app: App, client: Client, place: Place, changes: dict[str, Any], refused: PermissionDenied | Unimplemented
) -> None:
    """For a token without the capability "patch", and a node of an earlier version. When somebody else changes it in
    between, the last one to write wins."""
    settings = _checked({name: changes.get(name) for name in ("max_versions", "cas_required", "delete_version_after")})
    try:
        if custom := changes.get("custom_metadata"):
            with app.preparing(client) as reading:
                known = reading.kv.get_metadata(place.name, mount=place.mount).custom_metadata
            custom = {name: value for name, value in {**known, **custom}.items() if value is not None}
        client.kv.put_metadata(place.name, custom_metadata=custom, mount=place.mount, **settings)
    except PermissionDenied:
        raise refused from None


def _checked(kept: Mapping[str, Any]) -> dict[str, Any]:
    """How a secret is to be kept, as the client takes it. Raises LocalError for what is no duration."""
    after = kept["delete_version_after"]
    if after is None:
        return dict(kept)
    return {**kept, "delete_version_after": parse_duration(after, field="-delete-version-after")}


def _custom(given: tuple[str, ...]) -> dict[str, str]:
    return named_values(given, "-custom-metadata=key=value", field="custom_metadata")


@metadata.command(context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@mount_option
@yes_option
@pass_app
def delete(app: App, path: str, mount: str, yes: bool) -> None:  # noqa: FBT001
    """Remove a secret whole: all versions and their metadata, for good.

    \b
    Example:
      holdfast kv metadata delete secret/myapp/db
    """
    mount_and_path(mount, path)
    app.confirm("This removes the secret with all its versions for good.", yes=yes)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        client.kv.delete_metadata(place.name, mount=place.mount)
    app.say("The secret and all its versions are gone.")


def _facts(known: KvMetadata) -> dict[str, Any]:
    return {
        "cas_required": known.cas_required,
        "created_time": timestamp(known.created_time),
        "current_version": known.current_version,
        "custom_metadata": dict(known.custom_metadata) or None,
        "delete_version_after": format_duration(known.delete_version_after),
        "max_versions": known.max_versions,
        "oldest_version": known.oldest_version,
        "updated_time": timestamp(known.updated_time),
        "versions": {
            str(version.version): {
                "created_time": timestamp(version.created_time),
                "deletion_time": timestamp(version.deletion_time) or "",
                "destroyed": version.destroyed,
            }
            for version in known.versions
        },
    }


def _text(facts: dict[str, Any]) -> str:
    general = pairs({key: value for key, value in facts.items() if key != "versions" and value is not None})
    headings = ["Version", "Created", "Deleted", "Destroyed"]
    rows = [
        [number, facts_of["created_time"], facts_of["deletion_time"] or None, facts_of["destroyed"]]
        for number, facts_of in facts["versions"].items()
    ]
    width = max(len(line) for line in general.splitlines())
    parts = [("Metadata", general), ("Versions", table(headings, rows))]
    return "\n\n".join(f"{section(title, width)}\n{text}" for title, text in parts)
