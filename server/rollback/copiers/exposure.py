"""Finds the ways around a denial in Vault: the routes that only Vault has, and the paths that need no token."""

import re
from collections.abc import Iterable, Mapping, Sequence

from holdfast.core.mounts.table import AUTH_PREFIX
from holdfast.core.plugin import PathSpec
from holdfast.server.rollback.area import Area
from holdfast.server.rollback.copiers.mounts import list_mounts
from holdfast.server.rollback.copiers.objects import read_optional
from holdfast.server.rollback.copiers.patterns import PatternIndex, includes
from holdfast.server.rollback.copiers.policies import is_as_imported, read_policies
from holdfast.server.rollback.copiers.routes import to_pattern
from holdfast.server.rollback.report import Severity
from holdfast.server.rollback.vault import Rejected

_ACME_FOLDERS = ("acme/", "issuer/+/acme/", "roles/+/acme/", "issuer/+/roles/+/acme/")
_BUILT_IN_MOUNTS = ("identity/", "auth/token/")
_OPEN_SYSTEM_PATHS = ("rekey-recovery-key/*", "storage/raft/join", "wrapping/unwrap")
"""The paths below `sys/` that Vault serves without checking a policy, although it does not declare that."""


async def deny_vault_routes(namespace: Area, areas: Sequence[Area]) -> None:
    """Deny the routes that only Vault has, wherever they could lead to something restricted.

    Nothing declares what such a route does, so it is denied if anything in its mount is restricted.
    """
    run, policies = namespace.run, await read_policies(namespace)
    changed = [rules for name, (text, rules) in policies.items() if not is_as_imported(namespace, name, text)]
    conditional = [rule.pattern for rules in changed for rule in rules if rule.conditions or rule.list_filter]
    patterns = [*run.denied, *(namespace.path + pattern for pattern in conditional)]
    if not patterns:
        return
    restricted, specs = _index(patterns), await run.snapshot.paths(namespace.scope)
    for area in (*areas, *map(namespace.within, _BUILT_IN_MOUNTS)):
        if area.vault_path is None or not any(restricted.find(f"{area.path}*")) or f"{area.path}*" in run.denied:
            continue
        known = [to_pattern(spec.pattern, {}).rstrip("/") for spec in specs[area.mount_path]]
        with area.carrying("mount", ""):
            routes = await _read_routes(area)
            unknown = [route for route in routes if not any(includes(pattern, route) for pattern in known)]
            if found := sorted({re.sub(r"\+.*", "*", route) for route in unknown}):
                area.deny("routes of Vault", "", f"{', '.join(found)} could bypass a restriction in this mount", found)
    if await run.vault.has_raw_storage():
        run.denied.update(("sys/raw", "sys/raw/*"))
        reason = "it could bypass every restriction, so Vault's policies deny it"
        if namespace.scope.is_root:
            namespace.add(Severity.WITHHELD, "routes of Vault", "sys/raw", reason)


async def close_open_paths(namespace: Area, areas: Sequence[Area], namespaces: Sequence[Area]) -> None:
    """Disable ACME where it is denied, and name each other denied path that no rewritten policy applies to."""
    if not namespace.run.denied:
        return
    denied, specs = _index(namespace.run.denied), await namespace.run.snapshot.paths(namespace.scope)

    def is_denied(pattern: str) -> bool:
        return any(denied.find(namespace.path + pattern))

    present, carried = await list_mounts(namespace), {area.mount_path: area for area in areas}
    # In a preview, Vault still has the mounts that are to be moved or disabled.
    others = {path for path in present if namespace.path + path not in namespace.run.vacated} - carried.keys()
    for path in sorted({"sys/", "identity/", *carried, *others}):
        if not is_denied(f"{path}*") or (path in carried and carried[path].path in namespace.run.disabled):
            continue
        area = carried.get(path) or namespace.within(path)
        declared = () if path in others else specs.get(path, ())
        found = {pattern for pattern in await _list_open_paths(area, declared) if is_denied(path + pattern)}
        acme = {pattern for pattern in found if pattern.startswith(_ACME_FOLDERS)}
        if acme and await _close_acme(area, is_carried=path in carried):
            found -= acme
        if found:
            reason = f"no policy applies to {_summarize(found)}: restrict access in a proxy or firewall"
            kind = "mount that is not carried" if path in others else "paths without a token"
            namespace.confirm(Severity.OPEN, kind, path, reason)
    known = {area.path for area in namespaces}
    for name in await namespace.list_vault("sys/namespaces"):
        is_removed = namespace.was_imported(f"sys/namespaces/{name[:-1]}")
        if namespace.path + name not in known and not is_removed and is_denied(f"{name}*"):
            reason = "the rollback does not change its policies or logins: restrict or lock it"
            namespace.confirm(Severity.OPEN, "namespace that is not carried", name, reason)


def _summarize(patterns: Iterable[str]) -> str:
    """List patterns, with one entry for all of those that have the same first segment."""
    groups: dict[str, list[str]] = {}
    for pattern in sorted(patterns):
        groups.setdefault(pattern.partition("/")[0], []).append(pattern)
    return ", ".join(group[0] if len(group) == 1 else f"{len(group)} paths of {name}" for name, group in groups.items())


def _index(patterns: Iterable[str]) -> PatternIndex[str]:
    return PatternIndex((pattern, pattern) for pattern in patterns)


async def _read_routes(area: Area) -> Mapping[str, bool]:
    """Return the patterns of a mount's routes in Vault, and whether each needs no token. Raises Rejected."""
    document = (await area.run.vault.send("GET", str(area.vault_path), query={"help": 1})).get("openapi") or {}
    routes: dict[str, bool] = {}
    for route, item in (document.get("paths") or {}).items():
        if not route.startswith("/^"):  # KV's handler for unsupported paths
            pattern = re.sub(r"/?\{\w+\}", "/+", route).strip("/")
            routes[pattern] = routes.get(pattern, False) or bool(item.get("x-vault-unauthenticated"))
    return routes


async def _list_open_paths(area: Area, specs: Sequence[PathSpec]) -> set[str]:
    """Return the patterns of a mount that need no token. specs: Holdfast's, for a mount that Vault lacks so far."""
    if area.vault_path is None:
        return {to_pattern(spec.pattern, {}) for spec in specs if spec.unauthenticated}
    try:
        routes = await _read_routes(area)
    except Rejected:  # such as a plug-in that does not start
        return {"*"}
    found = {re.sub(r"\+$", "*", pattern) for pattern, is_open in routes.items() if is_open}
    if area.mount_path.startswith(AUTH_PREFIX):
        return found or {"*"}
    return found | set(_OPEN_SYSTEM_PATHS if area.mount_path == "sys/" else ())


async def _close_acme(area: Area, *, is_carried: bool) -> bool:
    """Disable ACME unless that changes what the import left out. Return whether it is disabled."""
    path = "config/acme"
    current = await read_optional(area, path)
    is_enabled = bool(current and current.get("enabled"))
    if not is_carried or area.was_left_out(path):
        return current is not None and not is_enabled
    if is_enabled or (await area.read_holdfast(path) or {}).get("enabled"):
        area.add(Severity.WITHHELD, "ACME", path, "Vault cannot enforce a restriction on it, so it is disabled")
        with area.carrying("ACME", path):
            await area.write(path, {"enabled": False})
    return True
