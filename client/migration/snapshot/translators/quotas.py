"""Imports rate limit quotas and lease count quotas.

This runs before the mounts are created, so that a mount whose quota cannot be imported is withheld. The cluster does
not apply rate limits until the import is complete.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.layout import Mount
from holdfast.client.migration.snapshot.scope import Scope, Step

Quota = dict[str, Any]


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the steps for the quotas. Vault and OpenBao store those of all namespaces in the root namespace."""
    records = scope.records.under("sys/quotas/")
    records.ignore("default_rate_limit_exempt_paths_toggle")
    if "config" in records:
        with scope.translating("quota configuration", ""):
            config = scope.fields("sys/quotas/config", "sys/quotas/config")
            config.convert(_to_paths, "rate_limit_exempt_paths", "absolute_rate_limit_exempt_paths")
            yield scope.step("quota configuration", "", "sys/quotas/config", config.finish(), counted=False)
    for quota_type in ("rate-limit", "lease-count"):
        kind = f"{quota_type} quota"
        stored_quotas: dict[str, Quota] = {name: {} for name in records.names(f"{quota_type}/")}
        quotas = {}
        for name in stored_quotas:
            with scope.translating(kind, name, restriction=True):
                stored = stored_quotas[name] = dict(records.json(f"{quota_type}/{name}"))
                quotas[name] = _to_parameters(scope.fields(stored, f"sys/quotas/{quota_type}/*"), stored)
        for name, quota in quotas.items():
            yield scope.step(kind, name, f"sys/quotas/{quota_type}/{name}", quota, restriction=True)
        for name, stored in stored_quotas.items():
            if scope.has_failed(kind, name):
                _withhold_mount(scope, name, stored)


def _to_paths(stored: Sequence[str] | None) -> list[str]:
    return [path.lstrip("/") for path in stored or ()]


def _to_parameters(fields: Fields, stored: Mapping[str, Any]) -> Quota:
    fields.copy("rate", "max_leases").ignore("id", "type", "name")  # a limit of 0 must not be omitted
    path = _namespace_path(stored) + fields.take("mount_path", "") + fields.take("path_suffix", "")
    return {**fields.ignore("namespace_path").finish(), "path": path}


def _withhold_mount(scope: Scope, name: str, stored: Mapping[str, Any]) -> None:
    """Withhold the mount that a failed quota limits. Raises Unsupported if the quota covers more than such a mount."""
    owner, mount = _find_mount(scope, stored)
    if mount is None or mount.type in ("system", "token", "identity", "cubbyhole"):
        raise Unsupported(f"Holdfast cannot enforce the quota {name}: change or delete it in Vault")
    owner.withhold("mount", mount.api_path, f"its quota {name} cannot be imported")


def _find_mount(scope: Scope, stored: Mapping[str, Any]) -> tuple[Scope, Mount | None]:
    """Return the scope of a quota's namespace, and the mount that the quota limits, if any."""
    for namespace in scope.namespaces:
        for mount in namespace.mounts if namespace.path == _namespace_path(stored) else ():
            if mount.api_path == stored.get("mount_path"):
                return scope.for_namespace(namespace), mount
    return scope, None


def _namespace_path(stored: Mapping[str, Any]) -> str:
    path: str = stored.get("namespace_path") or ""
    return "" if path == "root" else path
