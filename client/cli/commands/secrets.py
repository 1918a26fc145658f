"""`holdfast secrets`: manages secrets engines."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.mount_settings import (
    creation_settings,
    enabling_parameters,
    mount_settings,
    move_mount,
    tuning_parameters,
)
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.mounts import mounts_dialect
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.paths import PathUse, check_paths


@click.group("secrets", cls=Group, context_settings=SETTINGS)
def secrets() -> None:
    """Enable, list, move and disable secrets engines.

    \b
    Examples:
      holdfast secrets list
      holdfast secrets enable -path=team kv
      holdfast secrets disable team
    """


@secrets.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--detailed", is_flag=True, help="Also show each secrets engine's settings.")
@pass_app
def list_(app: App, detailed: bool) -> None:  # noqa: FBT001
    """List the enabled secrets engines.

    \b
    Examples:
      holdfast secrets list
      holdfast secrets list -detailed
    """
    mounts_dialect(app).show_mounts("secrets", app.read("sys/mounts"), detailed=detailed)


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("secret"))
@click.option("--path", default="", metavar="PATH", help="Mount path of the secrets engine.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the mount.")
@creation_settings
@mount_settings
@pass_app
def enable(app: App, /, type_: str, path: str, **flags: Any) -> None:
    """Enable a secrets engine.

    \b
    Examples:
      holdfast secrets enable kv
      holdfast secrets enable -path=team/web -description="the web team" -max-lease-ttl=24h kv
    """
    parameters = enabling_parameters(type_, flags)
    named = parameters["type"]
    path = path.strip("/") or named
    options = parameters.get("options", {})
    if named == "kv-v2":  # Vault's name
        parameters |= {"type": "kv", "options": options | {"version": "2"}}
    elif named == "kv" and (defaults := mounts_dialect(app).default_kv_options()):
        parameters["options"] = defaults | options
    app.write(f"sys/mounts/{path}", parameters)
    version = f" version={parameters.get('options', {}).get('version')}" if parameters["type"] == "kv" else ""
    app.print_message(
        f"Enabled the {parameters['type']}{version} secrets engine at {path}/.",
        vault=f"Success! Enabled the {named} secrets engine at: {path}/",
    )


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.mounts)
@click.option("--description", default=None, metavar="TEXT", help="Human-readable description of the mount.")
@mount_settings
@pass_app
def tune(app: App, /, path: str, **settings: Any) -> None:
    """Change a mount's description, options or settings.

    An empty -audit-non-hmac-request-keys= restores hashing for all request keys.

    \b
    Examples:
      holdfast secrets tune -description="the web team" team/web
      holdfast secrets tune -default-lease-ttl=1h -max-lease-ttl=24h team/web
    """
    path = path.strip("/")
    app.write(f"sys/mounts/{path}/tune", tuning_parameters(app, settings))
    app.print_message("Changed.", vault=f"Success! Tuned the secrets engine at: {path}/")


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("source", shell_complete=completers.mounts)
@click.argument("destination")
@pass_app
def move(app: App, source: str, destination: str) -> None:
    """Move a secrets engine to another path.

    Its data is preserved. Network rules and quotas are copied to the new path.
    ACL policies are not updated: a warning reports the denials that no longer apply.

    \b
    Example:
      holdfast secrets move team/web team/shop
    """
    check_paths(app, PathUse.RECURSIVE, source, destination)
    move_mount(app, "secrets engine", source, destination)


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.mounts)
@yes_option
@pass_app
def disable(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Disable a secrets engine and destroy all its data.

    In a script, write ${NAME:?} for a variable in PATH, so that an empty one cannot select the parent.

    \b
    Example:
      holdfast secrets disable team/web
    """
    check_paths(app, PathUse.RECURSIVE, path)
    app.confirm(f"This permanently destroys everything under {path.strip('/')}/.", yes=yes)
    app.delete(f"sys/mounts/{path.strip('/')}")
    app.print_target()
    app.print_message("Disabled.", vault=f"Success! Disabled the secrets engine (if it existed) at: {path.strip('/')}/")
