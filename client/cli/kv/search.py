"""`holdfast kv search`."""

from collections.abc import Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.flags import mount_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.kv import requests
from holdfast.client.cli.kv.pages import print_line
from holdfast.client.cli.kv.paths import connect, short_path_hint
from holdfast.client.cli.kv.requests import SecretLocation
from holdfast.client.cli.output.formats import Format
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound

if TYPE_CHECKING:
    from holdfast.client.sync import Client


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.kv_paths)
@click.argument("words", nargs=-1, required=True)
@click.option(
    "--in",
    "search_in",
    type=click.Choice(["all", "names", "metadata"]),
    default="all",
    show_default=True,
    help="Search the names, the custom metadata, or both.",
)
@click.option("--limit", type=click.IntRange(1), metavar="N", help="Stop after N matches.")
@mount_option
@pass_app
def search(app: App, path: str, words: tuple[str, ...], search_in: str, limit: int | None, mount: str) -> None:
    """Search secret names and custom metadata.

    Finds the secrets at any depth below PATH whose path or custom metadata contains all WORDS, ignoring case. Values
    are never searched. Only folders that the token may list, and metadata that it may read, are searched.

    \b
    Examples:
      holdfast kv search secret/ postgres
      holdfast kv search -in=metadata secret/shop owner=payments
    """
    check_paths(app, PathUse.LIST, path, mount=mount)
    if not "".join(words).strip():
        raise LocalError("the words to search for are empty.", field="words")
    matches = []
    with connect(app, mount, path, whole_mount=True) as (client, location):
        for match in islice(_matches(client, location, {"search": " ".join(words), "search_in": search_in}), limit):
            matches.append(match)
            pairs = match["custom_metadata"].items() if match["matched"] == "metadata" else ()
            print_line(app, "    ".join([match["path"], *(f"{key}={value}" for key, value in pairs)]))
    if not matches:
        raise NotFound(f"no secret below {location.path}/ matches. {short_path_hint(location)}".rstrip())
    if app.format is not Format.TABLE:
        app.show(matches, str)


def _matches(client: Client, location: SecretLocation, parameters: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the matches as their pages arrive, each with its full path."""
    while True:
        page = requests.list_keys(location, parameters).send(client).data or {}
        for match in page["matches"]:
            yield {**match, "path": f"{location.path}/{match['path']}"}
        if not page["next"]:
            return
        parameters = {**parameters, "after": page["next"]}
