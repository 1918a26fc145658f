"""`holdfast token`: who asks, and how long."""

from __future__ import annotations

from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Command, Group, field_option, hidden, pass_app, unasked_option
from holdfast.client.cli.auth_output import show_auth
from holdfast.client.cli.completion import completers
from holdfast.client.cli.data import named_values
from holdfast.client.cli.output import pairs
from holdfast.client.cli.responses import envelope
from holdfast.client.cli.text import input_line
from holdfast.client.config import checked_token
from holdfast.client.local_errors import LocalError

_token = click.argument("named", metavar="[TOKEN|-]", required=False)  # not "token": that is the flag's name
_accessor = click.option("--accessor", default="", metavar="ACCESSOR", help="Name the token by its accessor.")


@click.group("token", cls=Group, context_settings=SETTINGS)
def token() -> None:
    """Make, look up, renew and revoke tokens.

    \b
    Examples:
      holdfast token create -policy=web-app -ttl=8h
      holdfast token lookup
      holdfast token revoke -accessor=ACCESSOR
    """


@token.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--policy",
    "policies",
    multiple=True,
    metavar="NAME",
    help="A policy of the token; may be repeated.",
    shell_complete=completers.policies,
)
@click.option("--ttl", default="", metavar="DURATION", help="How long it lives.")
@click.option("--period", default="", metavar="DURATION", help="A renewal gives this much again, without a maximum.")
@click.option("--explicit-max-ttl", default="", metavar="DURATION", help="It never lives longer than this.")
@click.option("--use-limit", default=0, type=click.IntRange(0), help="How often it may be used; 0 for no limit.")
@click.option("--display-name", default="", metavar="NAME", help="For people.")
@click.option("--metadata", multiple=True, metavar="NAME=VALUE", help="Shown with the token; may be repeated.")
@click.option(
    "--role",
    default="",
    metavar="NAME",
    help="Make it by a token role.",
    shell_complete=completers.listed("auth/token/roles"),
)
@click.option("--orphan", is_flag=True, help="It outlives the token that it is made with.")
@click.option("--no-default-policy", is_flag=True, help="Do without the policy default.")
@click.option("--type", type=click.Choice(["service", "batch"]), default=None, help="Batch: not stored, not renewed.")
@click.option("--renewable/--no-renewable", default=True, help="Whether it can be renewed.")
@click.option("--id", "chosen", default="", metavar="TOKEN", help="The token itself; takes a root token.")
@field_option
@pass_app
def create(
    app: App, /, role: str, field: str, policies: tuple[str, ...], metadata: tuple[str, ...], **given: Any
) -> None:
    """Make a token with the one in use.

    \b
    Examples:
      holdfast token create -policy=web-app -ttl=8h
      holdfast token create -field=token -policy=ci -use-limit=3 -no-default-policy
    """
    asked: dict[str, Any] = {
        "policies": list(policies),
        "ttl": given["ttl"],
        "period": given["period"],
        "explicit_max_ttl": given["explicit_max_ttl"],
        "num_uses": given["use_limit"],
        "display_name": given["display_name"],
        "id": given["chosen"],
        "meta": named_values(metadata, "metadata as name=value", field="-metadata"),
        "no_default_policy": given["no_default_policy"] or None,
        "type": given["type"],
        "renewable": None if given["renewable"] else False,
    }
    if role and given["orphan"]:
        asked["no_parent"] = True
    path = f"auth/token/create/{role}" if role else ("auth/token/create-orphan" if given["orphan"] else _CREATE)
    with app.client() as client:
        answer = client.logical.write(path, {name: value for name, value in asked.items() if value or value is False})
    show_auth(app, answer, field)


_CREATE = "auth/token/create"


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("--ask", is_flag=True, help="Ask, unseen, for the token to look up.")
@field_option
@pass_app
def lookup(app: App, named: str | None, accessor: str, ask: bool, field: str) -> None:  # noqa: FBT001
    """Show what is known of a token: the one in use, or another; `-` reads it from standard input.

    \b
    Examples:
      holdfast token lookup
      holdfast token lookup -accessor=ACCESSOR
    """
    other = _other(app, named, accessor, ask=ask)
    with app.client() as client:
        if accessor:
            answer = client.logical.write("auth/token/lookup-accessor", {"accessor": accessor})
        elif other:
            answer = client.logical.write("auth/token/lookup", {"token": other})
        else:
            answer = client.logical.read("auth/token/lookup-self")
    data = answer.data or {}
    if field:
        app.show_field(data, field)
    else:
        # Programs find a member where Vault has it, in `.data`, and where it stood first.
        app.show(envelope(answer) | data | {"data": data}, lambda: pairs(data))


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("-i", "--increment", default="", metavar="DURATION", help="How long it is to live from now on.")
@field_option
@pass_app
def renew(app: App, named: str | None, accessor: str, increment: str, field: str) -> None:
    """Renew the token in use, or another; `-` reads it from standard input.

    \b
    Examples:
      holdfast token renew
      holdfast token renew -accessor=ACCESSOR -increment=24h
    """
    asked = {"increment": increment} if increment else {}
    other = _other(app, named, accessor)
    with app.client() as client:
        if accessor:
            answer = client.logical.write("auth/token/renew-accessor", asked | {"accessor": accessor})
        elif other:
            answer = client.logical.write("auth/token/renew", asked | {"token": other})
        else:
            answer = client.logical.write("auth/token/renew-self", asked)
    show_auth(app, answer, field)


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("--self", "itself", is_flag=True, help="Revoke the token in use.")
@click.option("--ask", is_flag=True, help="Ask, unseen, for the token to revoke.")
@click.option(
    "--mode", type=click.Choice(["tree", "orphan"]), default="tree", help="What becomes of tokens made with it."
)
@unasked_option
@pass_app
def revoke(
    app: App,
    named: str | None,
    accessor: str,
    itself: bool,  # noqa: FBT001
    ask: bool,  # noqa: FBT001
    mode: str,
) -> None:
    """Revoke a token, and with it, at once, every token that was made with it.

    \b
    Examples:
      holdfast token revoke -accessor=ACCESSOR
      holdfast token revoke -self
      holdfast token revoke -mode=orphan -ask
    """
    if (bool(accessor), itself, ask, named is not None).count(True) != 1:
        raise LocalError("say which token: TOKEN, -accessor=ACCESSOR, -self or -ask.", field="-accessor")
    if mode == "orphan" and not (ask or named):
        raise LocalError("-mode=orphan takes the token itself: give it, or add -ask.", field="-mode")
    other = _other(app, named, accessor, ask=ask)
    with app.client() as client:
        if itself:
            client.logical.write("auth/token/revoke-self", {})
        elif accessor:
            client.logical.write("auth/token/revoke-accessor", {"accessor": accessor})
        else:
            path = "auth/token/revoke-orphan" if mode == "orphan" else "auth/token/revoke"
            client.logical.write(path, {"token": other})
    app.say("Revoked.")


@token.command(cls=Command, context_settings=SETTINGS)
@click.argument("arguments", metavar="[TOKEN] PATH", nargs=-1, required=True)
@_accessor
@pass_app
def capabilities(app: App, arguments: tuple[str, ...], accessor: str) -> None:
    """Show what a token may do on a path: the one in use, or another; `-` reads it from standard input.

    \b
    Examples:
      holdfast token capabilities secret/data/myapp/db
      holdfast token capabilities -accessor=ACCESSOR secret/data/myapp/db
    """
    *tokens, path = arguments
    if len(tokens) > 1:
        raise LocalError("give one path, after the token if it is not the one in use.", field="path")
    other = _other(app, tokens[0] if tokens else None, accessor)
    with app.client() as client:
        if accessor:
            answer = client.logical.write("sys/capabilities-accessor", {"paths": [path], "accessor": accessor})
        elif other:
            answer = client.logical.write("sys/capabilities", {"paths": [path], "token": other})
        else:
            answer = client.logical.write("sys/capabilities-self", {"paths": [path]})
    found = (answer.data or {})["capabilities"]
    app.show(found, lambda: ", ".join(found))


def _other(app: App, given: str | None, accessor: str, *, ask: bool = False) -> str:
    """The token that a command is about, when it is another one than the one in use; else an empty string."""
    if ask:
        return checked_token(hidden("Token (not shown): "))
    if given is None:
        return ""
    if accessor:
        raise LocalError("give the token or its accessor, not both.", field="-accessor")
    if given == "-":
        return checked_token(input_line())
    app.warn("the token is on the command line, where others can see it. Name it with -accessor, or give it by `-`.")
    return checked_token(given)
