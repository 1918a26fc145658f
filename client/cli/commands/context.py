"""`holdfast context`: named clusters, each with its own stored token. No command here contacts a cluster."""

from pathlib import Path
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.completion import completers
from holdfast.client.cli.doubtful import Reaction, report_doubtful
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.input.paths import describe_stray_slash
from holdfast.client.cli.invocation import has_stray_slash
from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.config import CONTEXT_VARIABLE, RUN_CONTEXT_VARIABLE
from holdfast.client.contexts import model
from holdfast.client.contexts.selection import find_cluster_variables
from holdfast.client.contexts.store import ContextStore
from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import is_file

_NOT_STORED = {
    "token": "-token. Store a token with `holdfast login -context=NAME`",
    "ca_directory": "-ca-path. Put the certificates in one file, and pass -ca-cert",
    "tls_skip_verify": "-tls-skip-verify. Pass the cluster's CA with -ca-cert",
    "headers": "-header. Pass it to each command",
}

_name = click.argument("name", shell_complete=completers.contexts)
_optional_name = click.argument("name", required=False, shell_complete=completers.contexts)


@click.group(cls=Group, context_settings=SETTINGS)
def context() -> None:
    """Manage named clusters, each with its own stored token.

    A command uses the context in -context, else the one in HOLDFAST_CONTEXT, else the selected one. HOLDFAST_ADDR and
    VAULT_ADDR override the selected one. A context's token is sent only to the context's addresses.

    \b
    Examples:
      holdfast context set prod -address=n1:8200,n2:8200,n3:8200 -ca-cert=ca.crt
      holdfast context use prod
      holdfast login
    """


@context.command("set", cls=Command, context_settings=SETTINGS)
@_name
@pass_app
def set_(app: App, name: str) -> None:
    """Create a context, or replace all its settings.

    It stores -address, which is required, and -ca-cert, -client-cert, -client-key, -tls-server-name and -namespace. It
    reads no variables. After you add an address, or change -ca-cert or -tls-server-name, log in again.

    \b
    Example:
      holdfast context set prod -address=n1:8200,n2:8200,n3:8200 -ca-cert=ca.crt -namespace=team/web
    """
    for setting, advice in _NOT_STORED.items():
        if app.settings.get(setting):
            raise LocalError(f"a context does not store {advice}.", field=setting)
    if not app.settings.get("addresses"):
        raise LocalError("-address is required, because this command replaces all settings.", field="addresses")
    flags = {setting: app.settings.get(setting) for setting in model.SETTINGS}
    defined = model.parse_context(name, flags, Path.cwd())
    for setting in model.FILE_SETTINGS:
        if (path := defined.settings.get(setting)) and not is_file(path):
            raise LocalError(f"{path} is not a file. A context stores the path, so it must exist.", field=setting)
    if has_stray_slash(namespace := app.settings.get("namespace", "")):
        problem, advice = describe_stray_slash("-namespace", namespace, instead_of_nothing="omit -namespace")
        report_doubtful(app, problem, advice, Reaction.WARN)
    store = ContextStore(app.home)
    changes = _describe_changes(store, defined)
    store.save(defined)
    for change in changes:
        click.echo(change, err=True)
    if store.load(name).token:
        app.print_message(f"Saved the context {name}.")
        return
    if store.has_token_file(name):
        app.caution("the stored token is for other addresses or another CA, and is no longer used.")
    app.print_message(f"Saved the context {name}. Log in with `holdfast login -context={name}`.")


def _describe_changes(store: ContextStore, defined: model.Context) -> list[str]:
    """Return a sentence for each setting that differs from the stored context's."""
    try:
        before = store.load(defined.name).document()
    except LocalError:  # it is new, or its file is being repaired
        return []
    after = defined.document()
    changes = []
    for setting in model.SETTINGS:
        old, new = (_format_setting(document.get(setting, "")) for document in (before, after))
        if old and not new:
            changes.append(f"Warning: {setting} was {old}, and is removed, because this command replaces all settings.")
        elif old != new:
            changes.append(f"Changed {setting} from {old or 'none'} to {new}.")
    return changes


def _format_setting(value: str | list[str]) -> str:
    return ",".join(value) if isinstance(value, list) else value


@context.command(cls=Command, context_settings=SETTINGS)
@_name
@pass_app
def use(app: App, name: str) -> None:
    """Select the context of later commands, in every terminal.

    The selection does not apply to the agent, the proxy, or programs that use the Python client's default settings.

    \b
    Example:
      holdfast context use prod
    """
    ContextStore(app.home).select(name)
    app.print_message(f"Selected the context {name}.")
    variables = find_cluster_variables(app.environment)
    for variable in (CONTEXT_VARIABLE, RUN_CONTEXT_VARIABLE):
        if app.environment.get(variable, "").strip() not in ("", name):
            variables.append(variable)
    if variables:
        app.caution(f"commands in this terminal will not use it until you unset {', '.join(variables)}.")


@context.command(cls=Command, context_settings=SETTINGS)
@pass_app
def clear(app: App) -> None:
    """Select no context.

    \b
    Example:
      holdfast context clear
    """
    ContextStore(app.home).clear_selection()
    app.print_message("No context is selected.")


@context.command("list", cls=Command, context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the contexts.

    \b
    Example:
      holdfast context list
    """
    store = ContextStore(app.home)
    described = []
    for name in store.names():
        try:
            described.append(_describe(store, store.load(name)))
        except LocalError as error:
            app.caution(error.message)
    rows = [
        (facts["name"], facts["selected"], ",".join(facts["addresses"]), facts["namespace"], facts["token"])
        for facts in described
    ]
    headings = ("Name", "Selected", "Addresses", "Namespace", "Token")
    app.show(described, lambda: table(headings, rows) if rows else "There are no contexts. See `holdfast context -h`.")


@context.command(cls=Command, context_settings=SETTINGS)
@_optional_name
@pass_app
def show(app: App, name: str | None) -> None:
    """Show a context, by default the one that commands use here.

    \b
    Example:
      holdfast context show
    """
    store = ContextStore(app.home)
    facts = _describe(store, store.load(_name_or_current(app, name)))
    app.show(facts, lambda: pairs(facts))


@context.command(cls=Command, context_settings=SETTINGS)
@_optional_name
@pass_app
def logout(app: App, name: str | None) -> None:
    """Remove the stored token of a context, by default the one that commands use here.

    The token stays valid until it expires. `holdfast token revoke -self` revokes and removes it.

    \b
    Example:
      holdfast context logout prod
    """
    name = _name_or_current(app, name)
    if ContextStore(app.home).remove_token(name):
        app.print_message(f"Removed the token of the context {name}. It was not revoked.")
    else:
        app.print_message(f"The context {name} has no token.")


@context.command(cls=Command, context_settings=SETTINGS)
@_name
@pass_app
def delete(app: App, name: str) -> None:
    """Delete a context and its stored token, which is not revoked.

    \b
    Example:
      holdfast context delete staging
    """
    ContextStore(app.home).delete(name)
    app.print_message(f"Deleted the context {name}.")


def _name_or_current(app: App, name: str | None) -> str:
    if name is not None:
        return name
    if app.context is None:
        raise LocalError(
            "no context applies: none is selected, or an address in a flag or a variable overrides it. Pass a name from"
            " `holdfast context list`.",
            field="context",
        )
    return app.context.name


def _describe(store: ContextStore, described: model.Context) -> dict[str, Any]:
    """Return a context's settings and the state of its token, without the token."""
    unused = "outdated" if store.has_token_file(described.name) else "none"
    return {
        "name": described.name,
        "selected": store.selected() == described.name,
        **dict.fromkeys(model.SETTINGS),
        **described.document(),
        "token": "stored" if described.token else unused,
    }
