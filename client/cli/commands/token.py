"""`holdfast token`: creates, looks up, renews and revokes tokens."""

from typing import Any

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.commands.access_analysis import format_token_access
from holdfast.client.cli.commands.audit_search import period_options, query_cluster, warn_of_gaps
from holdfast.client.cli.completion import completers
from holdfast.client.cli.dialects.tokens import tokens_dialect
from holdfast.client.cli.flags import field_option, ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.data import named_values
from holdfast.client.cli.input.paths import PathUse, check_paths
from holdfast.client.cli.input.text import input_line
from holdfast.client.cli.output.auth_output import show_auth
from holdfast.client.config import checked_token
from holdfast.client.durations import parse_duration
from holdfast.client.local_errors import LocalError

_token = click.argument("named", metavar="[TOKEN|-]", required=False)  # "token" is taken by the global flag
_accessor = click.option("--accessor", default="", metavar="ACCESSOR", help="Identify the token by its accessor.")


@click.group("token", cls=Group, context_settings=SETTINGS)
def token() -> None:
    """Create, look up, renew and revoke tokens.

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
    help="Policy to attach to the token. Can be repeated.",
    shell_complete=completers.policies,
)
@click.option("--ttl", default="", metavar="DURATION", help="Initial TTL of the token.")
@click.option(
    "--period",
    default="",
    metavar="DURATION",
    help="Create a periodic token: each renewal resets the TTL to this value, with no maximum.",
)
@click.option(
    "--explicit-max-ttl", default="", metavar="DURATION", help="Hard limit on the token's lifetime, including renewals."
)
@click.option(
    "--use-limit", default=0, type=click.IntRange(0), help="Number of times the token can be used (0: unlimited)."
)
@click.option("--display-name", default="", metavar="NAME", help="Human-readable name of the token.")
@click.option(
    "--metadata", multiple=True, metavar="NAME=VALUE", help="Metadata to attach to the token. Can be repeated."
)
@click.option(
    "--role",
    default="",
    metavar="NAME",
    help="Token role to create the token with.",
    shell_complete=completers.listed("auth/token/roles"),
)
@click.option("--orphan", is_flag=True, help="Create a token with no parent, which outlives the current token.")
@click.option("--no-default-policy", is_flag=True, help='Do not attach the "default" policy.')
@click.option(
    "--type",
    type=click.Choice(["service", "batch"]),
    default=None,
    help="Token type. Batch tokens are not stored and cannot be renewed.",
)
@click.option("--renewable/--no-renewable", default=True, help="Whether the token can be renewed.")
@click.option(
    "--entity-alias", default="", metavar="NAME", help="With -role: the entity alias to create the token for."
)
@click.option("--id", "chosen", default="", metavar="TOKEN", help="Use this value as the token. Requires a root token.")
@field_option
@pass_app
def create(
    app: App, /, role: str, field: str, policies: tuple[str, ...], metadata: tuple[str, ...], **arguments: Any
) -> None:
    """Create a child token of the current token.

    \b
    Examples:
      holdfast token create -policy=web-app -ttl=8h
      holdfast token create -field=token -policy=ci -use-limit=3 -no-default-policy
    """
    parameters: dict[str, Any] = {
        "policies": list(policies),
        "ttl": arguments["ttl"],
        "period": arguments["period"],
        "explicit_max_ttl": arguments["explicit_max_ttl"],
        "num_uses": arguments["use_limit"],
        "display_name": arguments["display_name"],
        "id": arguments["chosen"],
        "entity_alias": arguments["entity_alias"],
        "meta": named_values(metadata, "metadata as name=value", field="-metadata"),
        "no_default_policy": arguments["no_default_policy"] or None,
        "type": arguments["type"],
        "renewable": None if arguments["renewable"] else False,
    }
    chosen = {name: value for name, value in parameters.items() if value or value is False}
    response = tokens_dialect(app).create(role, chosen, orphan=arguments["orphan"])
    show_auth(app, response, field)


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("--ask", is_flag=True, help="Prompt for the token to look up, without echo.")
@field_option
@pass_app
def lookup(app: App, named: str | None, accessor: str, ask: bool, field: str) -> None:  # noqa: FBT001
    """Show a token's properties.

    The default is the current token. `-` reads the token from standard input.

    \b
    Examples:
      holdfast token lookup
      holdfast token lookup -accessor=ACCESSOR
    """
    other = _target_token(app, tokens_dialect(app).read_optional_token(named), accessor, ask=ask)
    with app.client() as client:
        if accessor:
            response = client.logical.write("auth/token/lookup-accessor", {"accessor": accessor})
        elif other:
            response = client.logical.write("auth/token/lookup", {"token": other})
        else:
            response = client.logical.read("auth/token/lookup-self")
    tokens_dialect(app).show_lookup(response, field)


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("-i", "--increment", default="", metavar="DURATION", help="Requested TTL, counted from now.")
@click.option("--fail-if-not-fulfilled", is_flag=True, help="Exit with 1 if the new TTL is less than -increment.")
@field_option
@pass_app
def renew(
    app: App, named: str | None, accessor: str, increment: str, field: str, *, fail_if_not_fulfilled: bool
) -> None:
    """Renew a token.

    The default is the current token. `-` reads the token from standard input.

    \b
    Examples:
      holdfast token renew
      holdfast token renew -accessor=ACCESSOR -increment=24h
    """
    parameters = tokens_dialect(app).renewal_parameters(increment)
    required_s = parse_duration(increment or "0", field="-increment").total_seconds() if fail_if_not_fulfilled else 0
    other = _target_token(app, tokens_dialect(app).read_optional_token(named), accessor)
    with app.client() as client:
        if accessor:
            response = client.logical.write("auth/token/renew-accessor", parameters | {"accessor": accessor})
        elif other:
            response = client.logical.write("auth/token/renew", parameters | {"token": other})
        else:
            response = client.logical.write("auth/token/renew-self", parameters)
    if required_s and (response.auth or {})["lease_duration"] < required_s:
        raise LocalError("the token was renewed, but its maximum TTL allows less than -increment.", field="-increment")
    show_auth(app, response, field)


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@click.option("--self", "itself", is_flag=True, help="Revoke the current token.")
@click.option("--ask", is_flag=True, help="Prompt for the token to revoke, without echo.")
@click.option(
    "--mode",
    type=click.Choice(["tree", "orphan", "path"]),
    default="tree",
    help="Whether child tokens are revoked too (tree) or kept (orphan). With path, the argument is a login path,"
    " and all its tokens are revoked.",
)
@ignored_yes_option
@pass_app
def revoke(
    app: App,
    named: str | None,
    accessor: str,
    itself: bool,  # noqa: FBT001
    ask: bool,  # noqa: FBT001
    mode: str,
) -> None:
    """Revoke a token and all its child tokens.

    The revocation takes effect immediately. -accessor also takes the hash that an audit entry shows.

    \b
    Examples:
      holdfast token revoke -accessor=ACCESSOR
      holdfast token revoke -accessor=hmac-sha256:HASH
      holdfast token revoke -self
      holdfast token revoke -mode=orphan -ask
    """
    if (bool(accessor), itself, ask, named is not None).count(True) != 1:
        raise LocalError("specify exactly one of TOKEN, -accessor=ACCESSOR, -self and -ask.", field="-accessor")
    if mode == "orphan" and not (ask or named):
        raise LocalError("-mode=orphan requires the token itself. Pass TOKEN, or add -ask.", field="-mode")
    if mode == "path" and named is None:
        raise LocalError("-mode=path requires a path, such as auth/userpass/login/amy.", field="-mode")
    if mode == "path":
        check_paths(app, PathUse.REVOCATION, named or "")
        prefix = "/".join(filter(None, (named or "").split("/")))
        with app.client() as client:
            response = client.logical.write(f"sys/leases/revoke-prefix/{prefix}", None)
        app.print_target()
        tokens_dialect(app).show_revocation(response)
        return
    other = _target_token(app, named, accessor, ask=ask)
    with app.client() as client:
        if itself:
            response = client.logical.write("auth/token/revoke-self", {})
            if app.context is not None and app.config().token == app.context.token:
                from holdfast.client.contexts.store import ContextStore

                ContextStore(app.home).remove_token(app.context.name)
        elif accessor:
            response = client.logical.write("auth/token/revoke-accessor", {"accessor": accessor})
        else:
            path = "auth/token/revoke-orphan" if mode == "orphan" else "auth/token/revoke"
            response = client.logical.write(path, {"token": other})
    tokens_dialect(app).show_revocation(response)


@token.command(cls=Command, context_settings=SETTINGS)
@click.argument("arguments", metavar="[TOKEN] PATH", nargs=-1, required=True)
@_accessor
@pass_app
def capabilities(app: App, arguments: tuple[str, ...], accessor: str) -> None:
    """Show a token's capabilities on a path.

    The default is the current token. `-` reads the token from standard input.

    \b
    Examples:
      holdfast token capabilities secret/data/myapp/db
      holdfast token capabilities -accessor=ACCESSOR secret/data/myapp/db
    """
    *tokens, path = arguments
    if len(tokens) > 1:
        raise LocalError("expected one path, optionally preceded by a token.", field="path")
    other = _target_token(app, tokens[0] if tokens else None, accessor)
    paths = tokens_dialect(app).capability_parameters(path)
    with app.client() as client:
        if accessor:
            response = client.logical.write("sys/capabilities-accessor", {**paths, "accessor": accessor})
        elif other:
            response = client.logical.write("sys/capabilities", {**paths, "token": other})
        else:
            response = client.logical.write("sys/capabilities-self", paths)
    granted = (response.data or {})["capabilities"]
    app.show(granted, lambda: ", ".join(granted))


@token.command(cls=Command, context_settings=SETTINGS)
@_token
@_accessor
@period_options("720h")
@click.option("--limit", type=int, metavar="N", help="Maximum number of rows in each table.  [default: 100]")
@pass_app
def analyze(app: App, /, named: str | None, accessor: str, **parameters: Any) -> None:
    """Show what a token can reach and what it has read, even after it was revoked.

    `-` reads the token from standard input. Requests that were sent after the revocation are found only by the token,
    not by its accessor. Requires "sudo" on sys/access-analysis/token.

    \b
    Examples:
      holdfast token analyze -accessor=ACCESSOR
      holdfast token analyze -start=48h - < leaked-token.txt
    """
    if named is None and not accessor:
        raise LocalError("specify the token, or its accessor with -accessor=ACCESSOR.", field="-accessor")
    request = {"token": _target_token(app, named, accessor), "accessor": accessor, **parameters}
    report = query_cluster(app, "sys/access-analysis/token", request)
    app.show(report, lambda: format_token_access(report))
    warn_of_gaps(app, report)


def _target_token(app: App, arguments: str | None, accessor: str, *, ask: bool = False) -> str:
    """Return the token that the command targets, or "" for the current token or an accessor."""
    if ask:
        return checked_token(hidden("Token (will be hidden): "))
    if arguments is None:
        return ""
    if accessor:
        raise LocalError("specify the token or its accessor, not both.", field="-accessor")
    if arguments == "-":
        return checked_token(input_line())
    app.warn_on_terminal("the token is on the command line, where other users can see it. Use -accessor, or pass `-`.")
    return checked_token(arguments)
