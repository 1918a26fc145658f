"""One node's counts of the requests that network rules denied or would deny, per rule and in bounded memory.

A rule has an enforced and a `staged` list. Requests that would be denied if all staged lists were enforced are counted
by each node (4,096 rules, 32 client networks each), marked in the audit entry (`network_rule`) and counted in metrics,
so the report predicts the effect of promoting. A change that would lock its author's address out of the rules is
rejected.
"""

import ipaddress
from datetime import datetime
from typing import Any

from holdfast.core.network.rules import Address
from holdfast.core.plugin.helpers.times import rfc3339

ENTRIES_MAX = 4096
"""The maximum number of rules in the report, across all namespaces."""

NETWORKS_MAX = 32
"""The maximum number of client networks reported per rule. Further networks share one counter."""

_BITS = {4: 24, 6: 48}


class _Entry:
    __slots__ = ("count", "first", "last", "networks", "others", "what")

    def __init__(self, what: object, now: datetime) -> None:
        self.what = what
        self.count = 0
        self.first = self.last = now
        self.networks: dict[str, int] = {}
        self.others = 0


class Report:
    """This node's counts of the requests that each network rule denied or would deny.

    The counts reset when the node stops or is sealed. A rule's count also resets when its staged (report-only) CIDR
    list changes.
    """

    def __init__(self) -> None:
        self._entries: dict[tuple[str, str, bool], _Entry] = {}
        self._uncounted = 0

    def note(
        self, namespace: str, rule: str, what: object, address: Address | None, now: datetime, *, staged: bool
    ) -> bool:
        """Count a request that a network rule denied or would deny. Return whether it is the first in the rule's count.

        namespace: the namespace ID.
        what: identifies the CIDR list that denied the request; a different list resets the count.
        staged: whether that list is report-only.
        """
        key = namespace, rule, staged
        entry = self._entries.get(key)
        if entry is None or entry.what != what:
            if entry is None and len(self._entries) >= ENTRIES_MAX:
                self._uncounted += 1
                return False
            entry = self._entries[key] = _Entry(what, now)
        entry.count += 1
        entry.last = now
        network = _network(address)
        if network in entry.networks or len(entry.networks) < NETWORKS_MAX:
            entry.networks[network] = entry.networks.get(network, 0) + 1
        else:
            entry.others += 1
        return entry.count == 1

    def report(self, namespace: str) -> list[dict[str, Any]]:
        """Return the report for a namespace."""
        return [
            {
                "rule": rule,
                "mode": "staged" if staged else "enforced",
                "count": entry.count,
                "first": rfc3339(entry.first),
                "last": rfc3339(entry.last),
                "networks": dict(entry.networks),
                "other_networks": entry.others,
            }
            for (of, rule, staged), entry in sorted(self._entries.items())
            if of == namespace
        ]

    def clear(self) -> None:
        """Clear the counts of the requests that network rules denied or would deny."""
        self._entries.clear()

    def __len__(self) -> int:
        return len(self._entries)


def _network(address: Address | None) -> str:
    if address is None:
        return "unknown"
    return str(ipaddress.ip_network((address, _BITS[address.version]), strict=False))
