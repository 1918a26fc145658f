"""`holdfast read|write|patch|list|delete`: any engine by path."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, field_option, pass_app
from holdfast.client.cli.auth_output import show_auth
from holdfast.client.cli.completion import completers
from holdfast.client.cli.output import pairs, table
from holdfast.client.cli.responses import envelope, lease_rows
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import HoldfastError, NotFound

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse
    from holdfast.client.sync import Client

_path = click.argument("path", shell_complete=completers.any_path)
_data = click.argument("data", nargs=-1, shell_complete=completers.data)


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@field_option
@pass_app
def read(app: App, path: str, data: tuple[str, ...], field: str) -> None:
    """Read any path.

    \b
    Examples:
      holdfast read auth/token/lookup-self
      holdfast read -format=json secret/data/myapp/db
    """
    given = app.data(data).members
    with app.client() as client, _pointing_to_kv(app, client, path, "get"):
        answer = client.logical.read(path, given)
    if answer.data is None:
        raise NotFound("there is nothing at this path.")
    show_answer(app, answer, field)


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@click.option("-f", "--force", is_flag=True, help="Write without data.")
@field_option
@pass_app
def write(app: App, path: str, data: tuple[str, ...], force: bool, field: str) -> None:  # noqa: FBT001
    """Write to any path; data as in `holdfast kv put`.

    \b
    Examples:
      holdfast write secret/data/myapp/db @request.json
      holdfast write -force sys/step-down
    """
    if not data and not force:
        raise LocalError("no data was given. Write key=value, or add -force to write without any.", field="data")
    given = app.data(data).members
    with app.client() as client, _pointing_to_kv(app, client, path, "put"):
        answer = client.logical.write(path, given)
    show_answer(app, answer, field, done="Written.")


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@field_option
@pass_app
def patch(app: App, path: str, data: tuple[str, ...], field: str) -> None:
    """Change a part of what any path holds; data as in `holdfast kv put`. Needs the capability "patch".

    \b
    Example:
      holdfast patch secret/data/myapp/db @request.json
    """
    if not data:
        raise LocalError("no data was given. Write key=value, key=@file, key=- or @file.json.", field="data")
    given = app.data(data).members
    with app.client() as client, _pointing_to_kv(app, client, path, "patch"):
        answer = client.logical.patch(path, given)
    show_answer(app, answer, field, done="Changed.")


@click.command("list", cls=Command, context_settings=SETTINGS)
@_path
@_data
@pass_app
def list_(app: App, path: str, data: tuple[str, ...]) -> None:
    """List the names below any path.

    \b
    Examples:
      holdfast list secret/metadata/myapp
      holdfast list secret/metadata/myapp limit=10 after=db
    """
    given = app.data(data).members
    with app.client() as client, _pointing_to_kv(app, client, path, "list"):
        answer = client.logical.list(path, given)
    keys = (answer.data or {}).get("keys")
    if not isinstance(keys, list) or not keys:
        raise NotFound("there are no names below this path.")
    names = sorted(str(key) for key in keys)
    app.show(names, lambda: table(["Keys"], [[name] for name in names]))


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@field_option
@pass_app
def delete(app: App, path: str, data: tuple[str, ...], field: str) -> None:
    """Delete any path.

    \b
    Example:
      holdfast delete secret/data/myapp/db
    """
    given = app.data(data).members
    with app.client() as client, _pointing_to_kv(app, client, path, "delete"):
        answer = client.logical.delete(path, given)
    show_answer(app, answer, field, done="Deleted.")


@contextmanager
def _pointing_to_kv(app: App, client: Client, path: str, command: str) -> Iterator[None]:
    """Says what to type when a path of `holdfast kv` is used as it is: there it lies below `data/` and others."""
    try:
        yield
    except NotFound:
        with_versions = path_of_api(app, client, path, listed=command == "list")
        if with_versions is None:
            raise
        mount, lies_at = with_versions
        raise NotFound(
            f"secrets at {mount} have versions, and other paths: use `holdfast kv {command} {path}` or the path"
            f" {lies_at}."
        ) from None


def path_of_api(app: App, client: Client, path: str, *, listed: bool = False) -> tuple[str, str] | None:
    """For a path as `holdfast kv` takes it, in a mount with versions: that mount, and the path by which the API and
    policies know the secret. None for every other path."""
    try:
        with app.preparing(client) as reading:
            mount = reading.logical.read(f"sys/internal/ui/mounts/{path.strip('/')}").data or {}
    except HoldfastError:
        return None
    mounted = str(mount.get("path", ""))
    below = f"{path.strip('/')}/".removeprefix(mounted)
    if mount.get("type") != "kv" or mount["options"].get("version") == "1" or below.startswith(_OF_VERSIONS):
        return None
    return mounted, f"{mounted}{'metadata' if listed else 'data'}/{below}".rstrip("/")


_OF_VERSIONS = ("config/", "data/", "delete/", "destroy/", "metadata/", "subkeys/", "undelete/")


def show_answer(app: App, answer: LogicalResponse, field: str, *, done: str = "") -> None:
    """Show an engine's answer. done: what to say of one without data."""
    if answer.auth:  # a login
        show_auth(app, answer, field)
        return
    rows = lease_rows(answer) | (answer.data or {})
    if field:
        app.show_field(rows, field)
        return
    if answer.auth is not None:
        rows |= {name: value for name, value in answer.auth.items() if value not in (None, "")}
    app.show(envelope(answer), lambda: pairs(rows) if rows else done or "No data.")
