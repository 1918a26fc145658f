"""Carries Vault's catalog of binary plug-ins, and tells later translators which plug-ins the cluster has.

An entry is imported even if the cluster cannot run it, so that its mounts keep their data until the file is installed.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import NamedTuple

from holdfast.client.migration.snapshot.layout import Mount
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.common.padded_base64 import decode_padded

KIND = "plug-in"
FILE_KIND = "plug-in file"
"""The kind of the steps that check whether the node can run an imported entry."""

SHARED_KEY = "plugins"
"""The key of the `Catalog` in `Scope.shared`."""

_CATALOG = "core/plugin-catalog/"
_KINDS = ("auth", "database", "secret")


class Plugin(NamedTuple):
    """One version of a plug-in. The version may be empty."""

    kind: str
    name: str
    version: str = ""


Catalog = Mapping[Plugin, str]
"""The registered plug-ins, each with its SHA-256 in hexadecimal."""


def plugin_of(mount: Mount) -> Plugin:
    """Return the plug-in that a mount would need."""
    kind = "auth" if mount.table == "auth" else "secret"
    return Plugin(kind, mount.entry["type"], external_version(mount.entry.get("plugin_version")))


def external_version(version: str | None) -> str:
    """Return a stored `plugin_version`, or "" if it is that of a type that was built into Vault."""
    return "" if not version or "+builtin" in version else version


def is_plugin_mount(scope: Scope, mount: Mount) -> bool:
    """Return whether a registered plug-in serves a mount."""
    return has_plugin(scope, *plugin_of(mount))


def has_plugin(scope: Scope, kind: str, name: str, version: str = "") -> bool:
    """Return whether the cluster has a plug-in in a version, or in any version if none is given."""
    if (kind, name) in scope.shared.get("pinned plugins", ()):
        return True
    catalog: Catalog = scope.shared.get(SHARED_KEY, {})
    return any(plugin[:2] == (kind, name) and version in ("", plugin.version) for plugin in catalog)


def translate(scope: Scope, is_built_in: Callable[[str, str], bool]) -> Iterator[Step]:
    """Yield the entries and pinned versions. is_built_in: whether a kind and a name have a translator."""
    if scope.namespace.id != "root":
        return
    catalog = scope.shared[SHARED_KEY] = {
        plugin: sha256 for plugin, sha256 in scope.shared.get(SHARED_KEY, {}).items() if not is_built_in(*plugin[:2])
    }
    for kind in _KINDS:
        for record in scope.records.names(f"{_CATALOG}{kind}/"):
            plugin = Plugin(kind, *record.split("/", 1))
            if is_built_in(kind, plugin.name):
                scope.records.ignore(f"{_CATALOG}{kind}/{record}", f"{_CATALOG}pinned/{kind}/{plugin.name}")
                scope.note(KIND, f"{kind}/{record}", "it is not imported, because its mounts use the built-in type")
                continue
            with scope.translating(KIND, f"{kind}/{record}"):
                yield from _translate_entry(scope, catalog, plugin, f"{kind}/{record}")
        for name in scope.records.names(f"{_CATALOG}pinned/{kind}/"):
            if not is_built_in(kind, name):
                yield from _translate_pin(scope, catalog, kind, name)


def _translate_entry(scope: Scope, catalog: dict[Plugin, str], plugin: Plugin, record: str) -> Iterator[Step]:
    stored = scope.records.json(_CATALOG + record)
    sha256 = decode_padded(stored.get("sha256") or "").hex()
    if catalog.get(plugin, sha256) != sha256:
        scope.note(KIND, record, "the cluster keeps its own entry, whose SHA-256 differs from Vault's")
        return
    if stored.get("oci_image"):
        scope.leave_out(KIND, record, "it runs in a container: register its program in the cluster before the import")
        return
    data = {"command": stored["command"], "sha256": sha256, "version": plugin.version}
    data |= {name: stored[name] for name in ("args", "env") if stored.get(name)}
    yield scope.step(KIND, record, f"sys/import/plugin/{plugin.kind}/{plugin.name}", data)
    if not scope.has_failed(KIND, record):
        catalog[plugin] = sha256
        yield scope.step(FILE_KIND, record, f"sys/plugins/catalog/{plugin.kind}/{plugin.name}", data, counted=False)


def _translate_pin(scope: Scope, catalog: dict[Plugin, str], kind: str, name: str) -> Iterator[Step]:
    """Yield the step for a pin. Without the pin, mounts would run other versions, so they are then left out."""
    record = f"pinned/{kind}/{name}"
    with scope.translating(KIND, record):
        pin = {"version": scope.records.json(_CATALOG + record)["version"]}
        yield scope.step(KIND, record, f"sys/plugins/pins/{kind}/{name}", pin, counted=False)
    if not scope.has_failed(KIND, record):
        scope.shared.setdefault("pinned plugins", set()).add((kind, name))
        return
    for plugin in [plugin for plugin in catalog if plugin[:2] == (kind, name)]:
        del catalog[plugin]
