"""A slow reference model of denials and delegation, written only from docs/concepts/policies.md and tokens.md.

It shares no code with the product. Patterns are compared by trying example paths, and a created token asks its creator.
It knows one KV version 2 mount, `secret/`, and the two kinds of name in CASELESS.
"""

import enum
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cache

from support.models.naive_policy import lower, matches

TEMPLATE = "{{identity.entity.metadata.team}}"
KV_ROUTES = ("data", "metadata", "destroy")
"""The routes that requests use. No generated pattern begins like one of the others."""
CASELESS = ("sys/policies/acl/", "auth/approle/role/")

_ANY_SUFFIX = ["/".join(["zz"] * depth) + end for depth in range(8) for end in ("", "/")]


class Mode(enum.Enum):
    OFF = enum.auto()
    VAULT = enum.auto()
    STRICT_RULES = enum.auto()
    """Vault mode with `strict_rules`."""


@dataclass(frozen=True)
class Rule:
    """is_unmet: it has a condition that no request meets."""

    pattern: str
    capabilities: frozenset[str]
    is_unmet: bool = False

    @property
    def is_denial(self) -> bool:
        return "deny" in self.capabilities


@dataclass(frozen=True)
class Holder:
    """A token.

    rules: those of its own policies and of its entity's. team: the value of TEMPLATE.
    creator: the token that created it, unless it had `sudo` or used a role with policy lists.
    """

    rules: tuple[Rule, ...]
    team: str | None = None
    creator: Holder | None = None


def allows(holder: Holder, operation: str, path: str, mode: Mode) -> bool:
    """Return whether a token may send a request. The path of a list ends in "/"."""
    if holder.creator is not None and not allows(holder.creator, operation, path, mode):
        return False
    rules = [effective for rule in holder.rules for effective in _effective_rules(rule, holder.team)]
    if not _allows_path(rules, operation, path, mode):
        return False
    if path.startswith(CASELESS):
        return _allows_in_lower_case(rules, operation, path, mode)
    if operation in ("update", "delete") and path.startswith("secret/") and not path.startswith("secret/data/"):
        return _may_change_secret(rules, operation, path, mode)
    return True


def _effective_rules(rule: Rule, team: str | None) -> Iterator[Rule]:
    """Yield what a rule counts as, for a token of a team."""
    if not rule.is_denial:
        if team is not None or TEMPLATE not in rule.pattern:
            yield replace(rule, pattern=rule.pattern.replace(TEMPLATE, team or ""))
        return
    *inner, last = rule.pattern.replace(TEMPLATE, team or "+").split("/")
    segments = [*("+" if segment in ("", "*") else segment for segment in inner), last]
    yield replace(rule, pattern="/".join(segments))
    mount, *below = segments
    if mount == "secret" and below and not any(matches(below[0], route) for route in KV_ROUTES):
        for route in KV_ROUTES:
            yield replace(rule, pattern="/".join([mount, route, *below]))


def _allows_path(rules: Sequence[Rule], operation: str, path: str, mode: Mode) -> bool:
    pattern = _deciding_pattern(rules, operation, path, mode)
    return _grants(rules, pattern, operation) and not _winning_denials(rules, pattern, path)


def _grants(rules: Sequence[Rule], pattern: str | None, operation: str) -> bool:
    merged = [rule for rule in rules if rule.pattern == pattern]
    if any(rule.is_denial or rule.is_unmet for rule in merged):
        return False
    return any(operation in rule.capabilities for rule in merged)


def _deciding_pattern(rules: Sequence[Rule], operation: str, path: str, mode: Mode) -> str | None:
    matching = {rule.pattern for rule in rules if matches(rule.pattern, path)}
    if operation != "list":
        return _most_specific(matching)
    folder = path.removesuffix("/")
    without_slash = [rule for rule in rules if matches(rule.pattern, folder)]
    for exact in (path, folder):
        if any(rule.pattern == exact for rule in rules):
            return exact
    if mode is Mode.VAULT:
        return _most_specific({rule.pattern for rule in without_slash} or matching)
    return _most_specific(matching | {rule.pattern for rule in without_slash if rule.capabilities & {"list", "deny"}})


def _most_specific(patterns: set[str]) -> str | None:
    return next((one for one in patterns if not any(lower(one, other) for other in patterns - {one})), None)


def _winning_denials(rules: Sequence[Rule], deciding: str | None, path: str) -> set[str]:
    """Return the denials that match a path, and to which the deciding rule is no exception."""

    def as_compared(pattern: str) -> str:
        return pattern if matches(pattern, path) else f"{pattern}/"

    def is_exception(denial: str) -> bool:
        if deciding is None or any(rule.is_denial and rule.pattern == deciding for rule in rules):
            return False
        grant, denied = as_compared(deciding), as_compared(denial)
        return deciding == f"{denial}/" or (_covers(denied, grant) and not _covers(grant, denied))

    denials = {rule.pattern for rule in rules if rule.is_denial}
    matching = {one for one in denials if matches(one, path) or matches(one, path.removesuffix("/"))}
    return {denial for denial in matching if not is_exception(denial)}


@cache
def _covers(wide: str, narrow: str) -> bool:
    """Return whether one pattern matches every path that another matches."""
    stem = "/".join("zz" if segment == "+" else segment for segment in narrow.removesuffix("*").split("/"))
    return all(matches(wide, stem + suffix) for suffix in (_ANY_SUFFIX if narrow.endswith("*") else [""]))


def _may_change_secret(rules: Sequence[Rule], operation: str, path: str, mode: Mode) -> bool:
    """A denial of a secret's data covers its other routes, unless their rule is at least as specific."""
    mount, route, name = path.split("/", 2)
    data = f"{mount}/data/{name}"
    denials = _winning_denials(rules, _deciding_pattern(rules, "read", data, mode), data)
    deciding = _deciding_pattern(rules, operation, path, mode)
    assert deciding is not None
    as_data = re.sub(rf"^([^/]+)/{route}/", r"\1/data/", deciding)
    return all(_covers(denial, as_data) for denial in denials)


def _allows_in_lower_case(rules: Sequence[Rule], operation: str, path: str, mode: Mode) -> bool:
    lowered = [replace(rule, pattern=rule.pattern.lower()) for rule in rules]
    if not _allows_path(lowered, operation, path.lower(), mode):
        return False
    if _allows_path(rules, operation, path.lower(), mode):
        return True
    return mode is not Mode.OFF and not _restricts_lowercase_path(rules, operation, path, mode)


def _restricts_lowercase_path(rules: Sequence[Rule], operation: str, path: str, mode: Mode) -> bool:
    """Return whether the rule that withholds a path's lowercase form is more than a missing grant."""
    pattern = _deciding_pattern(rules, operation, path.lower(), mode)
    if pattern is None or matches(pattern, path):
        return False
    if any(rule.pattern == pattern and rule.capabilities & {"deny", operation} for rule in rules):
        return True
    # A missing capability restricts only if a broader rule grants both paths.
    return matches(_deciding_pattern(rules, operation, path, mode) or "", path.lower())
