"""What a rule may want beside the capability: from where, when, with a second factor, and with the approval of others.
Pure.

    path "secret/data/prod/*" {
      capabilities  = ["read"]
      bound_cidrs   = ["10.0.0.0/8"]
      allowed_times = ["Mon-Fri 08:00-18:00 Europe/Berlin"]
      mfa_methods   = ["phone"]
      control_group = { factor "ops" { identity { group_names = ["ops"] approvals = 2 } } }
    }

The conditions of all rules on one pattern hold together: each of them wants to be met.
"""

from __future__ import annotations

import enum
import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta
from functools import lru_cache
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from holdfast.common.hcl import Body, Value, refuse
from holdfast.core.plugin import Duration
from holdfast.core.plugin.forms import contained
from holdfast.proto.errors import InvalidArgument

APPROVAL_S = 86_400
"""How long a request waits for approval where its rule does not say."""

_DAYS = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")
_WINDOW = re.compile(
    r"(?:(?P<days>[A-Za-z,\-]+)\s+)?(?P<from>[0-2]\d:[0-5]\d)\s*-\s*(?P<to>[0-2]\d:[0-5]\d)(?:\s+(?P<zone>[\w+\-/]+))?"
)
_DURATION = Duration("How long a request waits.")


class Wanted(enum.StrEnum):
    """What is missing."""

    NETWORK = "network"
    TIME = "time"
    SECOND_FACTOR = "second_factor"
    APPROVAL = "approval"


@dataclass(frozen=True, slots=True)
class Window:
    """A time of day on some days of the week. begin, end: minutes since midnight; one that ends before it begins ends
    on the next day."""

    days: frozenset[int]
    begin: int
    end: int
    zone: str

    def holds(self, now: datetime) -> bool:
        """Whether a moment is in it. A zone that this node does not know is never in it."""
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
    """Approvals that a request waits for. operations: the capabilities that it is about; none for all. groups: names
    and ids; those who approve are in one of them."""

    name: str
    groups: frozenset[str]
    approvals: int
    operations: frozenset[str] = frozenset()


@dataclass(frozen=True, slots=True)
class Conditions:
    """Of one rule. waits_s: how long a request waits for approval."""

    networks: tuple[str, ...] = field(default=(), repr=False)
    windows: tuple[Window, ...] = ()
    methods: tuple[str, ...] = ()
    factors: tuple[Factor, ...] = ()
    waits_s: int = APPROVAL_S

    def missing(self, address: str, now: datetime | None, operation: str, *, settled: bool) -> Wanted | None:
        """What a request lacks, the first that is. address: "host:port". settled: whether its second factor was proven
        and it was approved."""
        if self.networks and not contained(address, self.networks):
            return Wanted.NETWORK
        if self.windows and not (now is not None and any(window.holds(now) for window in self.windows)):
            return Wanted.TIME
        if self.methods and not settled:
            return Wanted.SECOND_FACTOR
        if not settled and self.factors_for(operation):
            return Wanted.APPROVAL
        return None

    def factors_for(self, operation: str) -> Sequence[Factor]:
        """The approvals that an operation takes."""
        return [one for one in self.factors if not one.operations or operation in one.operations]


DETAILS: Mapping[Wanted, str] = {
    Wanted.NETWORK: "the rule is for other networks than that of the request (bound_cidrs)",
    Wanted.TIME: "the rule is for other times of the day or the week (allowed_times)",
    Wanted.SECOND_FACTOR: "the rule wants a second factor with each request (mfa_methods)",
    Wanted.APPROVAL: "the rule wants the approval of others (control_group)",
}


@lru_cache(maxsize=256)
def zone_of(name: str) -> ZoneInfo | None:
    """A time zone; None for one that there is not."""
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        return None


# --- as they are written

MEMBERS = ("bound_cidrs", "allowed_times", "mfa_methods", "control_group")


def read(members: Mapping[str, Value], capabilities: frozenset[str]) -> Conditions | None:
    """The conditions among a rule's members; None without any. Raises Misplaced."""
    if not members.keys() & set(MEMBERS):
        return None
    factors, waits_s = _control_group(members.get("control_group"), capabilities)
    return Conditions(
        networks=tuple(_network(value) for value in _texts(members.get("bound_cidrs"), "bound_cidrs")),
        windows=tuple(_window(value) for value in _texts(members.get("allowed_times"), "allowed_times")),
        methods=tuple(_text(value) for value in _texts(members.get("mfa_methods"), "mfa_methods")),
        factors=factors,
        waits_s=waits_s,
    )


def _texts(value: Value | None, name: str) -> Sequence[Value]:
    """A list that holds something: an empty one would let everybody in, or nobody."""
    if value is None:
        return ()
    if not isinstance(value.value, list) or not value.value:
        refuse(value.at, f'{name} must be a list of strings, such as ["..."], that is not empty')
    for one in value.value:
        _text(one)
    return value.value


def _text(value: Value) -> str:
    if not isinstance(value.value, str) or not value.value:
        refuse(value.at, "expected a string between quotes")
    return value.value


def _network(value: Value) -> str:
    try:
        return str(ipaddress.ip_network(_text(value), strict=False))
    except ValueError:
        refuse(value.at, 'this is no network, such as "10.0.0.0/8", and no address')


def _window(value: Value) -> Window:
    found = _WINDOW.fullmatch(_text(value).strip())
    begin, end = (_minute(found[part]) if found else -1 for part in ("from", "to"))
    days = _days(found["days"]) if found else None
    if found is None or days is None or not (0 <= begin < 1440 and 0 <= end <= 1440) or begin == end:
        refuse(value.at, 'this is no time, such as "Mon-Fri 08:00-18:00 Europe/Berlin"')
    return Window(days, begin, end, found["zone"] or "UTC")


def _minute(text: str) -> int:
    hour, _, minute = text.partition(":")
    return int(hour) * 60 + int(minute)


def _days(text: str | None) -> frozenset[int] | None:
    """`Mon-Fri`, `Sat,Sun`; every day without."""
    if text is None:
        return frozenset(range(7))
    found: set[int] = set()
    for part in text.lower().split(","):
        first, dash, last = part.partition("-")
        if first not in _DAYS or (last if dash else first) not in _DAYS:
            return None
        begin, end = _DAYS.index(first), _DAYS.index(last if dash else first)
        found |= {day % 7 for day in range(begin, end + 1 if end >= begin else end + 8)}
    return frozenset(found)


def _control_group(value: Value | None, capabilities: frozenset[str]) -> tuple[tuple[Factor, ...], int]:
    """Vault's: factors, each with an identity."""
    if value is None:
        return (), APPROVAL_S
    factors: list[Factor] = []
    waits_s = APPROVAL_S
    for item in _body(value).items:
        if item.key in ("ttl", "max_ttl") and not item.labels:
            try:
                waits_s = int(_DURATION.read(item.value.value, item.key))
            except InvalidArgument:
                refuse(item.at, f'{item.key} must be a duration, such as "4h"')
            if not waits_s:
                refuse(item.at, f"{item.key} must be a second or more")
        elif item.key == "factor" and item.labels:
            factors.append(_factor(item.labels[0], item.value, capabilities))
        elif item.key == "factor":  # JSON
            factors += [_factor(one.key, one.value, capabilities) for one in _body(item.value).items]
        else:
            refuse(item.at, 'a control_group has ttl, and factor "name" { ... }')
    if not factors:
        refuse(value.at, 'a control_group needs a factor "name" { identity { group_names = [...] approvals = 1 } }')
    return tuple(factors), waits_s


def _factor(name: str, value: Value, capabilities: frozenset[str]) -> Factor:
    groups: set[str] = set()
    approvals, operations = 0, frozenset[str]()
    for item in _body(value).items:
        if item.key == "controlled_capabilities":
            operations = frozenset(_text(one) for one in _texts(item.value, item.key))
            if not operations <= capabilities:
                refuse(item.at, "controlled_capabilities must be among the rule's capabilities")
        elif item.key == "identity":
            for one in _body(item.value).items:
                if one.key in ("group_names", "group_ids"):
                    groups |= {_text(text) for text in _texts(one.value, one.key)}
                elif one.key == "approvals" and type(one.value.value) is int and 0 < one.value.value <= 100:
                    approvals = one.value.value
                else:
                    refuse(one.at, "an identity has group_names, group_ids, and approvals from 1 to 100")
        else:
            refuse(item.at, "a factor has an identity, and controlled_capabilities")
    if not groups or not approvals:
        refuse(value.at, "a factor needs an identity with groups and approvals")
    return Factor(name, frozenset(groups), approvals, operations)


def _body(value: Value) -> Body:
    if not isinstance(value.value, Body):
        refuse(value.at, 'expected "{"')
    return value.value
