"""`holdfast auth`: the auth methods and where they are mounted."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, pass_app, yes_option
from holdfast.client.cli.completion import completers
from holdfast.client.cli.login.commands import METHODS, log_in
from holdfast.client.cli.mount_settings import (
    given_settings,
    local_option,
    mount_settings,
    mount_table,
    token_type_option,
)
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound

_LOGIN_HELP = {
    "token": "holdfast login\n  Asks for a token, checks it and keeps it.",
    "userpass": "holdfast login -method=userpass username=NAME\n  Asks for the password. Add -path=PATH for a method"
    " that is enabled elsewhere than at userpass/.",
    "ldap": "holdfast login -method=ldap username=NAME\n  Asks for the password of the directory. Add -path=PATH for a"
    " method that is enabled elsewhere than at ldap/.",
    "approle": "holdfast login -method=approle role_id=ID secret_id=-\n  Takes the secret id from standard input. Add"
    " -path=PATH for a method that is enabled elsewhere than at approle/.",
    "jwt": "holdfast login -method=jwt role=ROLE jwt=@FILE\n  Takes a token that somebody else has signed. Add"
    " -path=PATH for a method that is enabled elsewhere than at jwt/.",
    "oidc": "holdfast login -method=oidc role=ROLE\n  Opens a browser to log in with. Add skip_browser=true to open it"
    " yourself, port=PORT to wait elsewhere than at 8250, and -path=PATH for a method that is not at oidc/.",
    "aws": "holdfast login -method=aws role=ROLE\n  Signs with the credentials of AWS's own command, or with those in"
    " aws_access_key_id= and aws_secret_access_key=. Add header_value=, region= and -path=PATH where they are wanted.",
    "radius": "holdfast login -method=radius username=NAME\n  Asks for the password of the RADIUS server. Add"
    " -path=PATH for a method that is enabled elsewhere than at radius/.",
    "github": "holdfast login -method=github\n  Asks for a personal access token of GitHub. Add -path=PATH for a method"
    " that is enabled elsewhere than at github/.",
    "kerberos": "holdfast login -method=kerberos service=HTTP/HOST\n  Shows the Kerberos ticket that kinit got. Add"
    " -path=PATH for a method that is enabled elsewhere than at kerberos/.",
    "azure": "holdfast login -method=azure role=ROLE jwt=@FILE\n  Takes a managed identity's token. Add -path=PATH for"
    " a method that is enabled elsewhere than at azure/.",
    "gcp": "holdfast login -method=gcp role=ROLE jwt=@FILE\n  Takes a token of an instance, or one that a service"
    " account has signed. Add -path=PATH for a method that is enabled elsewhere than at gcp/.",
    "cert": "holdfast login -method=cert -client-cert=FILE -client-key=FILE\n  Shows a client certificate. name=ROLE"
    " tries that role only. Add -path=PATH for a method that is enabled elsewhere than at cert/.",
}


class _Auth(Group):
    """`holdfast auth`, and Vault's old `auth -method=userpass NAME=VALUE...`, which logs in."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if any(argument == "--method" or argument.startswith("--method=") for argument in args):
            ctx.meta["holdfast.login"] = tuple(a for a in args if "=" in a and not a.startswith("-"))
            args = [a for a in args if a not in ctx.meta["holdfast.login"]]
        return super().parse_args(ctx, args)


@click.group("auth", cls=_Auth, context_settings=SETTINGS, invoke_without_command=True)
@click.option("--method", type=click.Choice(METHODS), default=None, help="Log in, as `holdfast login` does.")
@click.pass_context
def auth(ctx: click.Context, method: str | None) -> None:
    """Enable, list, tune, move and disable auth methods.

    \b
    Examples:
      holdfast auth list
      holdfast auth enable userpass
      holdfast auth disable userpass
    """
    if ctx.invoked_subcommand is not None:
        return
    if method is None:
        raise click.exceptions.NoArgsIsHelpError(ctx)
    arguments = ctx.meta.get("holdfast.login", ())
    log_in(ctx.ensure_object(App), arguments, method, "")


@auth.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--detailed", is_flag=True, help="Show also how each is tuned.")
@pass_app
def list_(app: App, detailed: bool) -> None:  # noqa: FBT001
    """List the auth methods.

    \b
    Examples:
      holdfast auth list
      holdfast auth list -detailed
    """
    mounts = app.read("sys/auth")
    app.show(mounts, lambda: mount_table(mounts, detailed=detailed))


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("auth"))
@click.option("--path", default="", metavar="PATH", help="Where to enable it.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="For people.")
@local_option
@token_type_option
@mount_settings
@pass_app
def enable(app: App, /, type_: str, path: str, description: str, local: bool, **settings: Any) -> None:  # noqa: FBT001
    """Enable an auth method.

    \b
    Examples:
      holdfast auth enable userpass
      holdfast auth enable -path=machines -description="the fleet" approle
    """
    path = _bare(path) or type_
    asked: dict[str, Any] = {"type": type_, "description": description} | ({"local": True} if local else {})
    if config := given_settings(settings):
        asked["config"] = config
    app.write(f"sys/auth/{path}", asked)
    app.say(f"The auth method {type_} is enabled at auth/{path}/.")


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.auth_mounts)
@click.option("--description", default=None, metavar="TEXT", help="For people.")
@token_type_option
@mount_settings
@pass_app
def tune(app: App, /, path: str, **settings: Any) -> None:
    """Change the description or the settings of an auth method.

    \b
    Examples:
      holdfast auth tune -description="people" userpass
      holdfast auth tune -default-lease-ttl=8h -max-lease-ttl=24h userpass
    """
    asked = given_settings(settings)
    if not asked:
        raise LocalError("say what to change, such as -description or -max-lease-ttl.", field="-description")
    app.write(f"sys/auth/{_bare(path)}/tune", asked)
    app.say("Changed.")


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("source", shell_complete=completers.auth_mounts)
@click.argument("destination")
@pass_app
def move(app: App, source: str, destination: str) -> None:
    """Move an auth method to another path. Its users, roles and tokens stay; policies that name the old path do not
    follow.

    \b
    Example:
      holdfast auth move userpass people
    """
    source, destination = _bare(source), _bare(destination)
    app.write("sys/remount", {"from": f"auth/{source}", "to": f"auth/{destination}"})
    app.say(f"Moved to auth/{destination}/.")


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.auth_mounts)
@yes_option
@pass_app
def disable(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Disable an auth method. Everything that it keeps is destroyed, and every token that came of it ends at once.

    \b
    Example:
      holdfast auth disable userpass
    """
    path = _bare(path)
    app.confirm(f"Every token that came of auth/{path}/ ends, and what it keeps is destroyed for good.", yes=yes)
    app.delete(f"sys/auth/{path}")
    app.say("Disabled.")


@auth.command("help", cls=Command, context_settings=SETTINGS)
@click.argument("method", metavar="TYPE|PATH", shell_complete=completers.auth_mounts)
@pass_app
def help_(app: App, method: str) -> None:
    """Show how to log in by a method, given its type or where it is enabled.

    \b
    Examples:
      holdfast auth help userpass
      holdfast auth help staff/
    """
    path = _bare(method)
    if path in _LOGIN_HELP:
        click.echo(_LOGIN_HELP[path])
        return
    enabled = app.read("sys/auth")
    if f"{path}/" not in enabled:
        raise NotFound(f"no auth method is enabled at {path}/; the types are {', '.join(METHODS)}.")
    found = enabled[f"{path}/"]["type"]
    click.echo(_LOGIN_HELP.get(found, f"{found}: see `holdfast path-help auth/{path}`."))


def _bare(path: str) -> str:
    """A method's path without "auth/", which both forms are used with."""
    return path.strip("/").removeprefix("auth/")
