"""`holdfast auth`: manages auth methods."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.mount_settings import (
    creation_settings,
    enabling_parameters,
    lockout_settings,
    mount_settings,
    move_mount,
    token_type_option,
    tuning_parameters,
)
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.mounts import mounts_dialect
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group, begin_command
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.login.commands import METHODS, log_in
from holdfast.proto.errors import NotFound

_LOGIN_HELP = {
    "token": "holdfast login\n  Prompts for a token, validates it and stores it.",
    "userpass": "holdfast login -method=userpass username=NAME\n  Prompts for the password. Add -path=PATH if the"
    " method"
    " is not mounted at userpass/.",
    "ldap": "holdfast login -method=ldap username=NAME\n  Prompts for the LDAP password. Add -path=PATH if the method"
    " is not mounted at ldap/.",
    "approle": "holdfast login -method=approle role_id=ID secret_id=-\n  Reads the secret ID from standard input. Add"
    " -path=PATH if the method is not mounted at approle/.",
    "jwt": "holdfast login -method=jwt role=ROLE jwt=@FILE\n  Sends a JWT from a trusted issuer. Add -path=PATH if"
    " the method is not mounted at jwt/.",
    "oidc": "holdfast login -method=oidc role=ROLE\n  Opens a browser. Add skip_browser=true to open the URL"
    " yourself, port=PORT to change the callback port from 8250, and -path=PATH if the method is not mounted"
    " at oidc/.",
    "aws": "holdfast login -method=aws role=ROLE\n  Signs a request with the AWS CLI's credentials, or with"
    " aws_access_key_id= and aws_secret_access_key=. Add header_value=, region= and -path=PATH as needed.",
    "radius": "holdfast login -method=radius username=NAME\n  Prompts for the RADIUS password. Add -path=PATH if the"
    " method is not mounted at radius/.",
    "github": "holdfast login -method=github\n  Prompts for a GitHub personal access token. Add -path=PATH if the"
    " method is not mounted at github/.",
    "kerberos": "holdfast login -method=kerberos service=HTTP/HOST\n  Uses the Kerberos ticket obtained with kinit. Add"
    " -path=PATH if the method is not mounted at kerberos/.",
    "azure": "holdfast login -method=azure role=ROLE jwt=@FILE\n  Sends a managed identity's access token. Add"
    " -path=PATH if the method is not mounted at azure/.",
    "gcp": "holdfast login -method=gcp role=ROLE jwt=@FILE\n  Sends an instance identity token or a JWT signed by a"
    " service account. Add -path=PATH if the method is not mounted at gcp/.",
    "cert": "holdfast login -method=cert -client-cert=FILE -client-key=FILE\n  Presents a TLS client certificate. Add"
    " name=ROLE to try only that role, and -path=PATH if the method is not mounted at cert/.",
}


class _Auth(Group):
    """`holdfast auth`, which also accepts Vault's legacy login form, `auth -method=userpass NAME=VALUE...`."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        if any(argument == "--method" or argument.startswith("--method=") for argument in args):
            ctx.meta["holdfast.login"] = tuple(a for a in args if "=" in a and not a.startswith("-"))
            args = [a for a in args if a not in ctx.meta["holdfast.login"]]
        return super().parse_args(ctx, args)


@click.group("auth", cls=_Auth, context_settings=SETTINGS, invoke_without_command=True)
@click.option(
    "--method", type=click.Choice(METHODS), default=None, help="Log in with this auth method, like `holdfast login`."
)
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
    app = ctx.ensure_object(App)
    begin_command(app, ctx)
    log_in(app, arguments, method, "")


@auth.command("list", cls=Command, context_settings=SETTINGS)
@click.option("--detailed", is_flag=True, help="Also show each auth method's settings.")
@pass_app
def list_(app: App, detailed: bool) -> None:  # noqa: FBT001
    """List the enabled auth methods.

    \b
    Examples:
      holdfast auth list
      holdfast auth list -detailed
    """
    mounts_dialect(app).show_mounts("auth", app.read("sys/auth"), detailed=detailed)


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("type_", metavar="TYPE", shell_complete=completers.plugins("auth"))
@click.option("--path", default="", metavar="PATH", help="Mount path of the auth method.  [default: the type]")
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the auth method.")
@creation_settings
@token_type_option
@mount_settings
@pass_app
def enable(app: App, /, type_: str, path: str, **flags: Any) -> None:
    """Enable an auth method.

    \b
    Examples:
      holdfast auth enable userpass
      holdfast auth enable -path=machines -description="the fleet" approle
    """
    parameters = enabling_parameters(type_, flags)
    named = parameters["type"]
    path = _strip_auth_prefix(path) or named
    app.write(f"sys/auth/{path}", parameters)
    app.print_message(
        f"Enabled the {named} auth method at auth/{path}/.",
        vault=f"Success! Enabled {named} auth method at: {path}/",
    )


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.auth_mounts)
@click.option("--description", default=None, metavar="TEXT", help="Human-readable description of the auth method.")
@token_type_option
@mount_settings
@lockout_settings
@pass_app
def tune(app: App, /, path: str, **settings: Any) -> None:
    """Change an auth method's description or settings.

    \b
    Examples:
      holdfast auth tune -description="people" userpass
      holdfast auth tune -default-lease-ttl=8h -max-lease-ttl=24h userpass
      holdfast auth tune -user-lockout-threshold=3 -user-lockout-duration=1h userpass
    """
    path = _strip_auth_prefix(path)
    app.write(mounts_dialect(app).auth_tuning_path(path), tuning_parameters(app, settings))
    app.print_message("Changed.", vault=f"Success! Tuned the auth method at: {path}/")


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("source", shell_complete=completers.auth_mounts)
@click.argument("destination")
@pass_app
def move(app: App, source: str, destination: str) -> None:
    """Move an auth method to another path.

    Its users, roles and tokens are preserved. Network rules and quotas are copied to the new path.
    ACL policies are not updated: a warning reports the denials that no longer apply.

    \b
    Example:
      holdfast auth move userpass people
    """
    check_paths(app, PathUse.RECURSIVE, source, destination)
    move_mount(app, "auth method", f"auth/{_strip_auth_prefix(source)}", f"auth/{_strip_auth_prefix(destination)}")


@auth.command(cls=Command, context_settings=SETTINGS)
@click.argument("path", shell_complete=completers.auth_mounts)
@yes_option
@pass_app
def disable(app: App, path: str, yes: bool) -> None:  # noqa: FBT001
    """Disable an auth method.

    All its data is destroyed, and every token that it issued is revoked immediately.

    \b
    Example:
      holdfast auth disable userpass
    """
    check_paths(app, PathUse.RECURSIVE, path)
    path = _strip_auth_prefix(path)
    app.confirm(f"This revokes every token issued by auth/{path}/ and permanently destroys its data.", yes=yes)
    app.delete(f"sys/auth/{path}")
    app.print_target()
    app.print_message("Disabled.", vault=f"Success! Disabled the auth method (if it existed) at: {path}/")


@auth.command("help", cls=Command, context_settings=SETTINGS)
@click.argument("method", metavar="TYPE|PATH", shell_complete=completers.auth_mounts)
@pass_app
def help_(app: App, method: str) -> None:
    """Show how to log in with an auth method.

    The argument is the method's type or its mount path.

    \b
    Examples:
      holdfast auth help userpass
      holdfast auth help staff/
    """
    path = _strip_auth_prefix(method)
    if path in _LOGIN_HELP:
        click.echo(_LOGIN_HELP[path])
        return
    enabled = app.read("sys/auth")
    if f"{path}/" not in enabled:
        raise NotFound(f"no auth method is enabled at {path}/; the types are {', '.join(METHODS)}.")
    method_type = enabled[f"{path}/"]["type"]
    click.echo(_LOGIN_HELP.get(method_type, f"{method_type}: see `holdfast path-help auth/{path}`."))


def _strip_auth_prefix(path: str) -> str:
    """Strip the optional "auth/" prefix from a mount path."""
    return path.strip("/").removeprefix("auth/")
