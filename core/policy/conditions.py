"""Conditions that a policy rule can add to its capabilities: source network, time of day, MFA and approval.

    path "secret/data/prod/*" {
      capabilities  = ["read"]
      bound_cidrs   = ["10.0.0.0/8"]
      allowed_times = ["Mon-Fri 08:00-18:00 Europe/Berlin"]
      mfa_methods   = ["phone"]
      control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 2 } } }
    }

If several rules have the same pattern, all their conditions must be met.
"""

import enum
import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from holdfast.common.hcl import Value, reject
from holdfast.common.policy_outline import body_of
from holdfast.core.plugin import Duration
from holdfast.core.plugin.forms import contained
from holdfast.proto.errors import InvalidArgument

APPROVAL_S = 86_400
"""The default time that a request waits for approval, in seconds."""

_DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WINDOW = re.compile(
    r"(?:(?P<days>[A-Za-z,\-]+)\s+)?(?P<from>[0-2]\d:[0-5]\d)\s*-\s*(?P<to>[0-2]\d:[0-5]\d)(?:\s+(?P<zone>[\w+\-/]+))?"
)
_DURATION = Duration("Maximum time that a request waits for approval.")


class UnmetCondition(enum.StrEnum):
    """A condition that a request does not meet."""

    NETWORK = "network"
    TIME = "time"
    SECOND_FACTOR = "second_factor"
    APPROVAL = "approval"


@dataclass(frozen=True, slots=True)
class Window:
    """A daily time window on some weekdays.

    begin, end: minutes since midnight. If `end` is before `begin`, the window ends on the next day.
    """

    days: frozenset[int]
    begin: int
    end: int
    zone: str

    def holds(self, now: datetime) -> bool:
        """Return whether a time is inside the window. Always False if this node does not know the time zone."""
        zone = zone_of(self.zone)
        if zone is None:
            return False
        local = now.astimezone(zone)
        minute = local.hour * 60 + local.minute
        if self.begin < self.end:
            return local.weekday() in self.days and self.begin <= minute < self.end
        before = (local - timedelta(days=1)).weekday()
        return (local.weekday() in self.days and minute >= self.begin) or (before in self.days and minute < self.end)


@dataclass(frozen=True, slots=True)
class Factor:
    """A required number of approvals.

    groups: names and IDs; each approver must be in one of these groups.
    operations: the capabilities that require the approvals; empty for all.
    """

    name: str
    groups: frozenset[str]
    approvals: int
    operations: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Conditions:
    """The conditions of one rule. waits_s: how long a request waits for approval."""

    networks: tuple[str, ...] = field(default=(), repr=False)
    windows: tuple[Window, ...] = ()
    methods: tuple[str, ...] = ()
    factors: tuple[Factor, ...] = ()
    waits_s: int = APPROVAL_S

    def missing(
        self, address: str, now: datetime | None, operation: str, *, is_approved: bool, sudo: bool = False
    ) -> UnmetCondition | None:
        """Return the first condition that a request does not meet, or None.

        address: "host:port". is_approved: the request has passed MFA and obtained its approvals.
        """
        if self.networks and not contained(address, self.networks):
            return UnmetCondition.NETWORK
        if self.windows and not (now is not None and any(window.holds(now) for window in self.windows)):
            return UnmetCondition.TIME
        if self.methods and not is_approved:
            return UnmetCondition.SECOND_FACTOR
        if not is_approved and self.factors_for(operation, sudo=sudo):
            return UnmetCondition.APPROVAL
        return None

    def factors_for(self, operation: str, *, sudo: bool = False) -> Sequence[Factor]:
        """Return the approvals that an operation requires. sudo: it also needs that capability."""
        used = {operation, "sudo"} if sudo else {operation}
        return [factor for factor in self.factors if not factor.operations or used & factor.operations]


DETAILS: Mapping[UnmetCondition, str] = {
    UnmetCondition.NETWORK: "the rule does not allow the request's source address (bound_cidrs)",
    UnmetCondition.TIME: "the rule does not allow requests at this time (allowed_times)",
    UnmetCondition.SECOND_FACTOR: "the rule requires MFA on every request (mfa_methods)",
    UnmetCondition.APPROVAL: "the rule requires approval by other users (control_group)",
}


@lru_cache(maxsize=256)
def zone_of(name: str) -> ZoneInfo | None:
    """Return a time zone, or None if it is unknown."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None


# --- parsing

MEMBERS = ("bound_cidrs", "allowed_times", "mfa_methods", "control_group")


def read(fields: Mapping[str, Value], capabilities: frozenset[str]) -> Conditions | None:
    """Parse the conditions among a rule's keys, or return None if there are none. Raises HclError."""
    if not fields.keys() & set(MEMBERS):
        return None
    factors, waits_s = _control_group(fields.get("control_group"), capabilities)
    return Conditions(
        networks=tuple(_network(value) for value in _texts(fields.get("bound_cidrs"), "bound_cidrs")),
        windows=tuple(_window(value) for value in _texts(fields.get("allowed_times"), "allowed_times")),
        methods=tuple(_text(value) for value in _texts(fields.get("mfa_methods"), "mfa_methods")),
        factors=factors,
        waits_s=waits_s,
    )


def _texts(value: Value | None, name: str) -> Sequence[Value]:
    """Parse a non-empty list of strings. An empty list is ambiguous: it could allow everyone or no one."""
    if value is None:
        return ()
    if not isinstance(value.value, list) or not value.value:
        reject(value.at, f'{name} must be a non-empty list of strings, such as ["..."]')
    for element in value.value:
        _text(element)
    return value.value


def _text(value: Value) -> str:
    if not isinstance(value.value, str) or not value.value:
        reject(value.at, "expected a quoted string")
    return value.value


def _network(value: Value) -> str:
    try:
        return str(ipaddress.ip_network(_text(value), strict=False))
    except ValueError:
        reject(value.at, 'expected an IP address or a CIDR block, such as "10.0.0.0/8"')


def _window(value: Value) -> Window:
    parsed = _WINDOW.fullmatch(_text(value).strip())
    begin, end = (_minute(parsed[part]) if parsed else -1 for part in ("from", "to"))
    days = _days(parsed["days"]) if parsed else None
    if parsed is None or days is None or not (0 <= begin < 1440 and 0 <= end <= 1440) or begin == end:
        reject(value.at, 'expected a time window, such as "Mon-Fri 08:00-18:00 Europe/Berlin"')
    return Window(days, begin, end, parsed["zone"] or "UTC")


def _minute(text: str) -> int:
    hour, _, minute = text.partition(":")
    return int(hour) * 60 + int(minute)


def _days(text: str | None) -> frozenset[int] | None:
    """Parse weekdays such as `Mon-Fri` or `Sat,Sun`. Return all days if `text` is None, and None if it is invalid."""
    if text is None:
        return frozenset(range(7))
    parsed: set[int] = set()
    for part in text.lower().split(","):
        first, dash, last = part.partition("-")
        if first not in _DAYS or (last if dash else first) not in _DAYS:
            return None
        begin, end = _DAYS.index(first), _DAYS.index(last if dash else first)
        parsed |= {day % 7 for day in range(begin, end + 1 if end >= begin else end + 8)}
    return frozenset(parsed)


def _control_group(value: Value | None, capabilities: frozenset[str]) -> tuple[tuple[Factor, ...], int]:
    """Parse a `control_group` block in Vault's format. Return its factors and its TTL."""
    if value is None:
        return (), APPROVAL_S
    factors: list[Factor] = []
    waits_s = APPROVAL_S
    for item in body_of(value).items:
        if item.key in ("ttl", "max_ttl") and not item.labels:
            try:
                waits_s = int(_DURATION.read(item.value.value, item.key))
            except InvalidArgument:
                reject(item.at, f'{item.key} must be a duration, such as "4h"')
            if not waits_s:
                reject(item.at, f"{item.key} must be at least one second")
        elif item.key == "factor" and item.labels:
            factors.append(_factor(item.labels[0], item.value, capabilities))
        elif item.key == "factor":  # JSON
            factors += [_factor(element.key, element.value, capabilities) for element in body_of(item.value).items]
        else:
            reject(item.at, 'a control_group accepts only ttl and factor "name" { ... }')
    if not factors:
        reject(value.at, 'a control_group needs a factor "name" { identity { group_names = [...] approvals = 1 } }')
    return tuple(factors), waits_s


def _factor(name: str, value: Value, capabilities: frozenset[str]) -> Factor:
    groups: set[str] = set()
    approvals, operations = 0, frozenset[str]()
    for item in body_of(value).items:
        if item.key == "controlled_capabilities":
            operations = frozenset(_text(element) for element in _texts(item.value, item.key))
            if not operations <= capabilities:
                reject(item.at, "controlled_capabilities must be among the rule's capabilities")
        elif item.key == "identity":
            for element in body_of(item.value).items:
                if element.key in ("group_names", "group_ids"):
                    groups |= {_text(text) for text in _texts(element.value, element.key)}
                elif element.key == "approvals" and type(element.value.value) is int and 0 < element.value.value <= 100:
                    approvals = element.value.value
                else:
                    reject(element.at, "an identity accepts only group_names, group_ids and approvals (1 to 100)")
        else:
            reject(item.at, "a factor accepts only identity and controlled_capabilities")
    if not groups or not approvals:
        reject(value.at, "a factor needs an identity with groups and approvals")
    return Factor(name, frozenset(groups), approvals, operations)
