"""The objects that an import would write, in the form in which a cluster would return them.

A dry run has no cluster, so the checks of `common/migration/stricter/` read these instead.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.client.migration.snapshot.scope import Step

_NAMESPACE, _MOUNT, _PLUGIN = "sys/import/namespace/", "sys/import/mount/", "sys/import/plugin/"


class PlannedObjects:
    """Receives an import's steps, and answers reads. Of the bulk data, it keeps only groups and their members."""

    def __init__(self, *, strict_rules: bool) -> None:
        self._objects: defaultdict[str, dict[str, Any]] = defaultdict(dict)
        self._keys: defaultdict[str, dict[str, None]] = defaultdict(dict)
        """The names in each folder, as an ordered set."""
        self._types: dict[str, str] = {}
        """The type of each mount by its full path. An auth method's has the prefix `auth/`."""
        self._objects["sys/config/vault-mode"] = {"enabled": True, "strict_rules": strict_rules}
        self._objects["sys/diagnostics"] = {"findings": []}
        self._add_system_mounts("")

    def fetch(self, path: str) -> dict[str, Any]:
        """Return the data at a path, or list a path that ends in "/"."""
        return {"keys": sorted(self._keys.get(path, ()))} if path.endswith("/") else self._objects.get(path, {})

    def add(self, step: Step) -> Sequence[str]:
        """Record a step in place of sending it. There are no warnings."""
        ends = (end + 1 for end, character in enumerate(step.path) if character == "/")
        mount = max((step.path[:end] for end in ends if step.path[:end] in self._types), key=len, default="")
        if not mount or step.operation == "delete":
            return ()
        kind, inner = self._types[mount], step.path.removeprefix(mount)
        if kind == "system":
            self._add_system_object(mount.removesuffix("sys/"), f"sys/{inner}", step.data)
        elif kind == "identity":
            self._add_groups(mount, step.data)
        elif not step.batch_field:
            self._add_mount_object(mount, kind, inner.removeprefix("import/"), dict(step.data))
        return ()

    def _put(self, mount: str, inner: str, data: Mapping[str, Any]) -> None:
        self._objects[mount + inner] |= data
        *folders, name = inner.split("/")
        for folder in folders:
            self._keys[mount][f"{folder}/"] = None
            mount += f"{folder}/"
        self._keys[mount][name] = None

    def _add_system_mounts(self, namespace: str) -> None:
        self._add_mount(namespace, "mounts", "sys", {"type": "system"})
        self._add_mount(namespace, "mounts", "identity", {"type": "identity"})
        self._add_mount(namespace, "auth", "token", {})

    def _add_mount(self, namespace: str, table: str, name: str, data: Mapping[str, Any]) -> None:
        entry = {"type": "token", **data}  # only the token method's step has no type
        prefix = "auth/" if table == "auth" else ""
        self._objects[f"{namespace}sys/{'auth' if prefix else 'mounts'}"][f"{name}/"] = entry
        self._types[f"{namespace}{prefix}{name}/"] = prefix + entry["type"]

    def _add_system_object(self, namespace: str, path: str, data: Mapping[str, Any]) -> None:
        if path.startswith(_NAMESPACE):
            created = path.removeprefix(_NAMESPACE)
            name = created.rpartition("/")[2]
            self._put(created.removesuffix(name), f"sys/namespaces/{name}", {})
            if f"{created}/sys/" not in self._types:  # a second step locks the namespace
                self._add_system_mounts(f"{created}/")
        elif path.startswith(_MOUNT):
            table, _, name = path.removeprefix(_MOUNT).partition("/")
            self._add_mount(namespace, table, name, data)
        elif path.startswith(_PLUGIN):
            kind, _, name = path.removeprefix(_PLUGIN).partition("/")
            entry = {"type": kind, "name": name, "sha256": data["sha256"]}
            self._objects["sys/plugins/catalog"].setdefault("detailed", []).append(entry)
        elif path == "sys/import/policy":
            self._put(namespace, f"sys/policies/acl/{data['name']}", data)

    def _add_groups(self, mount: str, data: Mapping[str, Any]) -> None:
        for group in data.get("groups", ()):
            self._put(mount, f"group/id/{group['id']}", group)
        for entity in data.get("entities", ()):
            for group_id in entity.get("groups", ()):
                self._objects[f"{mount}group/id/{group_id}"].setdefault("member_entity_ids", []).append(entity["id"])

    def _add_mount_object(self, mount: str, kind: str, inner: str, data: dict[str, Any]) -> None:
        """Record an object, with the fields that a read derives from its parameters."""
        match kind, inner.split("/", 1):
            case "aws", ["roles", _]:
                data["credential_type"] = ",".join(data.get("credential_type") or ())
            case "gcp", ["config"]:
                data["service_account_email"] = bool(data.get("credentials"))
            case "gcp", [("roleset" | "static-account" | "impersonated-account") as folder, name]:
                inner = f"{folder}s/{name}"
            case "kubernetes", ["config"] if not data.get("service_account_jwt"):
                self._objects["sys/diagnostics"]["findings"].append({"path": mount + inner, "problem": "own pod"})
            case "pki", ["issuers", name]:
                self._put(mount, f"issuer/{name}", data)
            case "auth/cert", ["crls", _]:
                data["cdp"] = data.get("url")
            case "auth/gcp", ["config"]:
                data["client_email"] = bool(data.get("credentials"))
                data["custom_endpoint"] = any(data["custom_endpoint"].values())
            case "auth/kubernetes", ["config"]:
                data["token_reviewer_jwt_set"] = bool(data.get("token_reviewer_jwt"))
        self._put(mount, inner, data)
