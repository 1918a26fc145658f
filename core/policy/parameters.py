"""Checks request parameters against a rule's allowed, denied and required parameters. Names are case-insensitive.

Values compare as JSON, so 1 and "1" differ. A string in a rule may begin or end with the wildcard `*`; a lone `*` is
literal. As in Vault 1.21, lists are compared item by item: every item must be allowed, and one denied item denies the
list. An engine may read a comma-separated string as a list or as a string, so it must be allowed as both.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from holdfast.core.policy.rules import Allowed


def refusal(data: Mapping[str, Any], *, allowed: Allowed | None, denied: Allowed, required: frozenset[str]) -> str:
    """Return why the parameters are denied, or "" if they are allowed. The text never quotes the request."""
    parameters = [(name.lower(), value) for name, value in data.items()]  # check both "a" and "A"
    if missing := required - {name for name, _ in parameters}:
        return f"the rule requires parameters that are missing: {', '.join(sorted(missing))}"
    if not parameters:
        return ""
    if "*" in denied:
        return "the rule denies every parameter"
    if any(name in denied and _any_listed(value, denied[name]) for name, value in parameters):
        return "the rule denies one of the parameters or its value"
    if not allowed:
        return ""
    for name, value in parameters:
        if name not in allowed:
            if "*" not in allowed:
                return f"the rule does not allow one of the parameters; it allows: {', '.join(sorted(allowed))}"
        elif not _all_listed(value, allowed[name]):
            return "the rule does not allow the value of one of the parameters"
    return ""


def _any_listed(value: object, values: Sequence[Any]) -> bool:
    """Return whether a value or any of its items matches the rule's values. An empty list matches everything."""
    return not values or _listed(value, values) or any(_listed(item, values) for item in _items(value))


def _all_listed(value: object, values: Sequence[Any]) -> bool:
    """Return whether a value or all of its items match the rule's values. An empty list matches everything."""
    if isinstance(value, list | tuple) and all(_listed(item, values) for item in value):
        return True
    if isinstance(value, str) and "," in value and value not in values:
        return not values or all(_listed(item, values) for item in (value, *_items(value)))
    return not values or _listed(value, values)


def _items(value: object) -> Sequence[object]:
    """Return the items of a list or of a comma-separated string."""
    if isinstance(value, str):
        return [item.strip() for item in value.split(",")]
    return value if isinstance(value, list | tuple) else ()


def _listed(value: object, values: Sequence[Any]) -> bool:
    return any(_matches(value, pattern) for pattern in values)


def _matches(value: object, pattern: object) -> bool:
    if isinstance(value, str) and isinstance(pattern, str):
        return _matches_glob(value, pattern)
    if isinstance(value, bool) or isinstance(pattern, bool):
        return value is pattern
    return value == pattern


def _matches_glob(value: str, pattern: str) -> bool:
    head, tail = pattern.startswith("*"), pattern.endswith("*")
    if pattern == "*":
        return value == "*"
    if head and tail:
        return pattern[1:-1] in value
    if head:
        return value.endswith(pattern[1:])
    if tail:
        return value.startswith(pattern[:-1])
    return value == pattern
