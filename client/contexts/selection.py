"""Decides whether a context applies, and turns it into a client's settings.

A client's cluster is described either by one context or by the variables and the token file, never by a mixture. The
highest rank that names a cluster decides:

    1. a context's name, or an address, in a flag or in code
    2. HOLDFAST_CONTEXT or HOLDFAST_ADDR
    3. VAULT_ADDR or BAO_ADDR
    4. the selected context

Cluster variables of a lower rank than the context are ignored. The others were meant to apply, so they are an error.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from holdfast.client.config import CONTEXT_VARIABLE, VARIABLE_PREFIXES, lookup, read_settings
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
    store: ContextStore, environment: Mapping[str, str], *, name: str | None, addresses: Any, uses_selection: bool
) -> Context | None:
    """Return the context that applies, or None. Raises LocalError.

    name, addresses: from flags or code, or None.
    uses_selection: whether the context of `holdfast context use` may apply.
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
        if not uses_selection or is_overridden or not (name := store.selected()):
            return None
        conflicts = variables
        source = f"the context {name} is selected"
        remedy = "set HOLDFAST_ADDR or run `holdfast context clear`"
    context = store.load(name)
    if addresses is not None and not context.covers(addresses):
        return None
    if conflicts:
        raise LocalError(
            f"{source}, but the environment also sets {', '.join(conflicts)}, which may be meant for another cluster."
            f" To use the context, unset that or pass -context={name}. To use no context, {remedy}.",
            field="context",
        )
    return context


def context_settings(context: Context, environment: Mapping[str, str], overrides: Mapping[str, Any]) -> dict[str, Any]:
    """Return the arguments of `ClientConfig` for a context. `overrides` that are not None take precedence."""
    general = {name: value for name, value in environment.items() if name not in _CLUSTER_VARIABLES}
    settings = {**context.settings, "token": context.token}
    if overrides.get("ca_data"):
        settings.pop("ca_file", None)
    scope = {"context": context.name, "context_addresses": context.addresses}
    return settings | read_settings(general, overrides) | scope
