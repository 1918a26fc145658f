"""`holdfast namespace`: parts of the cluster with mounts, policies and tokens of their own."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, InputReader, pass_app, unasked_option, yes_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import named_values
from holdfast.client.cli.output import pairs, table
from holdfast.client.local_errors import LocalError

_BASE = "sys/namespaces"

_notes_option = click.option(
    "--custom-metadata", multiple=True, metavar="KEY=VALUE", help="A note for people; may be repeated."
)


@click.group("namespace", cls=Group, context_settings=SETTINGS)
def namespace() -> None:
    """Make, list, lock and delete namespaces: those in the one that -namespace names, else those in the root.

    \b
    Examples:
      holdfast namespace create team
      holdfast namespace create -namespace=team web
      holdfast kv put -namespace=team/web -mount=kv db password=-
    """


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@_notes_option
@pass_app
def create(app: App, path: str, custom_metadata: tuple[str, ...]) -> None:
    """Make a namespace. It has no mounts, policies and tokens yet.

    \b
    Examples:
      holdfast namespace create team
      holdfast namespace create -custom-metadata=owner=web team/web
    """
    notes = _notes(custom_metadata)
    _show(app, app.write(_path(path), {"custom_metadata": notes} if notes else None))


@namespace.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--recursive", is_flag=True, help="With those below them.")
@click.option("--detailed", is_flag=True, help="With what is known of each.")
@pass_app
def list_(app: App, recursive: bool, detailed: bool) -> None:  # noqa: FBT001
    """List the namespaces.

    \b
    Examples:
      holdfast namespace list
      holdfast namespace list -namespace=team -recursive
    """
    with app.client() as client:
        found: dict[str, Any] = client.logical.list(_BASE, {"recursive": True} if recursive else None).data or {}
    if not detailed:
        app.show(found["keys"], lambda: "\n".join(["Keys", "----", *found["keys"]]))
        return
    rows = [[path, known["id"], "yes" if known["locked"] else ""] for path, known in found["key_info"].items()]
    app.show(found["key_info"], lambda: table(["Path", "ID", "Locked"], rows))


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@pass_app
def lookup(app: App, path: str) -> None:
    """Show what is known of a namespace.

    \b
    Example:
      holdfast namespace lookup team
    """
    _show(app, app.read(_path(path)))


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@_notes_option
@click.option("--remove-custom-metadata", multiple=True, metavar="KEY", help="A note to take away; may be repeated.")
@pass_app
def patch(app: App, path: str, custom_metadata: tuple[str, ...], remove_custom_metadata: tuple[str, ...]) -> None:
    """Change what is noted about a namespace; other notes stay.

    \b
    Example:
      holdfast namespace patch -custom-metadata=owner=web -remove-custom-metadata=cost team
    """
    changes: dict[str, str | None] = {**_notes(custom_metadata), **dict.fromkeys(remove_custom_metadata)}
    if not changes:
        raise LocalError("say what to change: -custom-metadata or -remove-custom-metadata.", field="-custom-metadata")
    with app.client() as client:
        _show(app, client.logical.patch(_path(path), {"custom_metadata": changes}).data)


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@yes_option
@pass_app
def delete(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Delete a namespace and destroy everything in it. Those in it have to be deleted first.

    \b
    Example:
      holdfast namespace delete team/web
    """
    app.confirm(f"Everything in the namespace {path.strip('/')}/ will be destroyed for good.", yes=yes)
    app.delete(_path(path))
    app.say("Deleted.")


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", default="", shell_complete=completers.namespaces)
@unasked_option
@pass_app
def lock(app: App, path: str) -> None:
    """Lock a namespace: it and those in it serve nothing until it is unlocked. Shows the key that unlocks it, once.

    \b
    Examples:
      holdfast namespace lock team
      holdfast namespace lock -namespace=team -yes
    """
    answer = app.write(_lock_path("lock", path))
    app.show(answer, lambda: pairs(answer))


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", default="", shell_complete=completers.namespaces)
@click.option(
    "--unlock-key", default="", metavar="KEY", help="What locking showed, or - to be asked; a root token needs none."
)
@pass_app
def unlock(app: App, path: str, unlock_key: str) -> None:
    """Unlock a namespace.

    \b
    Examples:
      holdfast namespace unlock -unlock-key=- team
      holdfast namespace unlock team
    """
    key = InputReader().read("the unlock key").strip() if unlock_key == "-" else unlock_key
    app.write(_lock_path("unlock", path), {"unlock_key": key} if key else None)
    app.say("Unlocked.")


def _path(path: str) -> str:
    name = path.strip("/")
    if not name:
        raise LocalError("name a namespace.", field="path")
    return f"{_BASE}/{name}"


def _lock_path(verb: str, path: str) -> str:
    return f"{_BASE}/api-lock/{verb}/{path.strip('/')}".rstrip("/")


def _notes(pairs_: tuple[str, ...]) -> dict[str, str]:
    return named_values(pairs_, "-custom-metadata=key=value", field="-custom-metadata")


def _show(app: App, known: dict[str, Any] | None) -> None:
    shown = known or {}
    app.show(shown, lambda: pairs(shown))
