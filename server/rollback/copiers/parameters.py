"""Decides what it means that the target, such as OpenBao or an older Vault, lacks a parameter.

A target behaves as if the parameter had its default, unless the table of versions says otherwise. Any other value may
be a restriction.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.common.content_digest import is_same
from holdfast.common.migration.version_table import FIELDS
from holdfast.core.plugin import Field


def can_restrict(route: str, name: str) -> bool:
    """Return whether an object may allow more without a parameter, instead of only losing a feature."""
    added = FIELDS.get(route, {}).get(name)
    return added is None or added.restricts


def is_affected(route: str, name: str, values: Mapping[str, Any], changed: set[str]) -> bool:
    """Return whether a parameter has changed, or matters only because of others that have."""
    added = FIELDS.get(route, {}).get(name)
    if name in changed or added is None or added.matters is None:
        return name in changed
    return not added.matters({**values, **dict.fromkeys(changed)})


def makes_difference(route: str, name: str, declared: Field, values: Mapping[str, Any], default: Any) -> bool:
    """Return whether an object depends on a parameter. default: what a read returns before any write, if known."""
    value = values[name]
    hints = declared.hints
    if added := FIELDS.get(route, {}).get(name):
        if added.matters:
            return bool(added.matters(values))
        default = default if added.before is None else added.before
    if value is None or value == "default" or (hints is not None and not hints.has_effect):
        return False
    if default is None:
        default = declared.default if hints is None else hints.initial
    is_unset = not value and value is not False
    return not (is_unset or is_same(value, default))
