"""Formats a vault and its planned changes."""

from collections.abc import Sequence

from holdfast.client.cli.azure_vault.plan import Change
from holdfast.client.cli.output.formats import plain, table
from holdfast.common.azure_vault import VaultMount, VaultState, format_retention


def describe_change(change: Change) -> str:
    """Return one line of a preview."""
    return change.description + (" (irreversible)" if change.is_irreversible else "")


def format_changes(lines: Sequence[str]) -> str:
    """Format a preview."""
    return "\n".join(["Changes:", *(f"  - {plain(line)}" for line in lines)])


def format_vault(state: VaultState) -> str:
    """Format a vault's mounts, roles and problems."""
    headings = ["Objects", "Mount", "State", "Retention", "Purge Protection", "Allowed Networks", "Staged Networks"]
    parts = [
        table(headings, [_to_row(mount) for mount in state.mounts]),
        table(["Role", "State"], [[role.name, role.state] for role in state.roles]),
        f"Roles for managed identities: {plain(', '.join(state.managed_identity_roles) or 'none')}",
    ]
    if all(mount.state != "managed" for mount in state.mounts):
        parts.append("This vault was not created or adopted. See `holdfast azure-vault apply -dry-run`.")
    if state.has_parent_rules:
        parts.append("Network rules of a parent namespace apply too.")
    return "\n\n".join([*parts, *(f"Problem: {plain(problem)}" for problem in state.problems)])


def _to_row(mount: VaultMount) -> list[str]:
    allowed = "any"
    if mount.enforced_cidrs is not None:
        allowed = ", ".join(mount.enforced_cidrs)
    elif mount.broader_cidrs is not None:
        allowed = f"{', '.join(mount.broader_cidrs)} (broader rule)"
    return [
        mount.kind,
        f"{mount.path}/",
        mount.state,
        format_retention(mount.retention_s) if mount.retention_s else "-",
        "on" if mount.purge_protection else "off",
        allowed,
        ", ".join(mount.staged_cidrs or ["-"]),
    ]
