"""`holdfast secrets`: manages secrets engines."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app, yes_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import named_values
from holdfast.client.cli.mount_settings import given_settings, local_option, mount_settings, mount_table
from holdfast.client.local_errors import LocalError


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
    mounts = app.read("sys/mounts")
    app.show(mounts, lambda: mount_table(mounts, detailed=detailed))


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("secret"))
@click.option("--path", default="", metavar="PATH", help="Mount path of the secrets engine.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the mount.")
@click.option("--options", multiple=True, metavar="NAME=VALUE", help="Engine-specific option. Can be repeated.")
@click.option("--version", default="", metavar="NUMBER", help="Shorthand for -options=version=NUMBER.")
@local_option
@mount_settings
@pass_app
def enable(
    app: App,
    /,
    type_: str,
    path: str,
    description: str,
    options: tuple[str, ...],
    version: str,
    local: bool,  # noqa: FBT001  (click passes it by name)
    **settings: Any,
) -> None:
    """Enable a secrets engine.

    \b
    Examples:
      holdfast secrets enable kv
      holdfast secrets enable -path=team/web -description="the web team" -max-lease-ttl=24h kv
    """
    engine_options = _options(options) | ({"version": version} if version else {})
    path = path.strip("/") or type_
    if type_ == "kv-v2":  # Vault's name
        type_, engine_options = "kv", engine_options | {"version": "2"}
    if type_ == "kv":
        engine_options = {"version": "2"} | engine_options
    parameters: dict[str, Any] = {"type": type_, "description": description} | ({"local": True} if local else {})
    if engine_options:
        parameters["options"] = engine_options
    if config := given_settings(settings):
        parameters["config"] = config
    app.write(f"sys/mounts/{path}", parameters)
    version = f" version={engine_options['version']}" if type_ == "kv" else ""
    app.print_message(f"Enabled the {type_}{version} secrets engine at {path}/.")


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.mounts)
@click.option("--description", default=None, metavar="TEXT", help="Human-readable description of the mount.")
@click.option("--options", multiple=True, metavar="NAME=VALUE", help="Engine-specific option. Can be repeated.")
@mount_settings
@pass_app
def tune(app: App, /, path: str, options: tuple[str, ...], **settings: Any) -> None:
    """Change a mount's description, options or settings.

    An empty -audit-non-hmac-request-keys= restores hashing for all request keys.

    \b
    Examples:
      holdfast secrets tune -description="the web team" team/web
      holdfast secrets tune -default-lease-ttl=1h -max-lease-ttl=24h team/web
    """
    parameters = given_settings(settings)
    if options:
        parameters["options"] = _options(options)
    if not parameters:
        raise LocalError("specify a setting to change, such as -description or -max-lease-ttl.", field="-description")
    app.write(f"sys/mounts/{path.strip('/')}/tune", parameters)
    app.print_message("Changed.")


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
    app.write("sys/remount", {"from": source, "to": destination})
    app.print_message(f"Moved to {destination.strip('/')}/.")


@secrets.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.mounts)
@yes_option
@pass_app
def disable(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Disable a secrets engine and destroy all its data.

    \b
    Example:
      holdfast secrets disable team/web
    """
    app.confirm(f"This permanently destroys everything under {path.strip('/')}/.", yes=yes)
    app.delete(f"sys/mounts/{path.strip('/')}")
    app.print_message("Disabled.")


def _options(pairs: tuple[str, ...]) -> dict[str, str]:
    return named_values(pairs, "options as name=value", field="-options")
