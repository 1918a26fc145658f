"""Checks what surrounds Vault's data: its configuration file, its seal, its plug-ins and its audit devices."""

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from holdfast.client.migration.accepted import make_id
from holdfast.client.migration.rehearsal.node import ThrowawayNode
from holdfast.client.migration.snapshot import registry
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS
from holdfast.client.migration.snapshot.layout import Mount, Namespace
from holdfast.common.migration.findings import Finding, Severity

CONFIGURATION, MOUNTS = "configuration", "mounts"

_BUILT_IN = ("system", "identity", "cubbyhole", "token", "agent_registry")
_CATALOG = "core/plugin-catalog/"
_INSTALL = "Install it on every node, run `holdfast migrate preflight`, and test its clients after the activation."


def check_configuration(node: ThrowawayNode, seal_type: str) -> Iterator[Finding]:
    """Yield the notes about Vault's configuration. seal_type: that of the snapshot."""
    if not node.has_vault_config:
        problem = "no configuration was given, so the node has the default TTLs"
        yield Finding(Severity.UNVERIFIED, CONFIGURATION, "vault.hcl", problem, make_id(CONFIGURATION), "Pass -config.")
    for note in node.notes:
        level = Severity.DIFFERENT if note.severity == "error" else Severity.NOTE
        fix = "`holdfastd config convert` rejects the file until you change this." if note.severity == "error" else ""
        yield Finding(
            level, CONFIGURATION, note.setting, note.text, make_id(CONFIGURATION, note.setting, note.text), fix
        )
    for provider in node.seals:
        if provider != seal_type:
            problem = f"the snapshot has a {seal_type} seal, so the key of this seal was not tested"
            fix = "Check that the file belongs to this Vault. `holdfast operator init` tests the key."
            subject = f'seal "{provider}"'
            yield Finding(Severity.UNVERIFIED, CONFIGURATION, subject, problem, make_id(CONFIGURATION, subject), fix)


def check_mounts(namespaces: Sequence[Namespace], counts: Counter[str]) -> Iterator[Finding]:
    """Yield the mounts, audit devices and locked namespaces whose behavior a rehearsal cannot verify."""
    catalog = set(namespaces[0].records.names(_CATALOG))
    for namespace in namespaces:
        if is_locked(namespace, namespaces):
            subject, problem = (
                f"namespace {namespace.path}",
                "it is locked, so its tokens and templates were not checked",
            )
            yield Finding(
                Severity.UNVERIFIED, MOUNTS, subject, problem, make_id(MOUNTS, subject), "Unlock it in OpenBao."
            )
        counts["mounts and audit devices"] += len(namespace.mounts)
        for mount in namespace.mounts:
            for name, problem, fix in _find_unverified(mount, catalog):
                subject = namespace.path + mount.api_path + name
                yield Finding(Severity.UNVERIFIED, MOUNTS, subject, problem, make_id(MOUNTS, subject), fix)


def is_locked(namespace: Namespace, namespaces: Sequence[Namespace]) -> bool:
    """Return whether the import locks a namespace or one of its ancestors."""
    ancestors = (other for other in namespaces if namespace.path.startswith(other.path))
    return any(other.entry.get(name) for other in ancestors for name in ("locked", "unlock_key", "tainted"))


def _find_unverified(mount: Mount, catalog: Iterable[str]) -> Iterator[tuple[str, str, str]]:
    """Yield the name within the mount, the problem and the fix. catalog: the names of the registered plug-ins."""
    if mount.table == "audit":
        problem = f"a rehearsal validates the options of this {mount.type} device, but does not open it"
        yield "", problem, "Make its destination usable on every node, or the import stops."
    elif mount.type in _BUILT_IN:
        return
    elif not registry.is_supported(mount):
        problem = f"it uses the plug-in {mount.type}, which a rehearsal does not run"
        yield "", problem, _INSTALL
    elif mount.entry.get("running_sha256") or _is_registered(catalog, mount.table, mount.entry["type"]):
        problem = f"Vault may run an external plug-in in place of the built-in {mount.type}, which Holdfast uses"
        yield "", problem, "Test the clients that depend on the plug-in's changes."
    elif mount.type == "database":
        for name in mount.records.names("config/"):
            with suppress(*DECODING_ERRORS):  # the import reports it
                plugin = mount.records.json(f"config/{name}")["plugin_name"]
                if not registry.is_built_in("database", plugin):
                    yield f"config/{name}", f"it uses the plug-in {plugin}, which a rehearsal does not run", _INSTALL
                elif _is_registered(catalog, "database", plugin):
                    yield (
                        f"config/{name}",
                        f"it uses the external plug-in {plugin}",
                        "Test its roles after the cutover.",
                    )


def _is_registered(catalog: Iterable[str], table: str, plugin: str) -> bool:
    """Return whether the catalog has a plug-in. Its entries are TYPE/NAME, optionally followed by /VERSION."""
    prefix = f"{'secret' if table == 'mounts' else table}/{plugin}/"
    return any(f"{name}/".startswith(prefix) or name == plugin for name in catalog)
