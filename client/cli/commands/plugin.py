"""`holdfast plugin`: lists plug-ins, and manages the catalog of binary ones."""

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.dialects.plugins import plugins_dialect
from holdfast.client.cli.flags import field_option
from holdfast.client.cli.groups import SETTINGS, Command, Group

_BINARY_KINDS = ("secret", "auth", "database")
_KINDS = (*_BINARY_KINDS, "audit")
_version_option = click.option("--version", default="", help="The plugin's semantic version, such as v1.2.3.")


@click.group("plugin", cls=Group, context_settings=SETTINGS)
def plugin() -> None:
    """List, register and reload plugins.

    Binary plugins are files in the nodes' `plugin_directory`. Python plugins are listed in node.yaml.

    \b
    Examples:
      holdfast plugin list
      holdfast plugin info secret kv
    """


@plugin.command("list", cls=Command, context_settings=SETTINGS)
@click.argument("kind", required=False, type=click.Choice(_KINDS))
@click.option("--detailed", is_flag=True, help="Also show where each plugin was loaded from.")
@pass_app
def list_(app: App, kind: str | None, detailed: bool) -> None:  # noqa: FBT001
    """List the plugins of the responding node.

    \b
    Examples:
      holdfast plugin list
      holdfast plugin list -detailed secret
    """
    plugins_dialect(app).show_catalog(app.read("sys/plugins/catalog"), kind, detailed=detailed)


@plugin.command(cls=Command, context_settings=SETTINGS)
@click.argument("kind", type=click.Choice(_KINDS))
@click.argument("name")
@_version_option
@field_option
@pass_app
def info(app: App, kind: str, name: str, version: str, field: str) -> None:
    """Show a plugin's details.

    \b
    Example:
      holdfast plugin info secret kv
    """
    with app.client() as client:
        details = client.logical.read(f"sys/plugins/catalog/{kind}/{name}", _selecting(version)).data or {}
    plugins_dialect(app).show_plugin(details, field)


@plugin.command(cls=Command, context_settings=SETTINGS)
@click.argument("kind", type=click.Choice(_BINARY_KINDS))
@click.argument("name")
@click.option("--sha256", required=True, help="The SHA-256 of the file, in hexadecimal.")
@click.option("--command", default="", help="The name of the file in the plugin directory. The default is NAME.")
@click.option("--args", multiple=True, help="Comma-separated arguments of the command. Can be repeated.")
@click.option("--env", multiple=True, metavar="NAME=VALUE", help="A variable of the process. Can be repeated.")
@_version_option
@pass_app
def register(
    app: App, kind: str, name: str, sha256: str, command: str, args: tuple[str, ...], env: tuple[str, ...], version: str
) -> None:
    """Register a binary plugin. Install its file in `plugin_directory` on every node first.

    \b
    Example:
      holdfast plugin register -sha256="$SHA256" -command=vault-plugin-secrets-azure secret azure
    """
    arguments = [argument for group in args for argument in group.split(",")]
    entry = {"sha256": sha256, "command": command or name, "args": arguments, "env": list(env), "version": version}
    app.write(f"sys/plugins/catalog/{kind}/{name}", plugins_dialect(app).select_sent(entry))
    app.print_message(f"Registered the plug-in {name}.", vault=f"Success! Registered plugin: {name}")


@plugin.command(cls=Command, context_settings=SETTINGS)
@click.argument("kind", type=click.Choice(_BINARY_KINDS))
@click.argument("name")
@_version_option
@pass_app
def deregister(app: App, kind: str, name: str, version: str) -> None:
    """Remove a binary plugin from the catalog. Its mounts keep their data, and fail once their processes end.

    \b
    Example:
      holdfast plugin deregister -version=v1.2.3 secret azure
    """
    app.delete(f"sys/plugins/catalog/{kind}/{name}", _selecting(version))
    app.print_message(
        f"Deregistered the plug-in {name}, if it was registered.", vault=f"Success! Deregistered {kind} plugin: {name}"
    )


@plugin.command(cls=Command, context_settings=SETTINGS)
@click.option("--plugin", "name", default="", metavar="NAME", help="Reload all mounts of this plugin.")
@click.option("--type", "kind", type=click.Choice(_BINARY_KINDS), help="The type of the plugin that -plugin names.")
@click.option("--mounts", multiple=True, metavar="PATHS", help="Reload these comma-separated mounts.")
@click.option("--scope", type=click.Choice(["global"]), help="Also reload on performance secondaries.")
@pass_app
def reload(app: App, name: str, kind: str | None, mounts: tuple[str, ...], scope: str | None) -> None:
    """Restart binary plugins from their current catalog entries.

    \b
    Examples:
      holdfast plugin reload -plugin=azure
      holdfast plugin reload -mounts=azure,auth/okta
    """
    if bool(name) == bool(mounts) or (kind and mounts):
        raise click.UsageError("pass either -plugin, optionally with -type, or -mounts.")
    data = {"scope": scope} if scope else {}
    if name:
        result = app.write(f"sys/plugins/reload/{kind or 'unknown'}/{name}", data)
    else:
        result = app.write("sys/plugins/reload/backend", {**data, "mounts": ",".join(mounts)})
    reloaded = f"plugin: {name}" if name else f"mounts: [{' '.join(mounts)}]"
    plugins_dialect(app).show_reloaded(result, reloaded, is_global=bool(scope))


def _selecting(version: str) -> dict[str, str] | None:
    return {"version": version} if version else None
