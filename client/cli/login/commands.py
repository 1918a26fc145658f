"""`holdfast login`: get a token, or check one, and keep it for the commands that follow."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, field_option, hidden, pass_app
from holdfast.client.cli.auth_output import show_auth
from holdfast.client.cli.output import pairs
from holdfast.client.cli.responses import envelope
from holdfast.client.cli.text import input_line
from holdfast.client.config import checked_token, lookup, write_token_file
from holdfast.client.local_errors import LocalError
from holdfast.proto.errors import NotFound, Unauthenticated

if TYPE_CHECKING:
    from holdfast.client.results import LogicalResponse

METHODS = (
    "token",
    "userpass",
    "ldap",
    "approle",
    "jwt",
    "oidc",
    "cert",
    "aws",
    "azure",
    "gcp",
    "radius",
    "github",
    "kerberos",
)

_UNSHOWN = frozenset({"id", "token"})

_AUTH = {
    "accessor": "accessor",
    "policies": "policies",
    "token_policies": "policies",
    "metadata": "meta",
    "lease_duration": "ttl",
    "renewable": "renewable",
    "entity_id": "entity_id",
    "token_type": "type",
    "orphan": "orphan",
}
"""The members of Vault's `auth` by those of a token that was looked up."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("arguments", metavar="[TOKEN | NAME=VALUE]...", nargs=-1)
@click.option("--method", type=click.Choice(METHODS), default="token", show_default=True, help="How to log in.")
@click.option("--path", default="", metavar="PATH", help="Where the auth method is enabled.  [default: its name]")
@click.option("--no-store", is_flag=True, help="Do not keep the token.")
@click.option("--no-print", is_flag=True, help="Print nothing, and keep the token.")
@click.option("--token-only", is_flag=True, help="Print the bare token and do not keep it.")
@field_option
@pass_app
def login(
    app: App,
    arguments: tuple[str, ...],
    method: str,
    path: str,
    no_store: bool,  # noqa: FBT001
    no_print: bool,  # noqa: FBT001
    token_only: bool,  # noqa: FBT001
    field: str,
) -> None:
    """Log in and keep the token for later commands.

    What a method needs is given as NAME=VALUE, or asked for, secrets unseen. The token is kept in ~/.holdfast-token,
    readable by you only.

    \b
    Examples:
      holdfast login
      holdfast login - < token-file
      holdfast login -method=userpass username=alice
      holdfast login -method=ldap username=alice
      holdfast login -method=approle role_id=ROLE secret_id=- < secret-id-file
      holdfast login -method=jwt role=ci jwt=@token-file
      holdfast login -method=oidc role=staff
      holdfast login -method=cert -client-cert=me.crt -client-key=me.key
    """
    log_in(app, arguments, method, path, no_store=no_store, no_print=no_print, token_only=token_only, field=field)


def log_in(
    app: App,
    arguments: tuple[str, ...],
    method: str,
    path: str,
    *,
    no_store: bool = False,
    no_print: bool = False,
    token_only: bool = False,
    field: str = "",
) -> None:
    """What `holdfast login` does."""
    from holdfast.client.calls.auth import token_of

    if method == "token":
        _check_token(app, arguments, no_store=no_store, no_print=no_print, token_only=token_only)
        return
    try:
        answer = _BY[method](app, arguments, path or method)
    except Unauthenticated as error:
        if "the token is missing" not in error.message:
            raise
        raise NotFound(  # only a login needs no token
            f"no auth method answers at auth/{(path or method).strip('/')}/. Where it is elsewhere, add -path=PATH;"
            " see `holdfast auth list`."
        ) from None
    if (answer.auth or {}).get("mfa_requirement"):
        with app.client(token="", wrap_ttl_s=0) as client:
            answer = client.logged_in(answer, _code)
    token = token_of(answer)
    if token_only:
        click.echo(token, nl=sys.stdout.isatty())
        return
    if not no_store:
        write_token_file(app.token_file, token)
        _warn_of_environment(app)
    kept = "The token was not stored." if no_store else f"The token is stored in {_short(app)}."
    if not no_print:
        show_auth(app, answer, field, heading=f"Logged in. {kept}\n\n")


def _code(method: str) -> str:
    return hidden(f"Code of the second factor {method} (will be hidden): ")


def _by_password(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    given = _members(app, arguments, ("username", "password"))
    username = given.get("username") or _asked(app, "User name")
    password = given.get("password") or hidden("Password (will be hidden): ")
    with app.client(token="", wrap_ttl_s=0) as client:
        return client.login_userpass(username, password, mount=path, code=_code)


def _by_approle(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    given = _members(app, arguments, ("role_id", "secret_id"))
    role_id = given.get("role_id") or _asked(app, "Role id")
    # A role may do without: with secret_id= nothing is asked for.
    secret_id = given["secret_id"] if "secret_id" in given else hidden("Secret id (will be hidden): ")
    with app.client(token="", wrap_ttl_s=0) as client:
        return client.login_approle(role_id, secret_id, mount=path, code=_code)


def _by_jwt(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    given = _members(app, arguments, ("role", "jwt"))
    token = given.get("jwt") or hidden("JWT (will be hidden): ")
    with app.client(token="", wrap_ttl_s=0) as client:
        return client.login_jwt(token, given.get("role", ""), mount=path, code=_code)


def _by_certificate(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    given = _members(app, arguments, ("name",))
    if not app.config().client_cert_file:
        raise LocalError(
            "a client certificate is needed: give -client-cert and -client-key, or HOLDFAST_CLIENT_CERT "
            "and HOLDFAST_CLIENT_KEY.",
            field="client_cert_file",
        )
    return _written(app, path, given)


def _by_aws(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    from holdfast.client.cli.login.aws import KNOWN, signed_request

    return _written(app, path, signed_request(_members(app, arguments, KNOWN)))


def _by_github(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    given = _members(app, arguments, ("token",))
    token = given.get("token") or app.environment.get("VAULT_AUTH_GITHUB_TOKEN", "")
    return _written(app, path, {"token": token or hidden("GitHub personal access token (will be hidden): ")})


def _by_ticket(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    from base64 import b64encode

    from holdfast.common.gssapi import GssError, token_for

    service = _members(app, arguments, ("service",)).get("service") or _asked(app, "Service")
    try:
        ticket = token_for(service)
    except GssError as error:
        raise LocalError(f"there is no ticket for {service}: {error}. See kinit and klist.", field="service") from None
    return _written(app, path, {"authorization": f"Negotiate {b64encode(ticket).decode()}"})


def _written(app: App, path: str, members: dict[str, str]) -> LogicalResponse:
    with app.client(token="", wrap_ttl_s=0) as client:
        return client.logical.write(f"auth/{path.strip('/')}/login", members)


def _by_browser(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    from holdfast.client.cli.login.browser import log_in_by_browser

    return log_in_by_browser(app, _members(app, arguments, ("role", "port", "skip_browser")), path)


_BY = {
    "userpass": _by_password,
    "ldap": _by_password,
    "approle": _by_approle,
    "jwt": _by_jwt,
    "oidc": _by_browser,
    "cert": _by_certificate,
    "aws": _by_aws,
    "azure": _by_jwt,
    "gcp": _by_jwt,
    "radius": _by_password,
    "github": _by_github,
    "kerberos": _by_ticket,
}


def _members(app: App, arguments: tuple[str, ...], known: tuple[str, ...]) -> dict[str, str]:
    given = app.data(arguments).members
    if not given.keys() <= set(known) or not all(isinstance(value, str) for value in given.values()):
        raise LocalError(f"this method takes {', '.join(known)}, as NAME=VALUE.", field="data")
    return {name: value.rstrip("\n") for name, value in given.items()}


def _asked(app: App, what: str) -> str:
    """A line that the person types, where there is a person."""
    usual = app.environment.get("USER", "") if what == "User name" else ""
    if not app.interactive:
        raise LocalError(f"{what.lower()} is needed: give it as NAME=VALUE.", field="data")
    click.echo(f"{what}{f' [{usual}]' if usual else ''}: ", nl=False, err=True)
    return input_line() or usual


def _check_token(app: App, arguments: tuple[str, ...], *, no_store: bool, no_print: bool, token_only: bool) -> None:
    if len(arguments) > 1:
        raise LocalError("with -method=token, give the token alone.", field="token")
    token = _token(app, arguments[0] if arguments else None)
    with app.client(token=token, wrap_ttl_s=0) as client:
        known = client.logical.read("auth/token/lookup-self").data or {}
    if token_only:
        click.echo(token, nl=sys.stdout.isatty())
        return
    facts = {key: value for key, value in known.items() if key not in _UNSHOWN}
    if not no_store:
        write_token_file(app.token_file, token)
    kept = "The token is valid and was not stored." if no_store else f"The token is stored in {_short(app)}."
    if not no_print:
        auth = {"client_token": token, **{name: facts[source] for name, source in _AUTH.items() if source in facts}}
        value = envelope(None, facts) | {"auth": auth}
        app.show(value, lambda: f"Logged in. {kept}\n\n{pairs(facts)}" if facts else f"Logged in. {kept}")
    if not no_store:
        _warn_of_environment(app)


def _warn_of_environment(app: App) -> None:
    if lookup(app.environment, "TOKEN"):
        app.caution(
            "HOLDFAST_TOKEN or VAULT_TOKEN is set and wins over the stored token. Unset it to use the one stored now."
        )


def _token(app: App, given: str | None) -> str:
    if given is None:
        if app.settings.get("token"):
            return checked_token(app.settings["token"])
        return checked_token(hidden("Token (will be hidden): "))
    text = given.removeprefix("token=")
    if text == "-":
        return checked_token(input_line())
    if not text:
        raise LocalError("the token is empty.", field="token")
    app.warn("the token is on the command line, where others can see it. Leave it out to be asked for it.")
    return checked_token(text)


def _short(app: App) -> str:
    home = str(app.home)
    path = str(app.token_file)
    return f"~{os.sep}{Path(path).relative_to(home)}" if path.startswith(home) else path
