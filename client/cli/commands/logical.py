"""`holdfast read|write|patch|list|delete`: generic operations on API paths."""

import sys
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.logical import logical_dialect
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import field_option, raw_format_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.paths import check_api_path
from holdfast.client.cli.output.auth_output import show_auth
from holdfast.client.cli.output.errors import reading
from holdfast.client.cli.output.formats import pairs, to_json
from holdfast.client.cli.output.responses import envelope, lease_rows
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import FailedPrecondition, NotFound

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse

_path = click.argument("path", shell_complete=completers.any_path)
_data = click.argument("data", nargs=-1, shell_complete=completers.data)
_snapshot_id = click.option("--snapshot-id", default="", metavar="ID", help="Read from this loaded snapshot.")


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@field_option
@raw_format_option
@_snapshot_id
@pass_app
def read(app: App, path: str, data: tuple[str, ...], field: str, snapshot_id: str) -> None:
    """Read data from an API path.

    \b
    Examples:
      holdfast read auth/token/lookup-self
      holdfast read -format=json secret/data/myapp/db
    """
    parameters = app.data(data).fields | ({"read_snapshot_id": snapshot_id} if snapshot_id else {})
    if app.settings.get("format") == "raw":
        _print_body(app, path, parameters)
        return
    dialect = logical_dialect(app)
    with reading(path.strip("/")), dialect.connect(path, "get") as client:
        response = client.logical.read(path, parameters)
        if not dialect.has_result(response):
            raise NotFound("no data exists at this path.")
    show_response(app, response, field)


def _print_body(app: App, path: str, parameters: dict[str, Any]) -> None:
    from holdfast.client.cli.vault.client import Request

    request = Request("read", path, parameters)
    if not (app.vault_name or app.shows_requests):  # Vault's API would return a wrapping token as the body
        request = request._replace(headers=(("X-Holdfast-Approval", "never"),))
    try:
        app.vault_client().download(request, sys.stdout.buffer.write)
    except FailedPrecondition as error:
        if "approval" not in error.details:
            raise
        with app.quiet_client() as client:
            click.echo(to_json(envelope(client.logical.read(path, parameters))))


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@click.option("-f", "--force", is_flag=True, help="Allow a write without data.")
@click.option("--yes", is_flag=True, help="Let the write reset the stored restrictions that it omits, without asking.")
@field_option
@pass_app
def write(app: App, path: str, data: tuple[str, ...], field: str, *, force: bool, yes: bool) -> None:
    """Write data to an API path.

    Data arguments have the same syntax as in `holdfast kv put`. `holdfast write` exits with 2 if the response says that
    a signature or a code is not valid.

    \b
    Examples:
      holdfast write secret/data/myapp/db @request.json
      holdfast write -force sys/step-down
    """
    if not data and not force:
        raise LocalError("no data was given. Use key=value, or add -force to write without data.", field="data")
    path = check_api_path(app, path)
    parameters = app.data(data).fields
    response = logical_dialect(app).write(path, parameters, yes=yes)
    show_response(app, response, field, done="Written.", vault=f"Success! Data written to: {path.strip('/')}")
    if not app.follows(Difference.NEGATIVE_RESULT) and _is_failed_verification(response.data or {}):
        raise FailedPrecondition("the verification failed: what was checked is not valid.")


def _is_failed_verification(data: dict[str, Any]) -> bool:
    """Return whether a response, or an item of its batch, says that a signature, a code or a token is not valid."""
    batch = data.get("batch_results")
    results = [data, *(batch if isinstance(batch, list) else ())]
    is_inactive = str(data.get("body")).startswith('{"active":false')  # an identity token's introspection, as raw JSON
    return is_inactive or any(isinstance(result, dict) and result.get("valid") is False for result in results)


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@click.option("-f", "--force", is_flag=True, help="Allow a patch without data.")
@field_option
@pass_app
def patch(app: App, path: str, data: tuple[str, ...], field: str, *, force: bool) -> None:
    """Update part of the data at an API path.

    Requires the "patch" capability. Data arguments have the same syntax as in `holdfast kv put`.

    \b
    Example:
      holdfast patch secret/data/myapp/db @request.json
    """
    if not data and not force:
        raise LocalError("no data was given. Use key=value, key=@file, key=- or @file.json.", field="data")
    path = check_api_path(app, path)
    parameters = app.data(data).fields
    with logical_dialect(app).connect(path, "patch") as client:
        response = client.logical.patch(path, parameters, ignore_unknown=True)
    show_response(app, response, field, done="Changed.", vault=f"Success! Data written to: {path.strip('/')}")


@click.command("list", cls=Command, context_settings=SETTINGS)
@_path
@_data
@click.option("--detailed", is_flag=True, help="Also show the details that the path has for each key.")
@_snapshot_id
@pass_app
def list_(app: App, path: str, data: tuple[str, ...], snapshot_id: str, *, detailed: bool) -> None:
    """List the keys under an API path.

    \b
    Examples:
      holdfast list secret/metadata/myapp
      holdfast list secret/metadata/myapp limit=10 after=db
    """
    parameters = app.data(data).fields | ({"read_snapshot_id": snapshot_id} if snapshot_id else {})
    dialect = logical_dialect(app)
    with reading(path.strip("/")), dialect.connect(path, "list") as client:
        dialect.show_keys(lambda: client.logical.list(path, parameters), path.strip("/"), detailed=detailed)


@click.command(cls=Command, context_settings=SETTINGS)
@_path
@_data
@field_option
@pass_app
def delete(app: App, path: str, data: tuple[str, ...], field: str) -> None:
    """Delete the data at an API path.

    \b
    Example:
      holdfast delete secret/data/myapp/db
    """
    path = check_api_path(app, path)
    parameters = app.data(data).fields
    dialect = logical_dialect(app)
    with dialect.connect(path, "delete") as client:
        response = client.logical.delete(path, parameters)
    dialect.show_deleted(response, path.strip("/"), field)


def show_response(app: App, response: LogicalResponse, field: str, *, done: str = "", vault: str = "") -> None:
    """Print an engine's response. `done` is the message for a response without data, and `vault` is Vault's."""
    if app.follows(Difference.OUTPUT):
        from holdfast.client.cli.vault.output import show_secret

        show_secret(app, response, field, done=vault)
        return
    if response.auth:  # a login
        show_auth(app, response, field)
        return
    rows = lease_rows(response) | (response.data or {})
    if field:
        app.show_field(rows, field)
        return
    if response.auth is not None:
        rows |= {name: value for name, value in response.auth.items() if value not in (None, "")}
    app.show(envelope(response), lambda: pairs(rows) if rows else done or "No data.")
