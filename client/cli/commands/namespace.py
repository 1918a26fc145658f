"""`holdfast namespace`: manages namespaces, which have their own mounts, policies and tokens."""

import click

from holdfast.client.cli.app import App, InputReader, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.namespaces import namespaces_dialect
from holdfast.client.cli.flags import field_option, ignored_yes_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.local_errors import LocalError

_BASE = "sys/namespaces"

_metadata_option = click.option(
    "--custom-metadata", multiple=True, metavar="KEY=VALUE", help="Custom metadata to set. Can be repeated."
)


@click.group("namespace", cls=Group, context_settings=SETTINGS)
def namespace() -> None:
    """Create, list, lock and delete namespaces.

    Paths are relative to -namespace, or to the root namespace by default.

    \b
    Examples:
      holdfast namespace create team
      holdfast namespace create -namespace=team web
      holdfast kv put -namespace=team/web -mount=kv db password=-
    """


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@_metadata_option
@field_option
@pass_app
def create(app: App, path: str, custom_metadata: tuple[str, ...], field: str) -> None:
    """Create a namespace.

    It starts with no mounts, policies or tokens.

    \b
    Examples:
      holdfast namespace create team
      holdfast namespace create -custom-metadata=owner=web team/web
    """
    metadata = _parse_metadata(custom_metadata)
    with app.client() as client:
        namespaces_dialect(app).show_namespace(
            client.logical.write(_path(path), {"custom_metadata": metadata} if metadata else None), field
        )


@namespace.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--recursive", is_flag=True, help="Include nested namespaces at every depth.")
@click.option("--detailed", is_flag=True, help="Also show each namespace's ID and lock state.")
@pass_app
def list_(app: App, recursive: bool, detailed: bool) -> None:  # noqa: FBT001
    """List the child namespaces.

    \b
    Examples:
      holdfast namespace list
      holdfast namespace list -namespace=team -recursive
    """
    with app.client() as client:
        parameters = {"recursive": True} if recursive else None
        namespaces_dialect(app).show_children(lambda: client.logical.list(_BASE, parameters), detailed=detailed)


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@pass_app
def lookup(app: App, path: str) -> None:
    """Show a namespace's details.

    \b
    Example:
      holdfast namespace lookup team
    """
    with app.client() as client:
        namespaces_dialect(app).show_namespace(client.logical.read(_path(path)))


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@_metadata_option
@click.option(
    "--remove-custom-metadata", multiple=True, metavar="KEY", help="Custom metadata key to remove. Can be repeated."
)
@field_option
@pass_app
def patch(
    app: App, path: str, field: str, custom_metadata: tuple[str, ...], remove_custom_metadata: tuple[str, ...]
) -> None:
    """Update some keys of a namespace's custom metadata.

    \b
    Example:
      holdfast namespace patch -custom-metadata=owner=web -remove-custom-metadata=cost team
    """
    changes: dict[str, str | None] = {**_parse_metadata(custom_metadata), **dict.fromkeys(remove_custom_metadata)}
    if not changes:
        raise LocalError("specify a change with -custom-metadata or -remove-custom-metadata.", field="-custom-metadata")
    with app.client() as client:
        namespaces_dialect(app).show_namespace(client.logical.patch(_path(path), {"custom_metadata": changes}), field)


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.namespaces)
@yes_option
@pass_app
def delete(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Delete a namespace and destroy all its data.

    Its child namespaces must be deleted first.

    In a script, write ${NAME:?} for a variable in PATH, so that an empty one cannot select the parent.

    \b
    Example:
      holdfast namespace delete team/web
    """
    check_paths(app, PathUse.RECURSIVE, path)
    app.confirm(f"This permanently destroys everything in the namespace {path.strip('/')}/.", yes=yes)
    app.delete(_path(path))
    app.print_target()
    app.print_message("Deleted.", vault=f"Success! Namespace deleted at: {path.strip('/')}/")


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", required=False, shell_complete=completers.namespaces)
@ignored_yes_option
@pass_app
def lock(app: App, path: str | None) -> None:
    """Lock a namespace and its descendants.

    They serve no requests until they are unlocked. The unlock key is shown only once.

    \b
    Examples:
      holdfast namespace lock team
      holdfast namespace lock -namespace=team -yes
    """
    lock_path = _lock_path(app, "lock", path)
    app.print_target()
    with app.client() as client:
        namespaces_dialect(app).show_namespace(client.logical.write(lock_path))


@namespace.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", required=False, shell_complete=completers.namespaces)
@click.option(
    "--unlock-key",
    default="",
    metavar="KEY",
    help="Key returned by `lock`, or - to be prompted. Not needed with a root token.",
)
@pass_app
def unlock(app: App, path: str | None, unlock_key: str) -> None:
    """Unlock a namespace.

    \b
    Examples:
      holdfast namespace unlock -unlock-key=- team
      holdfast namespace unlock team
    """
    unlock_path = _lock_path(app, "unlock", path)
    key = InputReader().read("the unlock key").strip() if unlock_key == "-" else unlock_key
    app.write(unlock_path, {"unlock_key": key} if key else None)
    app.print_target()
    app.print_message("Unlocked.")


def _path(path: str) -> str:
    name = path.strip("/")
    if not name:
        raise LocalError("a namespace path is required.", field="path")
    return f"{_BASE}/{name}"


def _lock_path(app: App, verb: str, path: str | None) -> str:
    """Return the API path that locks or unlocks a namespace, by default the current one."""
    if path is None:
        return f"{_BASE}/api-lock/{verb}"
    check_paths(app, PathUse.RECURSIVE, path)
    return f"{_BASE}/api-lock/{verb}/{path.strip('/')}".rstrip("/")


def _parse_metadata(pairs_: tuple[str, ...]) -> dict[str, str]:
    return named_values(pairs_, "-custom-metadata=key=value", field="-custom-metadata")
