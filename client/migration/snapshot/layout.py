"""The source's namespaces and mount tables, and where each keeps its records."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Literal

from holdfast.client.migration import rules
from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.records import Records
from holdfast.common.migration.versions import ENTERPRISE_FOLDERS, OPENBAO, Version

Table = Literal["mounts", "auth", "audit"]

_STORAGE_PREFIXES: dict[Table, str] = {"mounts": "logical", "auth": "auth", "audit": "audit"}
_BUILT_IN_PREFIXES = {"system": "sys/", "token": "sys/token/"}


@dataclass(frozen=True)
class Mount:
    """A secrets engine, auth method or audit device of the source.

    path: as in the mount table, with a trailing slash, and without the namespace and "auth/".
    type: the current name of the type. OpenBao's "ns_" prefix for built-in mounts of a namespace is removed.
    entry: the whole entry in the mount table.
    """

    table: Table
    path: str
    type: str
    accessor: str
    entry: Mapping[str, Any] = field(repr=False)
    records: Records = field(repr=False)

    @property
    def api_path(self) -> str:
        """The mount's path within its namespace, such as "secret/", "auth/userpass/" or "sys/audit/file/"."""
        return {"mounts": "", "auth": "auth/", "audit": "sys/audit/"}[self.table] + self.path

    @property
    def written_type(self) -> str:
        """The type as Vault reports it, which may be an older name of `type`."""
        return self.type if self.entry["type"] == "kv-v2" else str(self.entry["type"])

    @property
    def options(self) -> Mapping[str, str]:
        """The mount's options, such as the version of a KV engine."""
        return self.entry.get("options") or {}


@dataclass(frozen=True)
class Namespace:
    """A namespace of the source.

    path: the full path with a trailing slash, or "" for the root namespace.
    id: "root", or the ID that ends the namespace's tokens.
    entry: the namespace's stored record; empty for the root namespace.
    records: the namespace's own tree, with "sys/policy/", "sys/token/" and so on.
    """

    path: str
    id: str
    entry: Mapping[str, Any] = field(repr=False)
    records: Records = field(repr=False)
    mounts: tuple[Mount, ...] = field(repr=False)

    def find_mounts(self, table: Table, mount_type: str = "") -> list[Mount]:
        """Return the mounts in a table, optionally only those of one type."""
        return [mount for mount in self.mounts if mount.table == table and mount_type in ("", mount.type)]


def read_namespaces(root: Records) -> list[Namespace]:
    """Return all namespaces, each after its parent."""
    namespaces = [Namespace("", "root", {}, root, tuple(_read_mounts(root, "root")))]
    for parent in namespaces:  # the list grows during the loop
        for uuid in parent.records.names("core/namespaces/"):
            entry = parent.records.json(f"core/namespaces/{uuid}")
            path = f"{entry['path'].rstrip('/')}/"
            if not path.startswith(parent.path) or path == parent.path:
                raise MalformedRecord("a namespace is not below its parent")
            records = root.under(f"namespaces/{uuid}/")
            namespaces.append(Namespace(path, entry["id"], entry, records, tuple(_read_mounts(records, entry["id"]))))
    return namespaces


def is_openbao(root: Records) -> bool:
    """Return whether the source has records that only OpenBao writes. Its release 2.0 has none."""
    return "core/root-key" in root or any(root.names("core/mounts/"))


def read_version(root: Records) -> Version:
    """Return the newest version in the source's history. Vault cannot be downgraded, so that one serves the data."""
    mounts = root.peek_field("core/mounts", "entries") or ()
    is_enterprise = any(any(root.names(folder)) for folder in ENTERPRISE_FOLDERS)
    version = Version.from_storage(root.names("core/versions/"), mounts, is_enterprise=is_enterprise)
    return Version(version.number, OPENBAO) if is_openbao(root) else version


def rejects_slashes_in_templates(root: Records) -> bool:
    """Return whether the source is known to grant nothing for a template's value with a "/": OpenBao 2.6 or later."""
    return is_openbao(root) and read_version(root).number >= (2, 6)


def _read_mounts(records: Records, namespace_id: str) -> Iterator[Mount]:
    for table, storage in _STORAGE_PREFIXES.items():
        entries: list[dict[str, Any]] = []
        for name in (f"core/{table}", f"core/local-{table}"):
            entries += (records.optional_json(name) or {}).get("entries") or ()
            entries += (records.json(f"{name}/{uuid}") for uuid in records.names(f"{name}/"))  # OpenBao
        for entry in sorted(entries, key=lambda entry: str(entry["path"])):
            if (entry.get("namespace_id") or namespace_id) != namespace_id:
                raise SnapshotError(
                    "the snapshot has namespaces in Vault Enterprise's layout, which is not supported. Copy them"
                    " through the API with `holdfast migrate vault`."
                )
            mount_type = rules.mount_type(entry)
            prefix = _BUILT_IN_PREFIXES.get(mount_type) or f"{storage}/{entry['uuid']}/"
            yield Mount(table, entry["path"], mount_type, entry.get("accessor", ""), entry, records.under(prefix))
