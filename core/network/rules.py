"""The stored network rules of a namespace, and their evaluation.

They are one record, `<scope>/network/rules`. A rule has a path, like a quota (see `quotas/rules.py`), and up to two
CIDR lists: `allowed` is enforced, and `staged` only reports what it would deny. The most specific rule of a namespace
applies, as do the rules of its ancestors. The root's record also holds the break-glass state.
"""

import ipaddress
from collections.abc import Sequence
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

import msgspec

from holdfast.core.quotas.rules import Rules
from holdfast.proto.errors import AlreadyExists, FailedPrecondition
from holdfast.storage.decoding import FORMAT, decode_record

RULES_MAX = 500
"""The maximum number of rules per namespace."""

NETWORKS_MAX = 512
"""The maximum number of CIDR blocks in a list."""

Network = ipaddress.IPv4Network | ipaddress.IPv6Network
Address = ipaddress.IPv4Address | ipaddress.IPv6Address


class NetworkRule(msgspec.Struct, frozen=True, kw_only=True):
    """A network rule. allowed: the enforced CIDRs; None if it is only staged. staged: the proposed CIDRs, or None."""

    path: str = ""
    allowed: tuple[str, ...] | None = None
    staged: tuple[str, ...] | None = None
    description: str = ""
    created: datetime | msgspec.UnsetType = msgspec.UNSET
    """For `merging.py`. Unset in data from below feature level 7."""

    @property
    def role(self) -> str:
        """Always empty: unlike a quota, a rule applies to logins with any role."""
        return ""


class BreakGlass(msgspec.Struct, frozen=True, kw_only=True):
    """A suspension of all network rules. opened, until: Unix time in seconds. reason: the operator's explanation."""

    opened: int
    until: int
    reason: str


class NetworkRules(msgspec.Struct, frozen=True, kw_only=True):
    """All network rules of a namespace, by name."""

    format: int = FORMAT
    rules: dict[str, NetworkRule] = {}
    break_glass: BreakGlass | None = None

    def encode(self) -> bytes:
        """Encode the network rules for storage."""
        return msgspec.msgpack.encode(self)

    @classmethod
    def decode(cls, record: bytes | None) -> NetworkRules:
        """Decode the rules; a missing record means none. Raises BadRecord."""
        return decode_record(record, cls, "the network rule record") or cls()


def check_fits(stored: NetworkRules, name: str, path: str) -> None:
    """Raise unless a rule can be stored beside the others."""
    if name not in stored.rules and len(stored.rules) >= RULES_MAX:
        raise FailedPrecondition(f"the limit of {RULES_MAX} network rules is reached: delete one first")
    if any(rule.path.removesuffix("/") == path.removesuffix("/") for n, rule in stored.rules.items() if n != name):
        raise AlreadyExists("another network rule has this path: update or delete that rule")


class List(NamedTuple):
    """A network rule's parsed CIDR list. staged: the original strings, if the list is report-only and not enforced."""

    path: str
    networks: tuple[Network, ...]
    staged: tuple[str, ...] | None = None
    role: str = ""

    def allows(self, address: Address | None) -> bool:
        """Return whether the list contains an address. An unknown address is denied."""
        return address is not None and any(address in network for network in self.networks)

    def covers(self, path: str) -> bool:
        """Return whether the rule's path matches a path, even if a more specific rule decides it."""
        prefix = self.path[:-1] if self.path.endswith("*") else f"{self.path.removesuffix('/')}/".lstrip("/")
        return f"{path.removesuffix('/')}/".startswith(prefix)


class Compiled:
    """The compiled network rules of a namespace."""

    def __init__(self, stored: NetworkRules) -> None:
        self._stored = stored
        enforced = [(name, rule, rule.allowed) for name, rule in stored.rules.items()]
        self._enforced: Rules[List] = Rules(
            (name, List(rule.path, parsed(cidrs))) for name, rule, cidrs in enforced if cidrs is not None
        )
        proposed = [(name, rule, rule.allowed if rule.staged is None else rule.staged) for name, rule, _ in enforced]
        self._proposed: Rules[List] = Rules(
            (name, List(rule.path, parsed(cidrs), rule.staged)) for name, rule, cidrs in proposed if cidrs is not None
        )
        self._staging = any(rule.staged is not None for rule in stored.rules.values())
        self.break_glass = stored.break_glass

    def __bool__(self) -> bool:
        return bool(self._proposed)

    @cached_property
    def lowercase(self) -> Compiled:
        """The same rules with lowercase paths, for routes that ignore the case of names."""
        rules = sorted(self._stored.rules.items(), key=lambda item: item[1].path.islower())  # the last duplicate wins
        lowered = {name: msgspec.structs.replace(rule, path=rule.path.lower()) for name, rule in rules}
        return Compiled(NetworkRules(rules=lowered))

    def has_rules_below(self, prefix: str) -> bool:
        """Return whether a rule covers only a part of the paths that begin with a prefix, which ends in "/"."""
        paths = (rule.path.removesuffix("*") for rule in self._stored.rules.values())
        return any(path.startswith(prefix) and path != prefix for path in paths)

    def find_enforced_denial(
        self, path: str, address: Address | None, *, unless_covers: str | None = None
    ) -> str | None:
        """Return the name of the enforced rule that denies an address access to a path, or None.

        unless_covers: ignore a rule that matches this path too.
        """
        matched = _denying(self._enforced, path, address, unless_covers)
        return None if matched is None else matched[0]

    def find_denying_rule(
        self, path: str, address: Address | None, *, unless_covers: str | None = None
    ) -> tuple[str, tuple[str, ...]] | None:
        """Return the name and CIDR list of the rule that would deny access if all report-only lists were enforced."""
        matched = _denying(self._proposed, path, address, unless_covers) if self._staging else None
        return None if matched is None or matched[1].staged is None else (matched[0], matched[1].staged)


def _denying(
    rules: Rules[List], path: str, address: Address | None, unless_covers: str | None
) -> tuple[str, List] | None:
    matched = rules.deciding(path)
    if matched is None or matched[1].allows(address):
        return None
    return None if unless_covers is not None and matched[1].covers(unless_covers) else matched


def parsed(cidrs: Sequence[str]) -> tuple[Network, ...]:
    """Parse stored CIDR strings."""
    return tuple(ipaddress.ip_network(text) for text in cidrs)


def address_of(remote_address: str) -> Address | None:
    """Return the IP address in "host:port" or "[IPv6]:port", or None."""
    try:
        address = ipaddress.ip_address((remote_address.rpartition(":")[0] or remote_address).strip("[]"))
    except ValueError:
        return None
    mapped = address.ipv4_mapped if isinstance(address, ipaddress.IPv6Address) else None
    return mapped or address
