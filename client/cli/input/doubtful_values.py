"""Reports the flags, arguments and variables with which a command may not do what its user means.

An empty value usually counts as not given, and that is often the widest choice: no role, no TTL, the root namespace. So
every empty value is doubtful, unless its flag is listed here. This module is imported only if there is such a value.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.differences import Difference
from holdfast.client.cli.doubtful import Reaction, report_doubtful
from holdfast.client.cli.input.paths import describe_stray_slash
from holdfast.client.cli.invocation import has_stray_slash
from holdfast.client.cli.requests.consequences import Consequence, find_consequence
from holdfast.client.config import CONTEXT_VARIABLE, RUN_NAMESPACE_VARIABLE, VARIABLE_PREFIXES
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.cli.app import App

_HARMLESS = frozenset(
    {"-description", "-display-name", "-field", "-mfa", "-timeout"}
    | {"-audit-non-hmac-request-keys", "-audit-non-hmac-response-keys", "-allowed-managed-keys"}
    | {"-allowed-response-headers", "-passthrough-request-headers", "-delegated-auth-accessors"}
    | {"azure-vault apply -managed-identity-role", "notification allow -host", "notification allow -network"}
    | {"auth tune -plugin-version", "secrets tune -plugin-version"}
    | {"notification write -path", "notification write -type"}  # the server decides on these
)
"""The flags, of all commands or of one, whose empty value clears a setting or has no effect on access and data."""

_FLAG_BY_VARIABLE = {"ADDR": "addresses", "NAMESPACE": "namespace", "TOKEN": "token", "WRAP_TTL": "wrap_ttl_s"}


def report_doubtful_values(app: App, parameters: Mapping[str, Any]) -> None:
    """Raise LocalError for a doubtful value if the command changes something, and otherwise warn of it."""
    if app.follows(Difference.EMPTY_VALUES):
        if app.command == "token create" and "-role" in app.empty_parameters:
            problem = "-role is empty, so the token would inherit all policies of the caller"
            report_doubtful(app, problem, "give it a value, or omit it", Reaction.REJECT)
        _warn_of_values_that_vault_rejects(app)
        return
    consequence = find_consequence(app.command, parameters)
    may_stop = consequence in (Consequence.CHANGES, Consequence.MIGRATES)
    rejects, asks = (Reaction.REJECT, Reaction.CONFIRM) if may_stop else (Reaction.WARN, Reaction.WARN)
    changes = consequence is not Consequence.READS
    doubts = [(*doubt, rejects) for doubt in _describe_empty_parameters(app)] if changes else []
    if consequence is not Consequence.LOCAL:
        if app.vault_name:  # the variables are shared with scripts for Vault, in which these spellings are usual
            rejects = asks = Reaction.WARN
        with suppress(LocalError):  # the command reports an invalid setting itself
            app = app.for_holdfast()
            for_context = Reaction.WARN if consequence is Consequence.MIGRATES else rejects
            doubts[:0] = [(*doubt, for_context) for doubt in _describe_context_doubts(app)]
            if changes:
                doubts += [(*doubt, rejects) for doubt in _describe_empty_variables(app)]
                doubts += [(*doubt, asks) for doubt in _describe_namespace_slashes(app)]
    for problem, advice, reaction in doubts:
        report_doubtful(app, problem, advice, reaction)


def _warn_of_values_that_vault_rejects(app: App) -> None:
    names = [name for name in app.empty_parameters if name in ("an argument", "-accessor", "-cleanup-dead-servers")]
    names += [name for name, value in app.variables.items() if value.isspace()]
    for name in dict.fromkeys(names):
        app.caution(f"{name} is empty or blank, which Vault's command may reject. Give it a value.")


def _describe_empty_parameters(app: App) -> Iterator[tuple[str, str]]:
    for name in dict.fromkeys(app.empty_parameters):
        if _HARMLESS.isdisjoint((name, f"{app.command} {name}")):
            advice = "for the root namespace, write -namespace=root" if name == "-namespace" else ""
            yield f"{name} is empty, as with an unset variable", advice or "give it a value, or omit it"


def _describe_namespace_slashes(app: App) -> Iterator[tuple[str, str]]:
    name, value = app.find_typed_namespace() or ("", "")
    if has_stray_slash(value):
        name = "`holdfast run` with -namespace" if name == RUN_NAMESPACE_VARIABLE else name
        problem, advice = describe_stray_slash(name, value, instead_of_nothing=f"write {name}=root")
        yield f"{problem}. The target is {app.describe_target()}", advice


def _describe_context_doubts(app: App) -> Iterator[tuple[str, str]]:
    if app.context is None:
        return
    from holdfast.client.contexts.selection import find_contradictions, find_empty_selectors
    from holdfast.client.contexts.store import ContextStore

    for name in find_empty_selectors(app.environment, app.settings):
        yield f"{name} is empty, so this command uses the {app.describe_target()}", "give it a value, or unset it"
    namespace = app.config(token="").namespace
    contradictions = find_contradictions(ContextStore(app.home), app.context, namespace, app.environment, app.settings)
    for name, subject in contradictions.items():
        advice = "unset it" if subject == "cluster" else "pass -namespace instead"
        yield f"{name} names another {subject}, but is ignored: this command uses the {app.describe_target()}", advice


def _describe_empty_variables(app: App) -> Iterator[tuple[str, str]]:
    for name in _find_empty_variables(app):
        if name == RUN_NAMESPACE_VARIABLE:
            yield f"`holdfast run` got an empty -namespace. The target is {app.describe_target()}", "give it a value"
        elif not name.endswith("_TOKEN"):
            yield f"{name} is empty, so it is ignored. The target is {app.describe_target()}", "set it, or unset it"
        elif app.command not in ("auth", "login") and app.config().token:
            yield f"{name} is empty, so this command uses another token", "set it, or unset it"


def _find_empty_variables(app: App) -> Iterator[str]:
    """Yield the empty variables that would have decided a setting."""
    variables = app.variables
    for suffix, flag in _FLAG_BY_VARIABLE.items():
        if flag in app.settings or (app.context is not None and suffix != "WRAP_TTL"):
            continue
        names = [name for prefix in VARIABLE_PREFIXES if (name := f"{prefix}_{suffix}") in variables]
        if names and not variables[names[0]].strip():
            yield names[0]
    typed, namespace = app.find_typed_namespace() or ("", "")
    if typed == RUN_NAMESPACE_VARIABLE and not namespace.strip():
        yield typed
    has_address = "addresses" in app.settings or variables.get("HOLDFAST_ADDR", "").strip()
    if app.context is None and not has_address and not variables.get(CONTEXT_VARIABLE, "unset").strip():
        yield CONTEXT_VARIABLE
