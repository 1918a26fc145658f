"""Compares a vault's state with the requested settings, and returns the requests that remove the difference. Pure."""

import itertools
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.common.azure_vault import (
    DAY_S,
    ENGINES,
    RETENTION_DAYS_MAX,
    RETENTION_DAYS_MIN,
    Kind,
    VaultMount,
    VaultState,
    describe_unsuitable,
    format_retention,
)

_MOUNT_SETTINGS: Mapping[Kind, Mapping[str, Any]] = {
    "secrets": {"options": {"version": "2"}},
    "keys": {},
    "certificates": {"config": {"max_lease_ttl": "87600h"}},
}
_ADOPTION: Mapping[Kind, str] = {
    "secrets": "every API deletes recoverably, destroying needs the purge right, and max_versions is ignored",
    "keys": "every API deletes recoverably, trimming needs the purge right, and no key can become exportable",
    "certificates": "every version of a managed certificate is retained",
}


@dataclass(frozen=True, kw_only=True)
class VaultSettings:
    """The requested settings. A default keeps what the vault has."""

    retention_days: int | None = None
    purge_protection: bool = False
    cidrs: Sequence[str] = ()
    enforce: bool | None = None
    managed_identity_roles: Sequence[str] | None = None
    added_managed_identity_roles: Sequence[str] = ()


@dataclass(frozen=True)
class Change:
    """One request, in the vault's namespace."""

    description: str
    path: str
    data: Mapping[str, Any] | None
    """None to delete the path."""
    needs_consent: bool = False
    """Whether it affects existing clients in a way that no flag asked for."""
    is_irreversible: bool = False


def plan_changes(state: VaultState, settings: VaultSettings) -> list[Change]:
    """Return the changes in order. Raises LocalError if the state already shows that one would fail."""
    for mount in state.mounts:
        if mount.state == "unsuitable":
            raise LocalError(f"{describe_unsuitable(mount)}. Move it, or set azure.{mount.kind} in node.yaml.")
    changes = [*_plan_logins(state, settings), *_plan_roles(state)]
    for mount in state.mounts:
        changes += _plan_mount(state, mount, settings)
    # The rules may exclude the operator from the mounts' settings.
    if settings.enforce is False:
        return [*_plan_networks(state, settings), *changes]
    return [*changes, *_plan_networks(state, settings)]


def _plan_logins(state: VaultState, settings: VaultSettings) -> Iterator[Change]:
    current = list(state.managed_identity_roles)
    roles = list(current if settings.managed_identity_roles is None else settings.managed_identity_roles)
    roles += [role for role in dict.fromkeys(settings.added_managed_identity_roles) if role not in roles]
    if roles != current:
        description = f"set the roles for managed identities to {', '.join(roles) or 'none'}"
        if removed := [role for role in current if role not in roles]:
            description += f", and remove {', '.join(removed)}, whose identities lose access"
        yield Change(description, f"auth/{state.jwt_mount}/config/bearer", {"roles": roles})
    if not state.has_approle and all(mount.state != "managed" for mount in state.mounts):
        path = f"auth/{state.approle_mount}"
        yield Change(f"enable {path}/ for client secrets", f"sys/{path}", {"type": "approle"})


def _plan_roles(state: VaultState) -> Iterator[Change]:
    for role in state.roles:
        path = f"sys/policies/acl/{role.name}"
        if role.state == "missing":
            yield Change(f"write the policy {role.name}", path, {"policy": role.policy})
        elif role.state == "differs":
            description = f"replace the policy {role.name}, which was edited or is outdated"
            yield Change(description, path, {"policy": role.policy}, needs_consent=True)


def _plan_mount(state: VaultState, mount: VaultMount, settings: VaultSettings) -> Iterator[Change]:
    if mount.state == "missing":
        entry = {"type": ENGINES[mount.kind], **_MOUNT_SETTINGS[mount.kind]}
        yield Change(f"enable {mount.path}/ for {mount.kind}", f"sys/mounts/{mount.path}", entry)
    retention_s = _choose_retention_s(state, mount, settings)
    adopts = mount.state == "unmanaged"
    protects = settings.purge_protection and not mount.purge_protection
    effects = ["the vault's guarantees apply"] if mount.state in ("missing", "unused") else []
    if adopts:
        effects.append(_ADOPTION[mount.kind])
        if mount.kind == "keys" and state.exportable_keys:
            effects.append(f"exportable keys stay so, including {', '.join(state.exportable_keys)}")
    if retention_s != mount.retention_s:
        before = f" instead of {format_retention(mount.retention_s)}" if mount.retention_s else ""
        effects.append(f"deleted {mount.kind} are retained for {format_retention(retention_s)}{before}")
    if protects or (adopts and mount.purge_protection):
        effects.append("purge protection forbids purging early, and removing the mount unless it is empty")
    if not effects:
        return
    data: dict[str, Any] = {"azure_vault": True, **({"purge_protection": True} if protects else {})}
    if mount.kind == "secrets":
        path = f"{mount.path}/config"
        data["recovery_window"] = f"{retention_s}s"
    else:
        path = f"{mount.path}/config/recovery"
        data["days"] = retention_s // DAY_S
    description = f"{'adopt' if adopts else 'configure'} {mount.path}/: {'; '.join(effects)}"
    yield Change(description, path, data, needs_consent=adopts, is_irreversible=protects or mount.state != "managed")


def _choose_retention_s(state: VaultState, mount: VaultMount, settings: VaultSettings) -> int:
    """Return the requested retention. The default for a mount that joins the vault is the longest one in use."""
    if settings.retention_days is not None:
        if mount.purge_protection and settings.retention_days * DAY_S < mount.retention_s:
            current = format_retention(mount.retention_s)
            raise LocalError(f"purge protection forbids shortening the retention of {mount.path}/ from {current}.")
        return settings.retention_days * DAY_S
    if mount.state == "managed":
        return mount.retention_s
    days = -(-max(other.retention_s for other in state.mounts) // DAY_S) or RETENTION_DAYS_MAX
    return max(mount.retention_s, min(max(days, RETENTION_DAYS_MIN), RETENTION_DAYS_MAX) * DAY_S)


def _plan_networks(state: VaultState, settings: VaultSettings) -> Iterator[Change]:
    if settings.enforce is None and not settings.cidrs:
        return
    for mount in state.mounts:
        if settings.enforce:
            cidrs = settings.cidrs or _find_only_list(state)
            if set(cidrs) != set(mount.enforced_cidrs or ()) or mount.staged_cidrs is not None:
                yield _write_rule(state, mount, cidrs, "enforced")
        elif settings.enforce is False and mount.enforced_cidrs is not None:
            description = f"stop enforcing {', '.join(mount.enforced_cidrs)} on {mount.path}/"
            yield Change(description, _rule_path(state, mount), None)
            yield _write_rule(state, mount, settings.cidrs or mount.staged_cidrs or mount.enforced_cidrs, "staged")
        elif settings.cidrs and set(settings.cidrs) != _latest_list(mount):
            yield _write_rule(state, mount, settings.cidrs, "staged")


def _latest_list(mount: VaultMount) -> frozenset[str]:
    return frozenset(mount.staged_cidrs or mount.enforced_cidrs or ())


def _find_only_list(state: VaultState) -> Sequence[str]:
    lists = {_latest_list(mount) for mount in state.mounts if mount.rule}
    if len(lists) != 1:
        problem = "the vault's mounts have different networks" if lists else "the vault has no networks to enforce"
        raise LocalError(f"{problem}. Name the ones to allow with -cidr.")
    return sorted(lists.pop())


def _write_rule(state: VaultState, mount: VaultMount, cidrs: Sequence[str], mode: str) -> Change:
    description = f"stage {', '.join(cidrs)} for {mount.path}/, which only reports other addresses"
    if mode == "enforced":
        before = mount.enforced_cidrs or mount.broader_cidrs or ["any address"]
        description = f"allow only {', '.join(cidrs)} to use {mount.path}/, instead of {', '.join(before)}"
    data = {"path": mount.path, "cidrs": list(cidrs), "mode": mode, "description": mount.rule_description}
    return Change(description, _rule_path(state, mount), data)


def _rule_path(state: VaultState, mount: VaultMount) -> str:
    """Return the path of the mount's rule, or of a new one that replaces no other."""
    names = (f"key-vault-{mount.kind}{f'-{number}' if number > 1 else ''}" for number in itertools.count(1))
    return f"sys/network-rules/rule/{mount.rule or next(name for name in names if name not in state.rule_names)}"
