"""Denies what network rules govern. A rule also covers other paths to the same object, which a policy must list."""

from collections.abc import Collection

from holdfast.common.kv_paths import VAULT_ROUTES
from holdfast.core.mounts.table import Kind, Mount
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import rules_path
from holdfast.core.network.rules import NetworkRules
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers import kinds, routes, transit
from holdfast.server.rollback.copiers.mounts import is_versioned
from holdfast.server.rollback.copiers.patterns import PatternIndex

_OBJECT_ROUTES = {"kv": VAULT_ROUTES, "transit": (*transit.USES, "keys", "restore")}
_WITH_EQUIVALENT_ROUTES = ("aws", "gcp", "pki", "ssh")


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
                others = _other_paths(mount, rest, snapshot.first_segments(mount)) if kinds.is_known(mount) else ["*"]
                patterns += [path.removesuffix(rest) + pattern for pattern in others]
        prefix = path.removesuffix(place.path) if place.path else f"{path}/"
        alternatives = await routes.list_alternatives(Area(namespace.run, place.scope, "", None, None))
        patterns += [prefix + pattern for pattern in _built_in_paths(place.path, alternatives)]
        widest = min((pattern for pattern in patterns if pattern.endswith("*")), key=len)
        namespace.deny("network rule", name, f"Vault cannot restrict {widest} to networks", patterns)


def _with_descendants(path: str) -> list[str]:
    return [path, f"{path}/*"] if path and not path.endswith("*") else [path or "*"]


def _built_in_paths(path: str, alternatives: PatternIndex[routes.Alternative]) -> set[str]:
    """Return patterns that include the other routes to a path below `sys/`, `identity/` or `auth/token/`."""
    covered, found = _with_descendants(path), set[str]()
    for item in (item for pattern in covered for item in alternatives.find(pattern)):
        if item.is_built_in:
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
