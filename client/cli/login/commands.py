"""`holdfast login`: obtains or validates a token, and stores it for later commands."""

import os
import re
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.differences import Difference
from holdfast.client.cli.flags import field_option
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.text import input_line
from holdfast.client.cli.output.auth_output import show_auth
from holdfast.client.cli.output.formats import Format, pairs
from holdfast.client.cli.output.responses import envelope
from holdfast.client.cli.vault import output as vault_output
from holdfast.client.cli.vault.settings import token_store
from holdfast.client.config import checked_token, lookup, write_token_file
from holdfast.client.local_errors import LocalError
from holdfast.client.results import LogicalResponse
from holdfast.common.passwords import without_final_newline
from holdfast.proto.errors import LOGIN_METHOD, HoldfastError, NotFound, Unauthenticated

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

_VERSION_BEFORE_NEWLINE_RULE = re.compile(r"0\.[0-9]\.")

_HIDDEN_FIELDS = frozenset({"id", "token"})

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
"""Maps the fields of Vault's `auth` object to those of a token lookup."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("arguments", metavar="[TOKEN | NAME=VALUE]...", nargs=-1)
@click.option("--method", type=click.Choice(METHODS), default="token", show_default=True, help="Type of auth method.")
@click.option("--path", default="", metavar="PATH", help="Mount path of the auth method.  [default: its type]")
@click.option("--no-store", is_flag=True, help="Do not store the token.")
@click.option("--no-print", is_flag=True, help="Store the token without printing anything.")
@click.option("--token-only", is_flag=True, help="Print only the token, and do not store it.")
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
    """Log in and store the token for later commands.

    Pass credentials as NAME=VALUE, or omit them to be prompted; secrets are not echoed. The token is stored in
    ~/.holdfast-token, which only you can read. With a context, it is stored in the context.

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
    """Log in with an auth method, then store and print the token."""
    if app.follows(Difference.TOKEN_STORE):
        app.command = "login"  # `auth -method` calls this too
        stores = not (no_store or token_only)
        _log_in_as_vault(
            app, arguments, method, path, stores=stores, prints=not no_print, field="token" if token_only else field
        )
        return
    from holdfast.client.calls.auth import token_of

    if app.settings.get("wrap_ttl_s"):
        raise LocalError(
            "login does not wrap its token: use `holdfast write -wrap-ttl=TTL auth/METHOD/login`.", field="-wrap-ttl"
        )
    if method == "token":
        _check_token(app, arguments, no_store=no_store, no_print=no_print, token_only=token_only)
        return
    try:
        response = _LOGIN_BY_METHOD[method](app, arguments, path or method)
    except Unauthenticated as error:
        if LOGIN_METHOD in error.details:
            raise
        raise NotFound(  # a login path would not have required a token
            f"no auth method is enabled at auth/{(path or method).strip('/')}/. If it is mounted elsewhere,"
            " add -path=PATH; see `holdfast auth list`."
        ) from None
    if (response.auth or {}).get("mfa_requirement"):
        with app.grpc_client(token="", wrap_ttl_s=0) as client:
            response = client.logged_in(response, _prompt_passcode)
    token = token_of(response)
    if token_only:
        click.echo(token, nl=sys.stdout.isatty())
        return
    if not no_store:
        _store_token(app, token)
        _warn_of_environment(app)
    storage_note = "The token was not stored." if no_store else f"The token is stored in {_describe_token_store(app)}."
    if not no_print:
        show_auth(app, response, field, heading=f"Logged in. {storage_note}\n\n")


def _log_in_as_vault(
    app: App, arguments: tuple[str, ...], method: str, path: str, *, stores: bool, prints: bool, field: str
) -> None:
    if not stores:  # `Difference.WRAPPED_LOGIN`
        app.login_wrap_ttl_s = app.config(token="").wrap_ttl_s
    try:
        response = (
            _look_up(app, arguments) if method == "token" else _LOGIN_BY_METHOD[method](app, arguments, path or method)
        )
    except vault_output.WrappedSecret as wrapped:
        vault_output.show_secret(app, wrapped.response, "wrapping_token" if field == "token" else field)
        return
    if (response.auth or {}).get("mfa_requirement"):
        if not app.interactive:  # a script continues at sys/mfa/validate. There is no token for `field` to select
            vault_output.show_secret(app, response)
            return
        response = app.vault_client(token="", wrap_ttl_s=0).logged_in(response, _prompt_passcode)
    if not (token := (response.auth or {}).get("client_token")):
        raise NotFound("the login response contains no token. Check that the path belongs to an auth method.")
    if stores:
        try:
            token_store(app).store(token)
        except LocalError:
            app.caution("the login succeeded, but its token was not stored. It is printed so that it is not lost.")
            vault_output.show_secret(app, response)
            raise
        _warn_of_environment(app)
    if prints and not field and app.format is Format.TABLE:
        outcome = "stored, and later commands use it" if stores else "not stored"
        click.echo(f"Success! You are now authenticated.\nThe token is {outcome}.\nIt has these properties:\n")
    if prints:
        vault_output.show_secret(app, response, field)


def _look_up(app: App, arguments: tuple[str, ...]) -> LogicalResponse:
    """Return the login response that corresponds to an existing token."""
    token = _token(app, arguments)
    data = app.vault_client(token=token, wrap_ttl_s=0).read("auth/token/lookup-self").data or {}
    auth = {name: data[source] for name, source in _AUTH.items() if source in data}
    auth["identity_policies"] = data.get("identity_policies")
    auth["policies"] = sorted({*data["policies"], *(data.get("identity_policies") or ())})
    return LogicalResponse(None, auth={**auth, "client_token": token})


def _prompt_passcode(method: str) -> str:
    return hidden(f"MFA passcode for {method} (will be hidden): ")


def _by_userpass(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    """Log in like `_by_password`, but send a final newline: the node tries both forms as one attempt."""
    exact = _parse_exactly(app, arguments, ("username", "password"))
    parameters = {name: without_final_newline(value) for name, value in exact.items()}
    if parameters.get("password", "") in ("", exact.get("password")):
        return _send_password(app, parameters, path)
    try:
        return _send_password(app, parameters | {"password": exact["password"]}, path)
    except Unauthenticated:
        if app.follows(Difference.REQUESTS) or not _node_awaits_upgrade(app):
            raise
    return _send_password(app, parameters, path)


def _node_awaits_upgrade(app: App) -> bool:
    """Return whether the node is known to be so old that it takes a final newline for part of the password."""
    with suppress(HoldfastError), app.grpc_client(token="", wrap_ttl_s=0, namespace="", max_retries=0) as client:
        return _VERSION_BEFORE_NEWLINE_RULE.match(client.sys.seal_status().version) is not None
    return False


def _by_password(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    return _send_password(app, _parse_parameters(app, arguments, ("username", "password")), path)


def _send_password(app: App, parameters: Mapping[str, str], path: str) -> LogicalResponse:
    username = parameters.get("username") or _prompt(app, "User name")
    password = parameters.get("password") or hidden("Password (will be hidden): ")
    with app.client(token="", wrap_ttl_s=app.login_wrap_ttl_s) as client:
        return client.login_userpass(username, password, mount=path, code=_prompt_passcode)


def _by_approle(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    parameters = _parse_parameters(app, arguments, ("role_id", "secret_id"))
    role_id = parameters.get("role_id") or _prompt(app, "Role ID")
    # A role may not require a secret ID: an empty secret_id= skips the prompt.
    secret_id = parameters["secret_id"] if "secret_id" in parameters else hidden("Secret ID (will be hidden): ")
    with app.client(token="", wrap_ttl_s=app.login_wrap_ttl_s) as client:
        return client.login_approle(role_id, secret_id, mount=path, code=_prompt_passcode)


def _by_jwt(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    parameters = _parse_parameters(app, arguments, ("role", "jwt"))
    token = parameters.get("jwt") or hidden("JWT (will be hidden): ")
    with app.client(token="", wrap_ttl_s=app.login_wrap_ttl_s) as client:
        return client.login_jwt(token, parameters.get("role", ""), mount=path, code=_prompt_passcode)


def _by_certificate(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    parameters = _parse_parameters(app, arguments, ("name",))
    if not app.config().client_cert_file:
        raise LocalError(
            "the cert method requires a client certificate. Set -client-cert and -client-key, or"
            " HOLDFAST_CLIENT_CERT and HOLDFAST_CLIENT_KEY.",
            field="client_cert_file",
        )
    return _send_login(app, path, parameters)


def _by_aws(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    from holdfast.client.cli.login.aws import KNOWN, signed_request

    return _send_login(app, path, signed_request(_parse_parameters(app, arguments, KNOWN)))


def _by_github(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    parameters = _parse_parameters(app, arguments, ("token",))
    token = parameters.get("token") or app.environment.get("VAULT_AUTH_GITHUB_TOKEN", "")
    return _send_login(app, path, {"token": token or hidden("GitHub personal access token (will be hidden): ")})


def _by_ticket(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    service = _parse_parameters(app, arguments, ("service",)).get("service") or _prompt(app, "Service")
    return _send_login(app, path, kerberos_authorization(service))


def kerberos_authorization(service: str) -> dict[str, str]:
    """Return the data of a Kerberos login, from the ticket cache. Raises LocalError."""
    from base64 import b64encode

    from holdfast.common.gssapi import GssError, token_for

    try:
        ticket = token_for(service)
    except GssError as error:
        raise LocalError(
            f"cannot get a Kerberos ticket for {service}: {error}. See kinit and klist.", field="service"
        ) from None
    return {"authorization": f"Negotiate {b64encode(ticket).decode()}"}


def _send_login(app: App, path: str, fields: dict[str, str]) -> LogicalResponse:
    with app.client(token="", wrap_ttl_s=app.login_wrap_ttl_s) as client:
        return client.logical.write(f"auth/{path.strip('/')}/login", fields)


def _by_browser(app: App, arguments: tuple[str, ...], path: str) -> LogicalResponse:
    from holdfast.client.cli.login.browser import log_in_by_browser

    return log_in_by_browser(app, _parse_parameters(app, arguments, ("role", "port", "skip_browser")), path)


_LOGIN_BY_METHOD = {
    "userpass": _by_userpass,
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


def _parse_parameters(app: App, arguments: tuple[str, ...], known: tuple[str, ...]) -> dict[str, str]:
    return {name: without_final_newline(value) for name, value in _parse_exactly(app, arguments, known).items()}


def _parse_exactly(app: App, arguments: tuple[str, ...], known: tuple[str, ...]) -> dict[str, str]:
    parameters = app.data(arguments).fields
    if not parameters.keys() <= set(known) or not all(isinstance(value, str) for value in parameters.values()):
        raise LocalError(f"this auth method accepts only {', '.join(known)}, as NAME=VALUE.", field="data")
    return parameters


def _prompt(app: App, what: str) -> str:
    """Prompt for a line with echo. Raises LocalError if there is no terminal."""
    usual = app.environment.get("USER", "") if what == "User name" else ""
    if not app.interactive:
        raise LocalError(f"{what.lower()} is required. Pass it as NAME=VALUE.", field="data")
    click.echo(f"{what}{f' [{usual}]' if usual else ''}: ", nl=False, err=True)
    return input_line() or usual


def _check_token(app: App, arguments: tuple[str, ...], *, no_store: bool, no_print: bool, token_only: bool) -> None:
    token = _token(app, arguments)
    with app.client(token=token, wrap_ttl_s=0) as client:
        token_data = client.logical.read("auth/token/lookup-self").data or {}
    if token_only:
        click.echo(token, nl=sys.stdout.isatty())
        return
    facts = {key: value for key, value in token_data.items() if key not in _HIDDEN_FIELDS}
    if not no_store:
        _store_token(app, token)
    storage_note = (
        "The token is valid and was not stored."
        if no_store
        else f"The token is stored in {_describe_token_store(app)}."
    )
    if not no_print:
        auth = {"client_token": token, **{name: facts[source] for name, source in _AUTH.items() if source in facts}}
        value = envelope(None, facts) | {"auth": auth}
        app.show(
            value, lambda: f"Logged in. {storage_note}\n\n{pairs(facts)}" if facts else f"Logged in. {storage_note}"
        )
    if not no_store:
        _warn_of_environment(app)


def _warn_of_environment(app: App) -> None:
    if app.context is None and lookup(app.variables, "TOKEN"):
        names = "VAULT_TOKEN" if app.follows(Difference.VARIABLES) else "HOLDFAST_TOKEN or VAULT_TOKEN"
        app.caution(f"{names} is set and overrides the stored token. Unset it to use the new token.")


def _token(app: App, arguments: tuple[str, ...]) -> str:
    if len(arguments) > 1:
        raise LocalError("-method=token takes one argument, the token.", field="token")
    if not arguments:
        if app.settings.get("token"):
            return checked_token(app.settings["token"])
        return checked_token(hidden("Token (will be hidden): "))
    text = arguments[0].removeprefix("token=")
    if text == "-":
        return checked_token(input_line())
    if not text:
        raise LocalError("the token is empty.", field="token")
    app.warn_on_terminal("the token is on the command line, where other users can see it. Omit it to be prompted.")
    return checked_token(text)


def _store_token(app: App, token: str) -> None:
    if app.context is None:
        write_token_file(app.token_file, token)
        return
    from holdfast.client.contexts.store import ContextStore

    ContextStore(app.home).save_token(app.context, token)


def _describe_token_store(app: App) -> str:
    if app.context is not None:
        return f"the context {app.context.name}"
    home = str(app.home)
    path = str(app.token_file)
    return f"~{os.sep}{Path(path).relative_to(home)}" if path.startswith(home) else path
