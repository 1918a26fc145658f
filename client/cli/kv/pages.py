"""Runs the paged `sys/kv` requests of `holdfast kv copy`, `move` and `restore`."""

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.output.formats import plain
from holdfast.proto.errors import Conflict

if TYPE_CHECKING:
    from holdfast.client.sync import Client

preview_option = click.option(
    "--preview", "--dry-run", "preview", is_flag=True, help="Show what would be done, without changing anything."
)


def pages(client: Client, path: str, parameters: Mapping[str, Any]) -> Iterator[dict[str, Any]]:
    """Send a request until its response has no `next`, and yield the data of each response, with its `warnings`.

    A page is one transaction. If it keeps conflicting with other writes, each further page has one secret.
    """
    request = dict(parameters)
    while True:
        try:
            response = client.logical.write(path, request)
        except Conflict:
            if request.get("limit") == 1:
                raise
            request["limit"] = 1
            continue
        page: dict[str, Any] = {**(response.data or {}), "warnings": response.warnings}
        yield page
        if not page["next"]:
            return
        request["after"] = page["next"]


def select_paths(app: App, mount: str, source: str, *others: str, recursive: bool) -> list[str]:
    """Check the paths of a command, and return them with the value of -mount in front.

    If `source` is a folder or a mount, each path ends in a slash, by which the node recognizes that.
    """
    paths = [f"{mount.strip('/')}/{path.lstrip('/')}".lstrip("/") for path in (source, *others)]
    is_folder = recursive or paths[0].endswith("/") or not paths[0]
    if not is_folder:
        check_paths(app, PathUse.CHANGE, source, *others, mount=mount)
        return paths
    check_paths(app, PathUse.RECURSIVE, source, *others, mount=mount, folder_flag="" if recursive else "-recursive")
    return [f"{path.removesuffix('/')}/" for path in paths]


def print_line(app: App, text: str) -> None:
    """Print a line of progress that contains stored names, unless the format is JSON or YAML."""
    app.print_message(plain(text))


def count_secrets(count: int) -> str:
    """Format a number of secrets, such as "1 secret"."""
    return f"{count} secret{'' if count == 1 else 's'}"


def format_versions(versions: list[int]) -> str:
    """Name versions, such as "versions 1, 2"."""
    return f"version{'s' if len(versions) > 1 else ''} {', '.join(map(str, versions))}"
