"""Vault, OpenBao or another store with their HTTP API as a source: its namespaces, mounts and KV secrets.

The source is only read. On both sides, paths are prefixed with their namespace.
"""

from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from holdfast.client.durations import parse_duration
from holdfast.client.migration import rules, vault_access, vault_mounts
from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.model import (
    Document,
    Folder,
    Inventory,
    Item,
    Listing,
    Secret,
    Settings,
    Version,
    without_gaps,
)
from holdfast.client.migration.selection import Selection
from holdfast.client.migration.snapshot.fields import parse_time
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.client.migration.verification.stores import VaultStore
from holdfast.common.migration import versions
from holdfast.proto.errors import HoldfastError, NotFound, PermissionDenied


@dataclass(frozen=True)
class _Mount:
    """A source KV mount. `path` includes the namespace and a trailing slash."""

    path: str
    versioned: bool


class VaultSource:
    """A `Source` for Vault's HTTP API. `selection` says what to copy and where to."""

    def __init__(self, api: JsonApi, selection: Selection) -> None:
        self._http = api
        self._api = VaultStore(api)
        self._selection = selection
        self._mounts: dict[str, _Mount] = {}

    def inventory(self) -> Inventory:
        whole = not self._selection.partial
        contents = Inventory(excludes=self._selection.excludes, whole=whole)
        namespaces = ["", *self._namespaces("", contents)] if whole else [""]
        for namespace in namespaces:
            if namespace:
                path = namespace.rstrip("/")
                contents.documents.append(Document("namespace", path, f"sys/namespaces/{path}", {}))
            for path, mount in sorted(self._mounted(namespace, contents).items()):
                if isinstance(mount, Mapping):
                    self._add_mount(namespace, path, mount, contents)
        if whole:
            vault_access.read(self._api, namespaces, contents)
            contents.has_strict_rules = self._has_strict_rules()
        contents.left_out += [
            Finding(
                Severity.LEFT_OUT, document.kind, document.name, "it is excluded, so the target does not enforce it"
            )
            for document in contents.documents
            if document.guards and self._selection.excludes(document.name)
        ]
        contents.documents = [
            document for document in contents.documents if not self._selection.excludes(document.name)
        ]
        return contents

    def _has_strict_rules(self) -> bool:
        """Return whether the source is known to be OpenBao, or Holdfast with OpenBao's rules."""
        with suppress(HoldfastError):
            status, health = self._http.get("/v1/sys/health?standbyok=true&perfstandbyok=true")
            if status == 200 and "+holdfast." in str(health.get("version")):
                mode = self._api.require("sys/config/vault-mode")
                return bool(mode.get("strict_rules") or not mode["enabled"])
            return status == 200 and versions.Version.from_health(health).product == versions.OPENBAO
        return False

    def _add_mount(self, namespace: str, path: str, mount: Mapping[str, Any], contents: Inventory) -> None:
        """Add a mount's contents to the inventory."""
        whole, type_ = f"{namespace}{path}", rules.mount_type(mount)
        if type_ in rules.UNTUNABLE:
            if contents.whole:  # only for its findings
                rules.mount_tuning(whole, type_, mount.get("config") or {}, contents.report)
        elif type_ == "kv":
            if self._selection.touches(whole):
                source_mount = _Mount(whole, (mount.get("options") or {}).get("version") == "2")
                self._mounts[whole] = source_mount
                below = list(self._items(source_mount, contents))
                single = any(item.source == self._selection.path for item in below)
                self._add_kv_mount(source_mount, namespace, mount, contents, single=single)
                contents.items += below
                if not single and (below or contents.whole):  # a mistyped -path must not prune the whole destination
                    folder = whole if self._selection.covers(whole) else f"{self._selection.path}/"
                    contents.folders.append(Folder(folder, self._selection.target(folder)))
        elif self._selection.partial:
            if self._selection.covers(whole):
                contents.leave_out(whole, f"the engine {type_} is not copied: -path and -to copy only KV secrets")
        elif self._selection.touches(whole):
            vault_mounts.read_mount(self._api, namespace, path, mount, contents)

    def read(self, item: Item) -> Secret:
        mount = self._mounts[max((path for path in self._mounts if item.source.startswith(path)), key=len)]
        name = item.source.removeprefix(mount.path)
        if not mount.versioned:
            return Secret([Version(1, lambda: self._api.require(item.source))])
        metadata = self._api.require(f"{mount.path}metadata/{name}")
        versions = {int(number): facts for number, facts in (metadata.get("versions") or {}).items()}
        numbers = sorted(without_gaps(sorted(versions)))
        settings = Settings(
            max_versions=int(metadata.get("max_versions") or 0),
            cas_required=bool(metadata.get("cas_required")),
            delete_version_after=parse_duration(str(metadata.get("delete_version_after") or "0s"), field="source"),
            custom_metadata=dict(metadata.get("custom_metadata") or {}),
        )
        data = f"{mount.path}data/{name}"
        return Secret(
            [_version(number, versions[number], self._api, data) for number in numbers],
            settings,
            parse_time(metadata.get("created_time")),
            last_updated_by=_author(metadata.get("last_updated_by") or {}),
        )

    def _namespaces(self, within: str, contents: Inventory) -> Iterator[str]:
        """Yield the paths of all selected descendant namespaces, with trailing slashes."""
        path = f"{within}sys/namespaces"
        try:
            names = self._api.list_keys(path)
        except PermissionDenied:
            contents.leave_out(path, "the token may not list namespaces: if there are any, they are not copied")
            return
        contents.listings.append(Listing("namespace", path, frozenset(names), within, removable=False))
        for name in sorted(names):
            if self._selection.touches(f"{within}{name}"):
                yield f"{within}{name}"
                yield from self._namespaces(f"{within}{name}", contents)

    def _mounted(self, namespace: str, contents: Inventory) -> dict[str, Any]:
        """Return a namespace's mounts, or only those visible to the token if it cannot read sys/mounts."""
        path = f"{namespace}sys/mounts"
        try:
            mounts = self._api.require(path)
        except PermissionDenied:
            if contents.whole:
                contents.leave_out(path, "the token may not read it: only the mounts that the token can use are copied")
            return dict(self._api.require(f"{namespace}sys/internal/ui/mounts").get("secret") or {})
        if contents.whole:
            contents.listings.append(Listing("mount", path, frozenset(mounts), namespace, removable=False, table=True))
        return mounts

    def _add_kv_mount(
        self, mount: _Mount, namespace: str, entry: Mapping[str, Any], contents: Inventory, *, single: bool
    ) -> None:
        """Add the target mount for a source mount, and its settings."""
        name = self._selection.mount(mount.path, single=single).removeprefix(namespace).rstrip("/")
        data = vault_mounts.to_parameters(mount.path, entry, contents)
        data["options"] = {"version": "2" if mount.versioned else "1"}
        config = entry.get("config") or {}
        whole = f"{namespace}{name}/"
        document = Document("mount", mount.path, f"{namespace}sys/mounts/{name}", data, mount=whole)
        if contents.whole:  # it comes with policies, which are written for the source's mount
            contents.documents.append(replace(document, compared=("local",), guards=(namespace,)))
            if any(config.values()):
                vault_mounts.read_tuning(self._api, document, contents)
        else:  # a mount that exists stays as it is
            data["config"] = {key: config[key] for key in (*rules.TTLS, *rules.TUNING) if config.get(key)}
            contents.documents.append(document)
        if mount.versioned and self._selection.covers(mount.path):
            try:
                config = self._api.require(f"{mount.path}config")
            except NotFound, PermissionDenied:
                return
            if any(config.get(member) not in (None, 0, False, "0s") for member in config):
                members = ("max_versions", "cas_required", "delete_version_after")
                values = {member: config[member] for member in members if member in config}
                contents.documents.append(
                    Document("settings", f"{mount.path}config", f"{whole}config", values, tuple(values), mount=whole)
                )

    def _items(self, mount: _Mount, contents: Inventory) -> Iterator[Item]:
        for name in self._names(mount, contents):
            path = f"{mount.path}{name}"
            if self._selection.has(path):
                yield Item(path, self._selection.target(path))

    def _names(self, mount: _Mount, contents: Inventory) -> Iterator[str]:
        """Yield the candidate secrets, listing only selected paths, because the token may have access to no others."""
        base = f"{mount.path}metadata/" if mount.versioned else mount.path
        selected = "" if self._selection.covers(mount.path) else self._selection.path.removeprefix(mount.path)
        with suppress(PermissionDenied):
            if selected and self._api.read(f"{base}{selected}") is not None:
                yield selected
        folders = [f"{selected}/" if selected else ""]
        while folders:
            folder = folders.pop()
            listed: list[str] = []
            with contents.record_denial(f"{mount.path}{folder}"):
                listed = self._api.list_keys(f"{base}{folder}".rstrip("/"))
            for name in listed:
                if not name.endswith("/"):
                    yield f"{folder}{name}"
                elif self._selection.touches(f"{mount.path}{folder}{name}"):
                    folders.append(f"{folder}{name}")


def _author(fields: Mapping[str, str]) -> dict[str, str]:
    """Return the fields of an author that an import accepts."""
    return {name: fields[name] for name in ("actor", "operation", "entity_id", "client_id") if name in fields}


def _version(number: int, facts: Mapping[str, Any], api: VaultStore, path: str) -> Version:
    gone = bool(facts.get("destroyed"))
    return Version(
        number,
        (lambda: None) if gone else (lambda: (api.read(path, version=number) or {}).get("data")),
        parse_time(facts.get("created_time")),
        parse_time(facts.get("deletion_time")),
        destroyed=gone,
        authors={name: _author(facts[name]) for name in ("created_by", "deleted_by") if facts.get(name)},
    )
