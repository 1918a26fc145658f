"""The translators, and the order in which they run."""

from collections.abc import Iterator, Mapping

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.layout import Mount, Table
from holdfast.client.migration.snapshot.scope import Scope, Step, Translator
from holdfast.client.migration.snapshot.translators import (
    audit,
    catalog,
    cluster_settings,
    cors,
    identity,
    internals,
    kv,
    lockouts,
    mounts,
    namespaces,
    plugin_mounts,
    policies,
    quotas,
    tokens,
)
from holdfast.client.migration.snapshot.translators.auth import AUTH_METHODS
from holdfast.client.migration.snapshot.translators.engines import TRANSLATORS, database, leases

ENGINES: dict[str, Translator] = {
    **TRANSLATORS,
    "kv": kv.translate,
}
"""The translator for each type of secrets engine. It receives the scope of one mount."""


def is_supported(mount: Mount) -> bool:
    """Return whether a secrets engine or auth method has a translator."""
    return mount.type in (AUTH_METHODS if mount.table == "auth" else ENGINES)


def is_built_in(kind: str, name: str) -> bool:
    """Return whether a plug-in's objects are translated for a built-in type."""
    if kind == "database":
        return database.is_built_in(name)
    return rules.mount_type({"type": name}) in (AUTH_METHODS if kind == "auth" else ENGINES)


def translate_catalog(scope: Scope) -> Iterator[Step]:
    """Register the plug-ins that have no translator."""
    return catalog.translate(scope, is_built_in)


def translate_mount_tables(scope: Scope) -> Iterator[Step]:
    """Create the mounts that have a translator or a plug-in."""
    return mounts.translate(scope, is_supported)


def translate_engines(scope: Scope) -> Iterator[Step]:
    """Import the contents of every secrets engine that was mounted."""
    return _translate_contents(scope, "mounts", ENGINES)


def translate_auth_methods(scope: Scope) -> Iterator[Step]:
    """Import the contents of every auth method that was mounted."""
    return _translate_contents(scope, "auth", AUTH_METHODS)


def _translate_contents(scope: Scope, table: Table, translators: Mapping[str, Translator]) -> Iterator[Step]:
    for mount in scope.namespace.find_mounts(table):
        if scope.has_failed("mount", mount.api_path):
            mount.records.claim_all()
        elif mount.type in translators:
            yield from translators[mount.type](scope.for_mount(mount))
        elif catalog.is_plugin_mount(scope, mount):
            yield from plugin_mounts.translate(scope.for_mount(mount))


STAGES: tuple[Translator, ...] = (
    internals.translate,
    namespaces.translate,
    audit.translate,
    quotas.translate,
    translate_catalog,
    translate_mount_tables,
    policies.translate,
    cors.translate,
    cluster_settings.translate,
    translate_engines,
    identity.translate,
    lockouts.translate,
    translate_auth_methods,
    tokens.translate,
    leases.translate,
    namespaces.translate_locks,
)
"""Each stage runs for every namespace, parents first, and completes before the next stage starts."""
