"""The environment with which the program of `holdfast run` reaches the same cluster and namespace as the command."""

from pathlib import Path

from holdfast.client.cli.app import App
from holdfast.client.config import (
    CONTEXT_VARIABLE,
    RUN_CONTEXT_VARIABLE,
    RUN_IGNORED_VARIABLE,
    RUN_NAMESPACE_VARIABLE,
    VARIABLE_PREFIXES,
)

_TEXT_FLAGS = {"namespace": "NAMESPACE", "tls_server_name": "TLS_SERVER_NAME"}
_FILE_FLAGS = {
    "ca_file": "CACERT",
    "ca_directory": "CAPATH",
    "client_cert_file": "CLIENT_CERT",
    "client_key_file": "CLIENT_KEY",
}
_CA_SETTINGS = ("CACERT", "CACERT_BYTES", "CAPATH")


def program_environment(app: App) -> dict[str, str]:
    """Return the command's environment, with what its context or its flags select."""
    if app.context is not None:
        return {**app.environment, **_pass_on_context(app, app.context.name)}
    return _pass_on_flags(app)


def _pass_on_flags(app: App) -> dict[str, str]:
    """Set the VAULT_ variable of each flag, which all clients read, and replace the variables that outrank it."""
    flags = app.settings
    values = {name: flags[flag] for flag, name in _TEXT_FLAGS.items() if flag in flags}
    values |= {name: str(Path(flags[flag]).absolute()) for flag, name in _FILE_FLAGS.items() if flags.get(flag)}
    outranked = set[str]()
    if not values.keys().isdisjoint(_CA_SETTINGS):
        outranked |= {f"{prefix}_{name}" for prefix in VARIABLE_PREFIXES for name in _CA_SETTINGS if name not in values}
    urls = _list_urls(app)
    if urls:
        values["ADDR"] = urls[0]
        outranked |= {CONTEXT_VARIABLE, RUN_CONTEXT_VARIABLE, RUN_NAMESPACE_VARIABLE, RUN_IGNORED_VARIABLE}
    environment = {name: value for name, value in app.environment.items() if name not in outranked}
    for name, value in values.items():
        variables = (f"{prefix}_{name}" for prefix in VARIABLE_PREFIXES)
        environment |= {variable: value for variable in variables if variable in environment}
        environment[f"VAULT_{name}"] = value
    if len(urls) > 1:  # only Holdfast's clients accept a list
        environment["HOLDFAST_ADDR"] = ",".join(urls)
    return environment


def _list_urls(app: App) -> list[str]:
    """Return the addresses in -address, each with its scheme and port."""
    if not app.settings.get("addresses"):
        return []
    config = app.config(token="")
    return [config.url(target) for target in config.targets]


def _pass_on_context(app: App, context: str) -> dict[str, str]:
    """Return the variables with which the program's own `holdfast` commands keep this context and namespace.

    The namespace is passed as it was typed, so that a command that changes something can report a doubtful one.
    """
    from holdfast.client.contexts.selection import list_empty_selectors

    _warn_of_overriding_variable(app, context)
    _, namespace = app.find_typed_namespace() or ("", app.config().namespace or "root")
    variables = {RUN_CONTEXT_VARIABLE: context, RUN_NAMESPACE_VARIABLE: namespace}
    if "context" in app.settings and (ignored := list_empty_selectors(app.environment)):
        variables[RUN_IGNORED_VARIABLE] = ",".join(ignored)
    return variables


def _warn_of_overriding_variable(app: App, context: str) -> None:
    """Name the variable that outranks the context in the program's own commands, if there is one."""
    names = (CONTEXT_VARIABLE, *(f"{prefix}_ADDR" for prefix in VARIABLE_PREFIXES))
    values = {name: value for name in names if (value := app.environment.get(name, "").strip())}
    if not values or values.get(CONTEXT_VARIABLE) == context:
        return
    name = next(iter(values))
    target = f"the context {values[name]}" if name == CONTEXT_VARIABLE else f"that address, not the context {context}"
    app.caution(f"{name} is set, so the program's own `holdfast` commands use {target}.")
