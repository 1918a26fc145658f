"""Carries the tuning of mounts."""

from collections.abc import Mapping
from typing import Any

from holdfast.common.content_digest import changed_fields
from holdfast.core.mounts.table import AUTH_PREFIX, LockoutConfig, Mount
from holdfast.server.rollback.area import Area, find_differences
from holdfast.server.rollback.copiers.objects import Data, read_optional
from holdfast.server.rollback.report import Severity

_TTLS = ("default_lease_ttl", "max_lease_ttl")
_LISTS = (
    "audit_non_hmac_request_keys",
    "audit_non_hmac_response_keys",
    "passthrough_request_headers",
    "allowed_response_headers",
)
_LOCKOUT = {
    "lockout_threshold": ("threshold", "lockout_threshold"),
    "lockout_duration": ("duration_s", "lockout_duration"),
    "lockout_counter_reset": ("counter_reset_s", "lockout_counter_reset_duration"),
    "lockout_disable": ("disabled", "lockout_disable"),
}
"""Each lockout setting as the import names it, with the attribute of `LockoutConfig` and Vault's parameter."""


def table_path(path: str) -> str:
    """Return the path that enables or disables a mount."""
    return f"sys/{path}"[:-1] if path.startswith(AUTH_PREFIX) else f"sys/mounts/{path}"[:-1]


async def carry_tuning(namespace: Area, path: str, at: str, entry: Mapping[str, Any], mount: Mount | None) -> None:
    """Tune a mount, or `auth/token/` if `mount` is None. at, entry: its path and its entry in Vault."""
    is_auth = path.startswith(AUTH_PREFIX)
    table = await namespace.read_holdfast("sys/auth" if is_auth else "sys/mounts") or {}
    ours = table[path.removeprefix(AUTH_PREFIX)]
    wanted, current = ({"description": side["description"], **side["config"]} for side in (ours, entry))
    empty: Data = {"description": "", **dict.fromkeys(_TTLS, "system")}
    if mount is not None:
        empty |= {"listing_visibility": "hidden", **dict.fromkeys(_LISTS, ())}
        empty |= {"token_type": "default-service"} if is_auth else {}
    if mount is not None and (lockout := mount.config.user_lockout) and mount.type in ("userpass", "ldap", "approle"):
        tuning = await namespace.read_vault(f"{table_path(at)}/tune") or {}
        for name, (attribute, parameter) in _LOCKOUT.items():
            wanted[name], empty[name] = getattr(lockout, attribute), getattr(LockoutConfig(), attribute)
            current[name] = tuning.get(f"user_{parameter}")
    wanted = {name: wanted.get(name) or unset for name, unset in empty.items()}
    current = {name: current.get(name) or unset for name, unset in empty.items()}
    changes = _select_changes(namespace, path, entry, {n: wanted[n] for n in find_differences(wanted, current)}, empty)
    if not changes or not _may_tune(namespace, path, entry, {name: current.get(name) for name in changes}, empty):
        return
    data = {name: value for name, value in changes.items() if name not in _LOCKOUT}
    if data != changes:
        merged = current | changes
        settings = {parameter: str(merged[name]) for name, (_, parameter) in _LOCKOUT.items()}
        data["user_lockout_config"] = settings | {"lockout_disable": merged["lockout_disable"]}
    namespace.changed("update", "mount", path)
    await namespace.write(f"{table_path(path)}/tune", data)


async def carry_token_key(namespace: Area, area: Area, entries: Mapping[str, Data]) -> None:
    """Set a mount's `identity_token_key`, once Vault has the OIDC keys. entries: Vault's mounts."""
    assert area.mount is not None
    entry = entries.get((area.vault_path or "").removeprefix(namespace.path))
    key = area.mount.config.identity_token_key or "default"
    current = (entry["config"].get("identity_token_key") if entry else None) or "default"
    if key == current or area.path in area.run.disabled:
        return
    setting = "identity_token_key"
    if entry and not _select_changes(namespace, area.mount_path, entry, {setting: key}, {setting: "default"}):
        return
    if entry and not _may_tune(namespace, area.mount_path, entry, {setting: current}, {setting: "default"}):
        return
    path = f"identity/oidc/key/{key}"
    with area.carrying("identity_token_key", ""):
        if key == "default" or await namespace.read_holdfast(path) or await read_optional(namespace, path):
            area.changed("update", "mount", "")
            await namespace.write(f"{table_path(area.mount_path)}/tune", {"identity_token_key": key})
        else:
            area.add(Severity.NOT_CARRIED, "identity_token_key", "", f"the key {key} does not exist, as Vault requires")


def _select_changes(namespace: Area, path: str, entry: Mapping[str, Any], ours: Data, defaults: Data) -> Data:
    """Return those of Holdfast's differing settings that it has changed since the import."""
    digests = namespace.run.baseline.objects.get(f"sys/tuning/{entry['uuid']}")
    kept = ours.keys() - _find_changed(digests, ours, defaults) if digests else set()
    if kept and namespace.keeps_vault_value("tuning", path, kept):
        return {name: value for name, value in ours.items() if name not in kept}
    return ours


def _may_tune(namespace: Area, path: str, entry: Mapping[str, Any], current: Data, defaults: Data) -> bool:
    """Return whether Vault's values of some settings may be replaced."""
    if namespace.imported_path is None:
        return True
    digests = namespace.run.baseline.objects.get(f"sys/tuning/{entry['uuid']}", "{}")
    return namespace.may_discard("tuning", path, _find_changed(digests, current, defaults))


def _find_changed(digests: str, settings: Data, defaults: Data) -> set[str]:
    """Return the settings that were imported with another value. A default may have been imported as unset."""
    unset = {name: None if value == defaults[name] else value for name, value in settings.items()}
    return set(changed_fields(digests, settings)).intersection(changed_fields(digests, unset))
