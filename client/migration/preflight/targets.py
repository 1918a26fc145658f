"""Finds the external systems, audit devices and plugins that a snapshot depends on."""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any, NamedTuple
from urllib.parse import unquote

from holdfast.client.migration.snapshot import registry
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.layout import Mount, Namespace, read_namespaces
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.report import Report
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.snapshot.translators.catalog import Catalog, Plugin, external_version, plugin_of

PLUGIN = "plugin"
AUDIT_DEVICE = "audit device"


@dataclass(frozen=True)
class Target:
    """An external system, an audit device or a plugin."""

    kind: str
    name: str
    parameters: Mapping[str, Any] = field(default_factory=dict, repr=False)
    account: str = field(default="", repr=False)
    """Equal for all targets that may share a lockout; empty if no login is involved."""
    skipped: str = ""
    """Why it is not tried."""


class _Source(NamedTuple):
    kind: str
    path: str
    """Where the import writes the configuration. A path that ends with a slash is a folder of them."""


_SOURCES = {
    ("mounts", "database"): _Source("database", "import/config/"),
    ("mounts", "ldap"): _Source("directory", "config"),
    ("mounts", "openldap"): _Source("directory", "config"),
    ("mounts", "rabbitmq"): _Source("broker", "config/connection"),
    ("auth", "ldap"): _Source("directory", "config"),
    ("auth", "kerberos"): _Source("directory", "config/ldap"),
    ("auth", "jwt"): _Source("issuer", "import/config"),
    ("auth", "oidc"): _Source("issuer", "import/config"),
    ("auth", "kubernetes"): _Source("issuer", "config"),
}
_SELF_CONTAINED = ("approle", "cert", "kv", "pki", "ssh", "totp", "transit", "userpass")
_CATALOG_STEP = "sys/import/plugin/"
_DEVICE_STEP = "sys/import/audit/device/"
_USER_IN_URL = re.compile(r"\buser\s*=\s*'?([^\s&']+)|^(?:[\w+]+://)?([^:/@=]+)(?::(?!//).*)?@")


def plan_preflight(barrier: Barrier, catalog: Catalog) -> tuple[Report, list[Target]]:
    """Translate a snapshot, and return the import's findings and the targets. catalog: the cluster's plugins."""
    namespaces = read_namespaces(Records.open(barrier))
    mounts: dict[str, tuple[str, Mount]] = {}
    targets: dict[str, Target] = {}
    entries: dict[Plugin, Mapping[str, Any]] = {plugin: {} for plugin in catalog}
    for namespace in namespaces:
        for mount in (*namespace.find_mounts("mounts"), *namespace.find_mounts("auth")):
            prefix = namespace.path + mount.api_path
            if source := _SOURCES.get((mount.table, mount.type)):
                mounts[prefix + source.path] = prefix, mount
            elif registry.is_supported(mount) and mount.type not in _SELF_CONTAINED:
                targets[prefix] = Target("mount", prefix, skipped=f"the preflight does not contact {mount.type}")

    def collect(step: Step) -> Sequence[str]:
        if step.path.startswith(_CATALOG_STEP):
            kind, name = step.path.removeprefix(_CATALOG_STEP).split("/")
            entries[Plugin(kind, name, step.data["version"])] = step.data
        elif step.path.startswith(_DEVICE_STEP):
            parameters = {name: step.data[name] for name in ("type", "options")}
            targets[step.path] = Target(AUDIT_DEVICE, f"{step.path.removeprefix(_DEVICE_STEP)}/", parameters)
        elif found := mounts.get(step.path) or mounts.get(step.path[: step.path.rfind("/") + 1]):
            targets[step.path] = _to_target(*found, step)  # a later step completes an earlier one
        return ()

    report = run_translators(barrier, collect, now=datetime.now(UTC), plugins=catalog)
    return report, [*targets.values(), *_select_plugins(namespaces, entries)]


def find_imported_plugins(barrier: Barrier, catalog: Catalog) -> list[Target]:
    """Return the plugins that are in use, for a cluster that has imported the snapshot."""
    return list(_select_plugins(read_namespaces(Records.open(barrier)), {plugin: {} for plugin in catalog}))


def account_name(config: Mapping[str, Any]) -> str:
    r"""Return the same name for cn=NAME,..., NAME@DOMAIN, DOMAIN\NAME and a NAME in a URL, or "" for no account."""
    found = _USER_IN_URL.search(config.get("connection_url") or "")
    name = unquote(found[1] or found[2]) if found else ""
    if not name or "{{" in name:
        name = config.get("username") or config.get("binddn") or config.get("token_reviewer_jwt") or ""
    name = name.partition(",")[0].rpartition("=")[2]
    return name.rpartition("\\")[2].partition("@")[0].strip().casefold()


def _to_target(prefix: str, mount: Mount, step: Step) -> Target:
    kind = _SOURCES[mount.table, mount.type].kind
    name = prefix + step.path.removeprefix(prefix).removeprefix("import/")
    if kind == "database" and not registry.is_built_in(kind, step.data["plugin_name"]):
        return Target(kind, name, skipped="only its plugin can connect, and no plugin is initialized")
    if step.data.get("jwt_validation_pubkeys"):
        return Target(kind, name, skipped="its keys are static")
    parameters = {"kind": plugin_of(mount).kind, "name": mount.type, "config": step.data}
    return Target(kind, name, parameters, account_name(step.data) or ("default" if kind == "database" else ""))


def _select_plugins(namespaces: Sequence[Namespace], entries: Mapping[Plugin, Mapping[str, Any]]) -> Iterator[Target]:
    """Yield the registered plugins that are in use. entries: empty for those in the cluster's catalog."""
    registered = {plugin[:2] for plugin in entries if not registry.is_built_in(*plugin[:2])}
    used = set()
    for plugin in _find_used_plugins(namespaces):
        if plugin[:2] in registered:  # otherwise it is built in, or the import reports it
            pin = namespaces[0].records.peek_field(f"core/plugin-catalog/pinned/{plugin.kind}/{plugin.name}", "version")
            used.add(plugin._replace(version=pin or plugin.version))
    for plugin in sorted(used):
        yield Target(PLUGIN, "/".join(filter(None, plugin)), {**plugin._asdict(), **entries.get(plugin, {})})


def _find_used_plugins(namespaces: Sequence[Namespace]) -> Iterator[Plugin]:
    for namespace in namespaces:
        yield from (plugin_of(mount) for mount in namespace.mounts if mount.table != "audit")
        for mount in namespace.find_mounts("mounts", "database"):
            configs = mount.records.under("config/")
            for name in configs.names():
                version = external_version(configs.peek_field(name, "plugin_version"))
                yield Plugin("database", configs.peek_field(name, "plugin_name"), version)
