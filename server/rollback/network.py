"""Denies what network rules govern. A rule also covers other paths to the same object, which a policy must list."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from holdfast.core.mounts.table import Kind, Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import rules_path
from holdfast.core.network.rules import NetworkRules
from holdfast.server.rollback import kv, routes, transit
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.mounts import is_versioned, list_mounts
from holdfast.server.rollback.report import Severity

_OBJECT_ROUTES = {"kv": kv.ROUTES, "transit": (*transit.USES, "keys", "restore")}
_WITH_EQUIVALENT_ROUTES = ("aws", "gcp", "pki", "ssh")
_ACME_FOLDERS = ("acme/", "issuer/", "roles/")
_OPEN_SYSTEM_PATHS = (
    *("health", "init", "leader", "seal-status", "unseal", "generate-root/*", "rekey/*", "rekey-recovery-key/*"),
    *("decode-token", "internal/specs/openapi", "internal/ui/mounts", "internal/ui/namespaces", "mfa/validate"),
    *("storage/raft/bootstrap/*", "storage/raft/join", "wrapping/lookup", "wrapping/unwrap"),
)
"""The paths below `sys/` that Vault serves without checking a policy."""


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
        prefix = path.removesuffix(place.path) if place.path else f"{path}/"
        alternatives = await routes.list_alternatives(Area(namespace.run, place.scope, "", None, None))
        patterns += [prefix + pattern for pattern in _built_in_paths(place.path, alternatives)]
        widest = min((pattern for pattern in patterns if pattern.endswith("*")), key=len)
        namespace.deny("network rule", name, f"Vault cannot restrict {widest} to networks", patterns)


def _with_descendants(path: str) -> list[str]:
    return [path, f"{path}/*"] if path and not path.endswith("*") else [path or "*"]


def _built_in_paths(path: str, alternatives: Sequence[routes.Alternative]) -> set[str]:
    """Return patterns that include the other routes to a path below `sys/`, `identity/` or `auth/token/`."""
    covered, found = _with_descendants(path), set[str]()
    for item in alternatives:
        if item.is_built_in and any(routes.overlap(routes.to_pattern(item.canonical, {}), one) for one in covered):
            for route in (item.canonical, item.path):  # names match in any letter case
                folder, capture, _ = route.partition("{")
                found.add(f"{folder}*" if capture else folder)
    return {pattern for pattern in found if not pattern.startswith(covered[-1][:-1])}


def _other_paths(mount: Mount, path: str, first_segments: Collection[str]) -> list[str]:
    """Return patterns that include everything else that a rule inside a mount covers."""
    route = path.partition("/")[0]
    if mount.kind is Kind.AUTH:  # names match in any letter case
        return _with_descendants(route) if route in first_segments else ["*"]
    if mount.type == "kv" and not is_versioned(mount):
        return []
    if route in first_segments:
        return ["*"] if mount.type in _WITH_EQUIVALENT_ROUTES else []
    if mount.type not in _OBJECT_ROUTES:
        return ["*"]
    exports = ["byok-export/*"] if mount.type == "transit" else []  # its path begins with another key's name
    return exports + [item for route in _OBJECT_ROUTES[mount.type] for item in _with_descendants(f"{route}/{path}")]


async def report_open_paths(namespace: Area, areas: Sequence[Area]) -> None:
    """Report what a denial cannot close: paths that need no token, and mounts that the rollback must not change."""
    run = namespace.run

    def is_denied(pattern: str) -> bool:
        return any(routes.overlap(denied, namespace.path + pattern) for denied in run.denied)

    carried = {area.mount_path for area in areas}
    open_paths = {"sys/": list(_OPEN_SYSTEM_PATHS)}
    for path, specs in (await run.snapshot.paths(namespace.scope)).items():
        if path in carried or path == "identity/":
            open_paths[path] = [routes.to_pattern(spec.pattern, {}) for spec in specs if spec.unauthenticated]
    for path, patterns in open_paths.items():
        if found := sorted({pattern for pattern in patterns if is_denied(path + pattern)}):
            reason = f"no policy applies to {', '.join(found)}: restrict access in a proxy or firewall"
            namespace.add(Severity.NOT_CARRIED, "paths without a token", path, reason)
    for path, entry in (await list_mounts(namespace)).items():
        if path not in carried and entry["uuid"] not in run.baseline.mounts and is_denied(f"{path}*"):
            reason = "its logins and other paths without a token are not restricted: disable it, or use a firewall"
            namespace.add(Severity.NOT_CARRIED, "mount that was not imported", path, reason)


async def withhold_acme(area: Area) -> None:
    """Disable ACME if its paths are denied, because no policy applies to them."""
    folders = [area.path + folder for folder in _ACME_FOLDERS]
    prefixes = [pattern[:-1] for pattern in area.run.denied if pattern.endswith("*")]
    is_denied = any(folder.startswith(prefix) or prefix.startswith(folder) for folder in folders for prefix in prefixes)
    if is_denied and (await area.read_holdfast("config/acme") or {}).get("enabled"):
        reason = "Vault cannot enforce a network rule or a lock on it, so it is disabled"
        area.add(Severity.WITHHELD, "ACME", "config/acme", reason)
        await area.write("config/acme", {"enabled": False})
