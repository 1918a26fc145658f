"""Denies what network rules govern. A rule also covers other paths to the same object, which a policy must list."""

from __future__ import annotations

from collections.abc import Collection

from holdfast.core.mounts.table import Kind, Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import rules_path
from holdfast.core.network.rules import NetworkRules
from holdfast.server.rollback import kv, transit
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.mounts import is_versioned
from holdfast.server.rollback.report import Severity

_OBJECT_ROUTES = {"kv": kv.ROUTES, "transit": (*transit.USES, "keys", "restore")}
_WITH_EQUIVALENT_ROUTES = ("aws", "gcp", "pki", "ssh")
_ACME_FOLDERS = ("acme/", "issuer/", "roles/")


async def deny_network_rules(namespace: Area) -> None:
    """Deny what the network rules of a namespace govern."""
    snapshot = namespace.run.snapshot
    namespaces = await stored_namespaces(snapshot.transaction())
    for name, rule in NetworkRules.decode(await snapshot.transaction().get(rules_path(namespace.scope))).rules.items():
        if rule.allowed is None:
            continue
        path = rule.path.rstrip("/")
        patterns, place = _with_descendants(path), namespaces.locate(namespace.path.removesuffix("/"), path)
        for mount_path, mount in (await snapshot.mounts(place.scope)).mounts.items():
            if place.path.startswith(mount_path) and (rest := place.path.removeprefix(mount_path)) != "*":
                others = _other_paths(mount, rest, snapshot.first_segments(mount))
                patterns += [path.removesuffix(rest) + pattern for pattern in others]
        widest = min((pattern for pattern in patterns if pattern.endswith("*")), key=len)
        namespace.deny("network rule", name, f"Vault cannot restrict {widest} to networks", patterns)


def _with_descendants(path: str) -> list[str]:
    return [path, f"{path}/*"] if path and not path.endswith("*") else [path or "*"]


def _other_paths(mount: Mount, path: str, routes: Collection[str]) -> list[str]:
    """Return patterns that include everything else that a rule inside a mount covers. routes: their first segments."""
    route = path.partition("/")[0]
    if mount.kind is Kind.AUTH:  # names match in any letter case
        return _with_descendants(route) if route in routes else ["*"]
    if mount.type == "kv" and not is_versioned(mount):
        return []
    if route in routes:
        return ["*"] if mount.type in _WITH_EQUIVALENT_ROUTES else []
    if mount.type not in _OBJECT_ROUTES:
        return ["*"]
    exports = ["byok-export/*"] if mount.type == "transit" else []  # its path begins with another key's name
    return exports + [item for route in _OBJECT_ROUTES[mount.type] for item in _with_descendants(f"{route}/{path}")]


async def withhold_acme(area: Area) -> None:
    """Disable ACME if its paths are denied, because no policy applies to them."""
    folders = [area.path + folder for folder in _ACME_FOLDERS]
    prefixes = [pattern[:-1] for pattern in area.run.denied if pattern.endswith("*")]
    is_denied = any(folder.startswith(prefix) or prefix.startswith(folder) for folder in folders for prefix in prefixes)
    if is_denied and (await area.read_holdfast("config/acme") or {}).get("enabled"):
        reason = "Vault cannot enforce a network rule or a lock on it, so it is disabled"
        area.add(Severity.WITHHELD, "ACME", "config/acme", reason)
        await area.write("config/acme", {"enabled": False})
