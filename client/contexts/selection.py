"""Decides whether a context applies, and turns it into a client's settings.

A client's cluster is described either by one context or by the variables and the token file, never by a mixture. The
highest rank that names a cluster decides:

    1. a context's name, or an address, in a flag or in code
    2. HOLDFAST_CONTEXT or HOLDFAST_ADDR
    3. VAULT_ADDR or BAO_ADDR
    4. the selected context, which the context of an enclosing `holdfast run` replaces for the command

Cluster variables of a lower rank than the context are ignored. The others were meant to apply, so they are an error.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.client.config import (
    CONTEXT_VARIABLE,
    HTTPS_PORT,
    RUN_CONTEXT_VARIABLE,
    RUN_IGNORED_VARIABLE,
    VARIABLE_PREFIXES,
    lookup,
    parse_address,
    read_settings,
)
from holdfast.client.contexts.model import Context
from holdfast.client.contexts.store import ContextStore
from holdfast.client.local_errors import LocalError

_CLUSTER_SETTINGS = (
    "ADDR",
    "TOKEN",
    "NAMESPACE",
    "CACERT",
    "CACERT_BYTES",
    "CAPATH",
    "CLIENT_CERT",
    "CLIENT_KEY",
    "TLS_SERVER_NAME",
    "SKIP_VERIFY",
)
_CLUSTER_VARIABLES = tuple(f"{prefix}_{name}" for prefix in VARIABLE_PREFIXES for name in _CLUSTER_SETTINGS)


def find_cluster_variables(environment: Mapping[str, str]) -> list[str]:
    """Return the names of the variables that are set, and that describe a cluster or a token for it."""
    return [name for name in _CLUSTER_VARIABLES if environment.get(name, "").strip()]


def choose_context(
    store: ContextStore,
    environment: Mapping[str, str],
    *,
    name: str | None,
    addresses: Any,
    uses_selection: bool,
    inherited: str = "",
) -> Context | None:
    """Return the context that applies, or None. Raises LocalError.

    name, addresses: from flags or code, or None.
    uses_selection: whether the context of `holdfast context use` may apply.
    inherited: the context of an enclosing `holdfast run`, which takes the place of the selected one.
    """
    if name is not None:
        return store.load(name)
    variables = find_cluster_variables(environment)
    if name := environment.get(CONTEXT_VARIABLE, "").strip():
        conflicts = [variable for variable in variables if variable.startswith("HOLDFAST_")]
        source = f"{CONTEXT_VARIABLE} names the context {name}"
        remedy = f"unset {CONTEXT_VARIABLE}"
    else:
        is_overridden = lookup(environment, "ADDR") or (addresses is not None and variables)
        if not uses_selection or is_overridden or not (name := inherited or store.selected()):
            return None
        conflicts = variables
        source = f"`holdfast run` passed on the context {name}" if inherited else f"the context {name} is selected"
        remedy = "set HOLDFAST_ADDR" if inherited else "set HOLDFAST_ADDR or run `holdfast context clear`"
    context = store.load(name)
    if addresses is not None and not context.covers(addresses):
        return None
    if conflicts:
        raise LocalError(
            f"{source}, but the environment also sets {', '.join(conflicts)}, which may be meant for another cluster."
            f" To use the context, unset that; -namespace selects another namespace. To use no context, {remedy}.",
            field="context",
        )
    return context


def find_empty_selectors(environment: Mapping[str, str], flags: Mapping[str, Any]) -> list[str]:
    """Return the empty variables that leave the choice to the selected context, given that a context applies."""
    if "context" in flags or "addresses" in flags or environment.get(CONTEXT_VARIABLE, "").strip():
        return []
    is_inherited = environment.get(RUN_CONTEXT_VARIABLE, "").strip()
    settled = environment.get(RUN_IGNORED_VARIABLE, "").split(",") if is_inherited else []
    return [name for name in list_empty_selectors(environment) if name not in settled]


def list_empty_selectors(environment: Mapping[str, str]) -> list[str]:
    """Return the empty variables that would choose the cluster if they had a value."""
    selectors = (CONTEXT_VARIABLE, *(f"{prefix}_ADDR" for prefix in VARIABLE_PREFIXES), RUN_CONTEXT_VARIABLE)
    return [name for name in selectors if name in environment and not environment[name].strip()]


def find_contradictions(
    store: ContextStore, context: Context, namespace: str, environment: Mapping[str, str], flags: Mapping[str, Any]
) -> dict[str, str]:
    """Return the ignored variables that name another target, each with what differs: "cluster" or "namespace".

    namespace: the one that the command uses. A setting's own flag settles the matter.
    """
    addresses = _read_variables(environment, "ADDR")
    namespaces = _read_variables(environment, "NAMESPACE")
    if (name := environment.get(CONTEXT_VARIABLE, "").strip()) not in ("", context.name):
        try:
            other = store.load(name)
        except LocalError:  # nothing shows that it means the same cluster
            addresses[CONTEXT_VARIABLE] = ""
        else:
            addresses[CONTEXT_VARIABLE] = ",".join(other.addresses)
            namespaces[CONTEXT_VARIABLE] = str(other.settings.get("namespace", ""))
    found: dict[str, str] = {}
    if "namespace" not in flags:
        found |= {name: "namespace" for name, value in namespaces.items() if not _is_namespace(namespace, value)}
    if "addresses" not in flags:
        found |= {name: "cluster" for name, value in addresses.items() if not _shares_node(context, value)}
    return found


def _read_variables(environment: Mapping[str, str], suffix: str) -> dict[str, str]:
    names = (f"{prefix}_{suffix}" for prefix in VARIABLE_PREFIXES)
    return {name: value for name in names if (value := environment.get(name, "").strip())}


def _shares_node(context: Context, addresses: str) -> bool:
    """Return whether a variable names one of the context's nodes. An address without a port may mean 443."""
    parts = [part for part in addresses.split(",") if part.strip()]
    try:
        named = {parse_address(part) for part in parts} | {parse_address(part, HTTPS_PORT) for part in parts}
    except LocalError:
        return False
    return not named.isdisjoint(map(parse_address, context.addresses))


def _is_namespace(namespace: str, value: str) -> bool:
    return (value.strip("/") or "root") == (namespace or "root")


def context_settings(context: Context, environment: Mapping[str, str], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of `ClientConfig` for a context. `overrides` that are not None take precedence."""
    general = {name: value for name, value in environment.items() if name not in _CLUSTER_VARIABLES}
    settings = {**context.settings, "token": context.token}
    if overrides.get("ca_data"):
        settings.pop("ca_file", None)
    scope = {"context": context.name, "context_addresses": context.addresses}
    return settings | read_settings(general, overrides) | scope
