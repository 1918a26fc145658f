"""Finds the settings that cover only a part of a vault. Pure."""

from collections.abc import Iterable, Iterator, Sequence

from holdfast.common.azure_vault import (
    DAY_S,
    RETENTION_DAYS_MAX,
    VaultMount,
    VaultState,
    describe_unsuitable,
    format_retention,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.server.azure_vault.networks import VaultNetworks


def find_gaps(state: VaultState, networks: VaultNetworks) -> Iterator[Finding]:
    """Yield a finding for each gap. A vault that was never adopted is checked only for mounts that disagree."""
    if any(mount.state == "managed" for mount in state.mounts):
        yield from _check_parts(state)
    mounts = [mount for mount in state.mounts if mount.is_usable]
    yield from _check_deletion(mounts)
    yield from _check_networks(mounts, networks)


def _check_parts(state: VaultState) -> Iterator[Finding]:
    for mount in state.mounts:
        if mount.state == "unsuitable":
            yield Finding("", describe_unsuitable(mount), f"move that mount, and {_advise()}")
        elif mount.state == "missing":
            yield Finding("", f"the vault's mount {mount.path}/ is missing", _advise())
        elif mount.state != "managed":
            yield Finding("", f"{mount.path}/ does not enforce the vault's guarantees", _advise())
    if names := [role.name for role in state.roles if role.state in ("missing", "differs")]:
        yield Finding("", f"these roles are missing, edited or outdated: {', '.join(names)}", _advise())
    if names := [role.name for role in state.roles if role.state == "custom"]:
        problem = f"these policies are named like Azure's roles, but may grant other rights: {', '.join(names)}"
        yield Finding("", problem, f"give them other names, and {_advise()}")


def _check_deletion(mounts: Sequence[VaultMount]) -> Iterator[Finding]:
    periods = {mount.path: mount.retention_s for mount in mounts if mount.retention_s}
    # Only secrets can be retained for longer than the maximum, and purge protection forbids shortening that.
    if len({min(seconds, RETENTION_DAYS_MAX * DAY_S) for seconds in periods.values()}) > 1:
        listed = ", ".join(f"{format_retention(seconds)} in {path}/" for path, seconds in periods.items())
        yield Finding("", f"the vault's retention differs: {listed}", _advise("-retention-days=DAYS"))
    unprotected = [mount for mount in mounts if not mount.purge_protection]
    if 0 < len(unprotected) < len(mounts):
        problem = f"the vault's purge protection does not cover {_join_paths(unprotected)}"
        yield Finding("", problem, _advise("-purge-protection"))


def _check_networks(mounts: Sequence[VaultMount], networks: VaultNetworks) -> Iterator[Finding]:
    if len({networks.enforced(mount) for mount in mounts}) > 1:
        problem = "the vault's mounts accept different networks"
        if unrestricted := [mount for mount in mounts if not networks.enforced(mount)]:
            problem = f"the vault's network rules do not cover {_join_paths(unrestricted)}"
        remedy = f"{_advise('-cidr=NETWORK', '-enforce')}, and check the rules of parent namespaces"
        yield Finding("", problem, remedy)
    for mount in mounts:
        for name in networks.list_exceptions(mount):
            problem = f"the network rule {name} lists addresses outside the vault's networks for part of {mount.path}/"
            yield Finding("", problem, "narrow or remove that rule, because the most specific one applies")


def _advise(*flags: str) -> str:
    return f"run `{' '.join(('holdfast azure-vault apply', *flags))}` in the vault's namespace"


def _join_paths(mounts: Iterable[VaultMount]) -> str:
    return " and ".join(f"{mount.path}/" for mount in mounts)
