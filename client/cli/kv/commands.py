"""`holdfast kv`: versioned secrets."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import SETTINGS, App, Group, field_option, mount_option, pass_app, yes_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.kv.metadata import metadata
from holdfast.client.cli.kv.paths import Place, locate, locate_versioned, mount_and_path
from holdfast.client.cli.kv.writes import delete_plain, list_plain, patch_secret, put_plain, show_plain
from holdfast.client.cli.output import pairs, section, table, timestamp
from holdfast.client.cli.responses import envelope
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import FailedPrecondition, NotFound

if TYPE_CHECKING:
    from holdfast.client.results import KvSecret, KvVersion


@click.group(cls=Group, context_settings=SETTINGS)
def kv() -> None:
    """Put, get and manage secrets, versioned or not.

    \b
    Examples:
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv get -field=password secret/myapp/db
    """


kv.add_command(metadata)


class Versions(click.ParamType[list[int]]):
    """Version numbers separated by commas."""

    name = "versions"

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> list[int]:
        """The numbers that `value` lists; a usage error for anything else."""
        if isinstance(value, list):
            return value
        if not re.fullmatch(r"[1-9]\d{0,18}(,[1-9]\d{0,18})*", value):
            self.fail("write version numbers separated by commas, as 1,2", param, ctx)
        return [int(number) for number in value.split(",")]


_cas = click.option("--cas", type=click.IntRange(0), metavar="N", help="Only if N is the current version; 0: if new.")
_versions = click.option(
    "--versions", type=Versions(), multiple=True, metavar="N,N", help="The versions meant; may be repeated."
)
_path = click.argument("path", shell_complete=completers.kv_paths)


@kv.command(context_settings=SETTINGS)
@_path
@click.argument("data", nargs=-1, shell_complete=completers.data)
@_cas
@mount_option
@field_option
@pass_app
def put(app: App, path: str, data: tuple[str, ...], cas: int | None, mount: str, field: str) -> None:
    """Write a new version of a secret.

    A value is taken literally, from a file (key=@file), or from standard input (key=-, asked for unseen on a
    terminal). @file.json or - alone is the whole secret as a JSON object. \\@ and \\- begin literal values.

    \b
    Examples:
      holdfast kv put secret/myapp/db username=admin password=-
      holdfast kv put secret/myapp/tls key=@server.key cert=@server.crt
      holdfast kv put -cas=0 secret/myapp/db @db.json
    """
    mount_and_path(mount, path)
    if not data:
        raise LocalError("no data was given. Write key=value, key=@file, key=- or @file.json.", field="data")
    members = app.data(data).members
    with app.client() as client:
        place = locate(app, client, mount, path) if cas is None else locate_versioned(app, client, mount, path)
        if not place.versioned:
            put_plain(app, client, place, members)
            return
        written = client.kv.put(place.name, members, cas=cas, mount=place.mount)
    _show_version(app, written, field)


@kv.command(context_settings=SETTINGS)
@_path
@click.argument("data", nargs=-1, shell_complete=completers.data)
@click.option("--remove-data", multiple=True, metavar="KEY", help="Remove this key; may be repeated.")
@click.option(
    "--method",
    type=click.Choice(["patch", "rw"]),
    help='Needing the capability "patch", or reading and writing.  [default: what the token may]',
)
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
    cas: int | None,
    mount: str,
    field: str,
) -> None:
    """Change some keys of a secret's current version and leave the others as they are.

    \b
    Examples:
      holdfast kv patch secret/myapp/db password=@new-password
      holdfast kv patch -remove-data=old_password secret/myapp/db
    """
    mount_and_path(mount, path)
    members = app.data(data).members
    if both := sorted(set(members) & set(remove_data)):
        raise LocalError(f"the key {both[0]!r} is both set and removed.", field="data")
    members.update(dict.fromkeys(remove_data))
    if not members:
        raise LocalError("no data was given. Write key=value, key=@file, key=- or @file.json.", field="data")
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        written = patch_secret(app, client, place, members, cas=cas, method=method)
    _show_version(app, written, field)


@kv.command(context_settings=SETTINGS)
@_path
@click.option(
    "--version", type=click.IntRange(0), default=0, metavar="N", help="This version, not the current one; 0 for that."
)
@mount_option
@field_option
@pass_app
def get(app: App, path: str, version: int, mount: str, field: str) -> None:
    """Read a secret.

    \b
    Examples:
      holdfast kv get secret/myapp/db
      holdfast kv get -version=2 -format=json secret/myapp/db
      PGPASSWORD=$(holdfast kv get -field=password secret/myapp/db) psql
    """
    with app.client() as client:
        place = locate_versioned(app, client, mount, path) if version else locate(app, client, mount, path)
        if not place.versioned:
            show_plain(app, client, place, field)
            return
        try:
            secret = client.kv.get(place.name, version=version, mount=place.mount)
        except NotFound as missing:
            if "no secret is stored" not in missing.message:  # but no such version, mount or namespace
                raise
            raise NotFound(f"{missing.message}: {place.path}. {_what_is_there(place, path)}") from None
    if field:
        if secret.data is None:
            raise NotFound(_without_data(secret))
        # As Vault has it: "data" is the whole secret, unless it has a key of that name.
        app.show_field({"data": secret.data} | secret.data, field)
        return
    if secret.data is None:
        app.warn(_without_data(secret))
    value = envelope(None, {"data": secret.data, "metadata": secret_metadata(secret)})
    app.show(value, lambda: _secret_text(secret))


def _what_is_there(place: Place, typed: str) -> str:
    """What to type for a path at which no secret is."""
    part, _, below = place.name.partition("/")
    if part in ("data", "metadata") and below:
        return f"Only the API and policies have {part}/ in it: `holdfast kv get {place.mount}/{below}`."
    folder = place.path if typed.endswith("/") else place.path.rpartition("/")[0]
    return f"See what is there: `holdfast kv list {folder}/`."


@kv.command("list", context_settings=SETTINGS)
@click.argument("path", default="", shell_complete=completers.kv_paths)
@click.option("--recursive", is_flag=True, help="The paths of all secrets at any depth.")
@click.option("--filtered", is_flag=True, help="Leave out what the token may neither read nor list.")
@mount_option
@pass_app
def list_(app: App, path: str, recursive: bool, filtered: bool, mount: str) -> None:  # noqa: FBT001
    """List the names directly below a path; a name ending in / has names below it.

    \b
    Examples:
      holdfast kv list secret/
      holdfast kv list -mount=secret
      holdfast kv list -recursive -format=json secret/myapp
    """
    with app.client() as client:
        place = locate(app, client, mount, path, whole_mount=True)
        if place.versioned:
            found = client.kv.list(place.name, recursive=recursive, filtered=filtered, mount=place.mount)
        else:
            found = list_plain(client, place, recursive=recursive, filtered=filtered)
        keys = sorted(found)
    if not keys:
        raise NotFound("there are no names below this path.")
    app.show(keys, lambda: table(["Keys"], [[key] for key in keys]))


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@pass_app
def delete(app: App, path: str, versions: tuple[list[int], ...], mount: str) -> None:
    """Delete versions, by default the current one. `kv undelete -versions=N` brings them back.

    \b
    Examples:
      holdfast kv delete secret/myapp/db
      holdfast kv delete -versions=1,2 secret/myapp/db
    """
    chosen = _all(versions)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path) if chosen else locate(app, client, mount, path)
        if not place.versioned:
            delete_plain(app, client, place)
            return
        client.kv.delete(place.name, chosen, mount=place.mount)
    app.say(f"Deleted {_named(chosen) if chosen else 'the current version'} of {place.path}, if it was there.")
    app.say("To bring back what was deleted: holdfast kv undelete -versions=N PATH.")


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@pass_app
def undelete(app: App, path: str, versions: tuple[list[int], ...], mount: str) -> None:
    """Bring deleted versions back.

    \b
    Example:
      holdfast kv undelete -versions=3 secret/myapp/db
    """
    chosen = _required(versions)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        client.kv.undelete(place.name, chosen, mount=place.mount)
    app.say(f"Undeleted {_named(chosen)}.")


@kv.command(context_settings=SETTINGS)
@_path
@_versions
@mount_option
@yes_option
@pass_app
def destroy(app: App, path: str, versions: tuple[list[int], ...], mount: str, yes: bool) -> None:  # noqa: FBT001
    """Remove the data of versions for good.

    \b
    Example:
      holdfast kv destroy -versions=1,2 secret/myapp/db
    """
    mount_and_path(mount, path)
    chosen = _required(versions)
    app.confirm(f"This removes {_named(chosen)} for good.", yes=yes)
    with app.client() as client:
        place = locate_versioned(app, client, mount, path)
        client.kv.destroy(place.name, chosen, mount=place.mount)
    app.say(f"Destroyed {_named(chosen)}.")


@kv.command(context_settings=SETTINGS)
@_path
@click.option("--version", type=click.IntRange(1), metavar="N", required=True, help="The version to go back to.")
@mount_option
@field_option
@pass_app
def rollback(app: App, path: str, version: int, mount: str, field: str) -> None:
    """Write an earlier version's data again, as a new version.

    \b
    Example:
      holdfast kv rollback -version=2 secret/myapp/db
    """
    with app.client() as client, app.preparing(client) as reading:
        place = locate_versioned(app, client, mount, path)
        name, where = place.name, place.mount
        current = reading.kv.get_metadata(name, mount=where).current_version
        earlier = reading.kv.get(name, version=version, mount=where)
        if earlier.data is None:
            gone = "destroyed" if earlier.destroyed else "deleted"
            raise FailedPrecondition(f"version {version} is {gone}, so there is nothing to go back to.")
        written = client.kv.put(name, earlier.data, cas=current, mount=where)
    _show_version(app, written, field)


def _all(versions: tuple[list[int], ...]) -> list[int]:
    """What all the flags name, each version once."""
    return list(dict.fromkeys(number for given in versions for number in given))


def _required(versions: tuple[list[int], ...]) -> list[int]:
    if not versions:
        raise LocalError("say which versions are meant, as -versions=1,2.", field="versions")
    return _all(versions)


def _named(versions: list[int]) -> str:
    return f"version{'s' if len(versions) > 1 else ''} {', '.join(map(str, versions))}"


def secret_metadata(secret: KvSecret) -> dict[str, Any]:
    """A secret's metadata, as programs get it."""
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


def _without_data(secret: KvSecret) -> str:
    """Why there is nothing to show of a version, and whether it can be brought back."""
    if secret.destroyed:
        return f"version {secret.version} is destroyed: its data is gone."
    return f"version {secret.version} is deleted; `holdfast kv undelete -versions={secret.version}` brings it back."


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
    """Turn on versions in a mount that has none. What is there becomes version 1; nothing is moved or blocked.

    \b
    Example:
      holdfast kv enable-versioning team/plain
    """
    mount = mount_path.strip("/")
    app.write(f"sys/mounts/{mount}/tune", {"options": {"version": "2"}})
    app.say(f"Secrets at {mount}/ have versions.")
