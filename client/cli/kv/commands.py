"""`holdfast kv`: commands for the key/value secrets engine."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data_files import FORMATS, format_file
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import field_option, mount_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.kv.folders.options import is_recursive, permanent_option, recursive_option, since_option
from holdfast.client.cli.kv.metadata import metadata
from holdfast.client.cli.kv.pages import preview_option
from holdfast.client.cli.kv.paths import (
    SecretLocation,
    connect,
    mount_and_path,
    warn_of_api_path,
)
from holdfast.client.cli.kv.writes import (
    delete_plain,
    list_plain,
    patch_secret,
    put_plain,
    show_plain,
    show_rewrite_policy,
)
from holdfast.client.cli.output.errors import reading
from holdfast.client.cli.output.formats import pairs, section, table, timestamp
from holdfast.client.cli.output.responses import envelope
from holdfast.client.local_errors import LocalError
from holdfast.common.kv_paths import NO_SECRET, is_missing_secret
from holdfast.proto.errors import FailedPrecondition, NotFound

if TYPE_CHECKING:
    from holdfast.client.results import KvSecret, KvVersion


@click.group(cls=Group, context_settings=SETTINGS)
def kv() -> None:
    """Read, write and manage key/value secrets.

    \b
    Examples:
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv get -field=password secret/myapp/db
    """


kv.add_command(metadata)
kv.add_later(
    {
        "search": "holdfast.client.cli.kv.search:search",
        "copy": "holdfast.client.cli.kv.transfer:copy",
        "move": "holdfast.client.cli.kv.transfer:move",
        "restore": "holdfast.client.cli.kv.restore:restore",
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
    path: str,
    data: tuple[str, ...],
    input_format: str | None,
    cas: int | None,
    mount: str,
    field: str,
    binary: str | None = None,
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
    mount_and_path(mount, path)
    if binary is not None:
        from holdfast.client.cli.kv.binary import read_binary

        if data or input_format:
            raise LocalError("-binary supplies the whole secret. Omit the other data.", field="binary")
        fields = read_binary(binary)
    elif data:
        fields = app.data(data, input_format).fields
    else:
        raise LocalError("no data was given. Use key=value, key=@file, key=- or @file.json.", field="data")
    with connect(app, mount, path, versioned=cas is not None) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.put(app, client, location, fields, cas, field)
            return
        if not location.versioned:
            put_plain(app, client, location, fields)
            return
        written = client.kv.put(location.name, fields, cas=cas, mount=location.mount)
    warn_of_api_path(app, location)
    _show_version(app, written, field)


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
    path: str,
    data: tuple[str, ...],
    remove_data: tuple[str, ...],
    method: str | None,
    input_format: str | None,
    cas: int | None,
    mount: str,
    field: str,
) -> None:
    """Update some keys of a secret, keeping the others.

    \b
    Examples:
      holdfast kv patch secret/myapp/db password=@new-password
      holdfast kv patch -remove-data=old_password secret/myapp/db
    """
    mount_and_path(mount, path)
    fields = app.data(data, input_format).fields
    if both := sorted(set(fields) & set(remove_data)):
        raise LocalError(f"the key {both[0]!r} is both set and removed.", field="data")
    fields.update(dict.fromkeys(remove_data))
    if not fields:
        raise LocalError("no data was given. Use key=value, key=@file, key=- or @file.json.", field="data")
    with connect(app, mount, path, versioned=True) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.patch(app, client, location, fields, cas=cas, method=method, field=field)
            return
        written = patch_secret(app, client, location, fields, cas=cas, method=method)
    _show_version(app, written, field)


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
    if flags["binary"] is not None:
        from holdfast.client.cli.kv.binary import save_binary

        if export or field:
            raise LocalError("-binary writes the whole secret. Omit -export and -field.", field="binary")
        save_binary(app, mount, path, version=version, name=flags["binary"], force=flags["force"])
        return
    if export and field:
        raise LocalError("-export prints the whole secret. Omit either -export or -field.", field="export")
    with connect(app, mount, path, versioned=bool(version)) as (client, location), reading(location.api_path("data")):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            if export:
                _export(app, vault_kv.read_data(client, location, version), export)
            else:
                vault_kv.get(app, client, location, version, field)
            return
        if not location.versioned:
            if export:
                _export(app, client.logical.read(location.path).data or {}, export)
            else:
                show_plain(app, client, location, field)
            return
        try:
            secret = client.kv.get(location.name, version=version, mount=location.mount)
        except NotFound as missing:
            if not is_missing_secret(missing):
                raise
            raise NotFound(f"{NO_SECRET}: {location.path}. {_not_found_hint(location, path)}") from None
    if field or export:
        if secret.data is None:
            raise NotFound(_explain_missing_data(secret))
        if export:
            _export(app, secret.data, export)
            return
        # As in Vault, "data" selects the whole secret unless the secret has a key with that name.
        app.show_field({"data": secret.data} | secret.data, field)
        return
    if secret.data is None:
        app.warn(_explain_missing_data(secret))
    value = envelope(None, {"data": secret.data, "metadata": secret_metadata(secret)})
    app.show(value, lambda: _secret_text(secret))


def _not_found_hint(location: SecretLocation, typed: str) -> str:
    """Return a hint for a path that has no secret."""
    folder = location.path if typed.endswith("/") else location.path.rpartition("/")[0]
    return f"List the existing secrets with `holdfast kv list {folder}/`."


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
def list_(app: App, path: str, recursive: bool, filtered: bool, mount: str) -> None:  # noqa: FBT001
    """List the keys under a path.

    A key that ends in / is a folder.

    \b
    Examples:
      holdfast kv list secret/
      holdfast kv list -mount=secret
      holdfast kv list -recursive -format=json secret/myapp
    """
    with connect(app, mount, path, whole_mount=True) as (client, location), reading(location.api_path("metadata")):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.list_(app, client, location, recursive=recursive, filtered=filtered)
            return
        if location.versioned:
            names = client.kv.list(location.name, recursive=recursive, filtered=filtered, mount=location.mount)
        else:
            names = list_plain(client, location, recursive=recursive, filtered=filtered)
        keys = sorted(names)
        if not keys:
            raise NotFound("no keys exist under this path.")
    app.show(keys, lambda: table(["Keys"], [[key] for key in keys]))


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
    chosen = _merge_versions(versions)
    with connect(app, mount, path, versioned=bool(chosen)) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.delete(app, client, location, chosen)
            return
        if not location.versioned:
            delete_plain(app, client, location)
            return
        client.kv.delete(location.name, chosen, mount=location.mount)
    warn_of_api_path(app, location)
    app.print_message(
        f"Deleted {_format_versions(chosen) if chosen else 'the current version'} of {location.path}, if it existed."
    )
    app.print_message("To restore a deleted version: holdfast kv undelete -versions=N PATH.")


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
    with connect(app, mount, path, versioned=True) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.write(app, client, location, "undelete", {"versions": chosen})
            return
        client.kv.undelete(location.name, chosen, mount=location.mount)
    warn_of_api_path(app, location)
    app.print_message(f"Undeleted {_format_versions(chosen)}.")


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

    \b
    Examples:
      holdfast kv destroy -versions=1,2 secret/myapp/db
      holdfast kv destroy -recursive -preview secret/myapp
    """
    if is_recursive(app, versions, flags):
        from holdfast.client.cli.kv.folders.deletion import destroy_folder

        destroy_folder(app, mount, path, flags)
        return
    mount_and_path(mount, path)
    chosen = _require_versions(versions)
    app.confirm(f"This permanently destroys {_format_versions(chosen)}.", yes=flags["yes"])
    with connect(app, mount, path, versioned=True) as (client, location):
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            vault_kv.write(app, client, location, "destroy", {"versions": chosen})
            return
        client.kv.destroy(location.name, chosen, mount=location.mount)
    warn_of_api_path(app, location)
    app.print_message(f"Destroyed {_format_versions(chosen)}.")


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
    with connect(app, mount, path, versioned=True) as (client, location), app.preparing(client) as reader:
        if app.shows_policy:
            show_rewrite_policy(location, "metadata", "data")
        if app.follows(Difference.OUTPUT):
            from holdfast.client.cli.vault import kv as vault_kv

            with reading(location.api_path("data")):
                vault_kv.rollback(app, client, reader, location, version)
            return
        name, where = location.name, location.mount
        current = reader.kv.get_metadata(name, mount=where).current_version
        earlier = reader.kv.get(name, version=version, mount=where)
        if earlier.data is None:
            gone = "destroyed" if earlier.destroyed else "deleted"
            raise FailedPrecondition(f"cannot roll back: version {version} is {gone}.")
        written = client.kv.put(name, earlier.data, cas=current, mount=where)
    _show_version(app, written, field)


def _merge_versions(versions: tuple[list[int], ...]) -> list[int]:
    """Merge the values of all -versions flags, without duplicates."""
    return list(dict.fromkeys(number for group in versions for number in group))


def _require_versions(versions: tuple[list[int], ...]) -> list[int]:
    if not versions:
        raise LocalError("specify the versions, such as -versions=1,2.", field="versions")
    return _merge_versions(versions)


def _format_versions(versions: list[int]) -> str:
    return f"version{'s' if len(versions) > 1 else ''} {', '.join(map(str, versions))}"


def secret_metadata(secret: KvSecret) -> dict[str, Any]:
    """Return a secret's metadata as it appears in JSON output."""
    return {
        "created_time": timestamp(secret.created_time),
        "custom_metadata": dict(secret.custom_metadata) or None,
        "deletion_time": timestamp(secret.deletion_time) or "",
        "destroyed": secret.destroyed,
        "version": secret.version,
    }


def _show_version(app: App, written: KvVersion, field: str) -> None:
    facts = {
        "created_time": timestamp(written.created_time),
        "deletion_time": timestamp(written.deletion_time) or "",
        "destroyed": written.destroyed,
        "version": written.version,
    }
    if field:
        app.show_field(facts, field)
    else:
        app.show(envelope(None, facts), lambda: pairs(facts | {"deletion_time": written.deletion_time}))


def _explain_missing_data(secret: KvSecret) -> str:
    """Explain why a version has no data, and whether it can be restored."""
    if secret.destroyed:
        return f"version {secret.version} is destroyed and cannot be restored."
    return f"version {secret.version} is deleted; restore it with `holdfast kv undelete -versions={secret.version}`."


def _secret_text(secret: KvSecret) -> str:
    facts = pairs({key: value for key, value in secret_metadata(secret).items() if value not in (None, "")})
    parts = [("Metadata", facts)]
    if secret.data is not None:
        parts.append(("Data", pairs(secret.data)))
    width = max(len(line) for line in facts.splitlines())
    return "\n\n".join(f"{section(title, width)}\n{text}" for title, text in parts)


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
