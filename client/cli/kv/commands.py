"""`holdfast kv`: commands for the key/value secrets engine."""

import re
from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data_files import FORMATS, format_file
from holdfast.client.cli.dialects.kv import kv_dialect
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import field_option, mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.input.paths import PathUse
from holdfast.client.cli.kv.folders.options import is_recursive, permanent_option, recursive_option, since_option
from holdfast.client.cli.kv.pages import format_versions, preview_option
from holdfast.client.local_errors import LocalError


@click.group(cls=Group, context_settings=SETTINGS)
def kv() -> None:
    """Read, write and manage key/value secrets.

    \b
    Examples:
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv get -field=password secret/myapp/db
    """


kv.add_later(
    {
        "metadata": "holdfast.client.cli.kv.metadata:metadata",
        "search": "holdfast.client.cli.kv.search:search",
        "copy": "holdfast.client.cli.kv.transfer:copy",
        "move": "holdfast.client.cli.kv.transfer:move",
        "restore": "holdfast.client.cli.kv.restore:restore",
        "diff": "holdfast.client.cli.kv.comparing.diff:diff",
        "promote": "holdfast.client.cli.kv.comparing.promote:promote",
        "check": "holdfast.client.cli.kv.comparing.check:check",
        "export": "holdfast.client.cli.kv.folders.export:export",
        "import": "holdfast.client.cli.kv.folders.importing:import_",
    }
)


class Versions(click.ParamType[list[int]]):
    """Version numbers separated by commas."""

    name = "versions"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> list[int]:
        """Parse the version numbers, or fail with a usage error."""
        if isinstance(value, list):
            return value
        if not re.fullmatch(r"[1-9]\d{0,18}(,[1-9]\d{0,18})*", value):
            self.fail("expected comma-separated version numbers, such as 1,2", param, ctx)
        return [int(number) for number in value.split(",")]


_cas = click.option(
    "--cas",
    type=click.IntRange(0),
    metavar="N",
    help="Check-and-set: write only if the current version is N (0: new secret).",
)
_versions = click.option(
    "--versions",
    type=Versions(),
    multiple=True,
    metavar="N,N",
    help="Comma-separated version numbers. Can be repeated.",
)
_input_format = click.option(
    "--input-format",
    type=click.Choice(FORMATS),
    help="Format of the data in @file or -.  [default: by the file's name, otherwise json]",
)
_path = click.argument("path", shell_complete=completers.kv_paths)


@kv.command(context_settings=SETTINGS)
@_path
@click.argument("data", nargs=-1, shell_complete=completers.data)
@click.option("--binary", metavar="FILE", help="Store this file unchanged as the whole secret; - is standard input.")
@_input_format
@_cas
@mount_option
@field_option
@pass_app
def put(
    app: App,
    /,
    path: str,
    data: tuple[str, ...],
    binary: str | None,
    input_format: str | None,
    mount: str,
    field: str,
    **options: Any,
) -> None:
    """Write a new version of a secret.

    A value is literal, read from a file (key=@file), or read from standard input (key=-, which prompts without echo on
    a terminal). @file or - alone supplies the whole secret as JSON, dotenv or YAML. Use \\@ and \\- to start a
    literal value with @ or -.

    \b
    Examples:
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv put secret/myapp/tls key=@server.key cert=@server.crt
      holdfast kv put -cas=0 secret/myapp/db @db.json
      holdfast kv put secret/myapp/env @.env
    """
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    if binary is not None:
        from holdfast.client.cli.kv.binary import read_binary

        if data or input_format:
            raise LocalError("-binary supplies the whole secret. Omit the other data.", field="binary")
        fields = read_binary(binary)
    elif data:
        fields = _parse_secret(app, data, input_format)
    else:
        raise LocalError("no data was given. Use key=value, key=@file, key=- or @file.json.", field="data")
    secret.put(fields, _given(options), field)


@kv.command(context_settings=SETTINGS)
@_path
@click.argument("data", nargs=-1, shell_complete=completers.data)
@click.option("--remove-data", multiple=True, metavar="KEY", help="Key to remove from the secret. Can be repeated.")
@click.option(
    "--method",
    type=click.Choice(["patch", "rw"]),
    help='"patch" needs the patch capability; "rw" reads and then writes.  [default: patch, or rw if patch is denied]',
)
@_input_format
@_cas
@mount_option
@field_option
@pass_app
def patch(
    app: App,
    /,
    path: str,
    data: tuple[str, ...],
    remove_data: tuple[str, ...],
    method: str | None,
    input_format: str | None,
    mount: str,
    field: str,
    **options: Any,
) -> None:
    """Update some keys of a secret, keeping the others.

    \b
    Examples:
      holdfast kv patch secret/myapp/db password=@new-password
      holdfast kv patch -remove-data=old_password secret/myapp/db
    """
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    fields = _parse_secret(app, data, input_format)
    if both := sorted(set(fields) & set(remove_data)):
        raise LocalError(f"the key {both[0]!r} is both set and removed.", field="data")
    fields.update(dict.fromkeys(remove_data))
    if not fields:
        raise LocalError("no data was given. Use key=value, key=@file, key=- or @file.json.", field="data")
    secret.patch(fields, _given(options), method, field)


@kv.command(context_settings=SETTINGS)
@_path
@click.option(
    "--version",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="Version to read.  [default: 0, the current version]",
)
@click.option("--export", type=click.Choice(FORMATS), help="Print only the data, as a file that `kv put` reads.")
@click.option("--binary", metavar="FILE", help="Write a binary secret to this file (mode 0600); - is standard output.")
@click.option("--force", is_flag=True, help="With -binary, replace FILE if it exists.")
@mount_option
@field_option
@pass_app
def get(app: App, /, path: str, version: int, export: str | None, mount: str, field: str, **flags: Any) -> None:
    """Read a secret.

    \b
    Examples:
      holdfast kv get secret/myapp/db
      holdfast kv get -version=2 -format=json secret/myapp/db
      PGPASSWORD=$(holdfast kv get -field=password secret/myapp/db) psql
      holdfast kv get -export=env secret/myapp/env > .env
    """
    if flags["binary"] is not None and (export or field):
        raise LocalError("-binary writes the whole secret. Omit -export and -field.", field="binary")
    if export and field:
        raise LocalError("-export prints the whole secret. Omit either -export or -field.", field="export")
    secret = kv_dialect(app, PathUse.READ, mount, path)
    if flags["binary"] is not None:
        from holdfast.client.cli.kv.binary import save_binary

        save_binary(app, secret, version=version, name=flags["binary"], force=flags["force"])
    elif export:
        _export(app, secret.read_data(version), export)
    else:
        secret.get(version, field)


def _export(app: App, data: Mapping[str, Any], file_format: str) -> None:
    """Print a secret as a file, in UTF-8 whatever the locale."""
    from holdfast.client.cli.data_files.dotenv import shell_only_keys

    text = format_file(data, file_format)
    if file_format == "env" and (keys := shell_only_keys(data)):
        app.caution(f"dotenv libraries may misread {', '.join(keys)}. Source the file in a shell, or export JSON.")
    if file_format == "env" and (typed := [key for key, value in data.items() if not isinstance(value, str)]):
        app.caution(f"a .env file holds only text, so these values lose their type: {', '.join(typed)}.")
    click.echo(text.encode(), nl=False)


@kv.command("list", context_settings=SETTINGS)
@click.argument("path", default="", shell_complete=completers.kv_paths)
@click.option("--recursive", is_flag=True, help="List secrets at every depth.")
@click.option("--filtered", is_flag=True, help="Omit keys that the token can neither read nor list.")
@mount_option
@pass_app
def list_(app: App, /, path: str, mount: str, **options: Any) -> None:
    """List the keys under a path.

    A key that ends in / is a folder.

    \b
    Examples:
      holdfast kv list secret/
      holdfast kv list -mount=secret
      holdfast kv list -recursive -format=json secret/myapp
    """
    kv_dialect(app, PathUse.LIST, mount, path).list_keys(options)


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@click.option("--field", expose_value=False, hidden=True, help="No effect, as in Vault.")
@recursive_option
@preview_option
@permanent_option
@yes_option
@pass_app
def delete(app: App, /, path: str, versions: tuple[list[int], ...], mount: str, **flags: Any) -> None:
    """Soft-delete versions of a secret.

    The default is the current version. `kv undelete -versions=N` restores deleted versions. On a KV version 1 mount,
    the secret is deleted permanently.

    In a script, write ${NAME:?} for a variable in PATH, so that an empty one cannot select the parent.

    \b
    Examples:
      holdfast kv delete secret/myapp/db
      holdfast kv delete -versions=1,2 secret/myapp/db
      holdfast kv delete -recursive secret/myapp
    """
    if is_recursive(app, versions, flags):
        from holdfast.client.cli.kv.folders.deletion import delete_folder

        delete_folder(app, mount, path, flags)
        return
    kv_dialect(app, PathUse.CHANGE, mount, path).delete(_merge_versions(versions))


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@recursive_option
@since_option
@preview_option
@yes_option
@pass_app
def undelete(app: App, /, path: str, versions: tuple[list[int], ...], mount: str, **flags: Any) -> None:
    """Restore soft-deleted versions of a secret.

    \b
    Examples:
      holdfast kv undelete -versions=3 secret/myapp/db
      holdfast kv undelete -recursive -since="1h ago" secret/myapp
    """
    if is_recursive(app, versions, flags):
        from holdfast.client.cli.kv.folders.deletion import undelete_folder

        undelete_folder(app, mount, path, flags)
        return
    chosen = _require_versions(versions)
    kv_dialect(app, PathUse.CHANGE, mount, path).undelete(chosen)


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@recursive_option
@preview_option
@permanent_option
@yes_option
@pass_app
def destroy(app: App, /, path: str, versions: tuple[list[int], ...], mount: str, **flags: Any) -> None:
    """Permanently destroy versions of a secret.

    In a script, write ${NAME:?} for a variable in PATH, so that an empty one cannot select the parent.

    \b
    Examples:
      holdfast kv destroy -versions=1,2 secret/myapp/db
      holdfast kv destroy -recursive -preview secret/myapp
    """
    if is_recursive(app, versions, flags):
        from holdfast.client.cli.kv.folders.deletion import destroy_folder

        destroy_folder(app, mount, path, flags)
        return
    secret = kv_dialect(app, PathUse.CHANGE, mount, path)
    chosen = _require_versions(versions)
    app.confirm(f"This permanently destroys {format_versions(chosen)}.", yes=flags["yes"])
    secret.destroy(chosen)


@kv.command(context_settings=SETTINGS)
@_path
@click.option("--version", type=click.IntRange(1), metavar="N", required=True, help="Version to roll back to.")
@mount_option
@field_option
@pass_app
def rollback(app: App, path: str, version: int, mount: str, field: str) -> None:
    """Restore an earlier version as a new version.

    \b
    Example:
      holdfast kv rollback -version=2 secret/myapp/db
    """
    kv_dialect(app, PathUse.CHANGE, mount, path).rollback(version, field)


def _parse_secret(app: App, arguments: tuple[str, ...], file_format: str | None) -> dict[str, Any]:
    """Return a secret's data, and point out a final newline that was probably not meant."""
    parsed = app.data(arguments, file_format)
    for key in () if app.follows(Difference.OUTPUT) else parsed.echoed:
        app.caution(f"the value of {key} is stored with its final newline. To omit it, pipe from `printf %s`.")
    return parsed.fields


def _given(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options whose flags were used."""
    return {name: value for name, value in options.items() if value is not None and value is not False}


def _merge_versions(versions: tuple[list[int], ...]) -> list[int]:
    """Merge the values of all -versions flags, without duplicates."""
    return list(dict.fromkeys(number for group in versions for number in group))


def _require_versions(versions: tuple[list[int], ...]) -> list[int]:
    if not versions:
        raise LocalError("specify the versions, such as -versions=1,2.", field="versions")
    return _merge_versions(versions)


@kv.command("enable-versioning", context_settings=SETTINGS)
@click.argument("mount_path", metavar="MOUNT", shell_complete=completers.mounts)
@pass_app
def enable_versioning(app: App, mount_path: str) -> None:
    """Enable versioning on a KV version 1 mount.

    Existing secrets become version 1. No data is moved, and the mount stays available.

    \b
    Example:
      holdfast kv enable-versioning team/plain
    """
    mount = mount_path.strip("/")
    app.write(f"sys/mounts/{mount}/tune", {"options": {"version": "2"}})
    app.print_message(f"Enabled versioning at {mount}/.", vault=f"Success! Tuned the secrets engine at: {mount}/")
