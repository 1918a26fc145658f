"""Finds the network rules that apply to a vault's mounts."""

import ipaddress
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace

from holdfast.common.azure_vault import VaultMount
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import rules_path
from holdfast.core.network.rules import Network, NetworkRule, NetworkRules, parsed
from holdfast.core.quotas.rules import Rules
from holdfast.storage.transaction import Transaction

Addresses = frozenset[Network]
"""A set of addresses in its shortest form, so that equal sets compare equal."""


@dataclass(frozen=True)
class VaultNetworks:
    """The network rules of a vault's namespace and of its ancestors, by name."""

    own: Mapping[str, NetworkRule]
    ancestors: Mapping[str, Mapping[str, NetworkRule]]
    """By the vault's path in each ancestor."""

    @classmethod
    async def read(cls, txn: Transaction, scope: Scope) -> VaultNetworks:
        """Read the rules that can apply in a namespace."""
        rules = {
            scope.path.removeprefix(owner.path): NetworkRules.decode(await txn.get(rules_path(owner))).rules
            for owner in (await stored_namespaces(txn)).from_root(scope)
        }
        return cls(rules.pop(""), rules)

    def add_rules(self, mount: VaultMount) -> VaultMount:
        """Return a mount with the fields that describe its rules."""
        others = {name: rule for name, rule in self.own.items() if rule.path.removesuffix("/") != mount.path}
        mount = replace(mount, broader_cidrs=_find_enforced(others, mount.path))
        name = next((name for name in self.own if name not in others), None)
        if name is None:
            return mount
        rule = self.own[name]
        return replace(
            mount, rule=name, rule_description=rule.description, enforced_cidrs=rule.allowed, staged_cidrs=rule.staged
        )

    def inherited(self, path: str) -> frozenset[Addresses]:
        """Return the allowlists that the ancestors enforce on a path."""
        lists = (_find_enforced(rules, base + path) for base, rules in self.ancestors.items())
        return frozenset(_collapse(cidrs) for cidrs in lists if cidrs is not None)

    def enforced(self, mount: VaultMount) -> frozenset[Addresses]:
        """Return all allowlists that a client must be in to use the vault's objects in a mount."""
        path = _objects_path(mount)
        cidrs = _find_enforced(self.own, path)
        return self.inherited(path) | (frozenset() if cidrs is None else {_collapse(cidrs)})

    def list_exceptions(self, mount: VaultMount) -> list[str]:
        """Return the more specific rules that list addresses which the rule for a mount's objects excludes."""
        path = _objects_path(mount)
        cidrs = _find_enforced(self.own, path)
        if cidrs is None:
            return []
        return [
            name
            for name, rule in self.own.items()
            if rule.path.startswith(f"{path}/") and _collapse([*cidrs, *(rule.allowed or ())]) != _collapse(cidrs)
        ]


def _objects_path(mount: VaultMount) -> str:
    """Return the path of the vault's objects. The rest of a PKI mount, such as its CRL, may be public on purpose."""
    return f"{mount.path}/managed" if mount.kind == "certificates" else mount.path


def _find_enforced(rules: Mapping[str, NetworkRule], path: str) -> Sequence[str] | None:
    found = Rules((name, rule) for name, rule in rules.items() if rule.allowed is not None).deciding(path)
    return None if found is None else found[1].allowed


def _collapse(cidrs: Iterable[str]) -> Addresses:
    networks = parsed(list(cidrs))
    ipv4 = ipaddress.collapse_addresses(network for network in networks if isinstance(network, ipaddress.IPv4Network))
    ipv6 = ipaddress.collapse_addresses(network for network in networks if isinstance(network, ipaddress.IPv6Network))
    return frozenset[Network]([*ipv4, *ipv6])
