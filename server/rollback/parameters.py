"""Decides what it means that the target, such as OpenBao or an older Vault, lacks a parameter.

A target behaves as if the parameter had its default. Any other value may be a restriction. The exceptions are here.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from holdfast.common.content_digest import is_same
from holdfast.core.plugin import Field

_FIXED_ACME_TTL_S = 90 * 86_400

_DIFFERS: Mapping[tuple[str, str], Callable[[Mapping[str, Any]], Any]] = {
    ("config/acme", "max_ttl"): lambda config: 0 < config["max_ttl"] < _FIXED_ACME_TTL_S,
    ("config/crl", "max_crl_entries"): lambda _: False,  # Holdfast's CRLs have no limit either
    ("roles/", "allow_empty_principals"): lambda role: role["key_type"] == "ca" and not role["allow_empty_principals"],
    # The target takes a serial number from a CSR, but only one that the role allows.
    ("roles/", "serial_number_source"): lambda role: (
        role["serial_number_source"] == "json" and role["allowed_serial_numbers"]
    ),
}
"""Whether an object behaves differently without a parameter, by the path of its kind and the parameter."""

NEVER_RESTRICTING = frozenset(
    {
        "bound_service_account_namespace_selector",
        "delta_crl_distribution_points",
        "enable_samaccountname_login",
        "rotation_url",
    }
)
"""Without one of these, an object loses a feature but allows nothing more."""


def makes_difference(kind_path: str, name: str, declared: Field, values: Mapping[str, Any], default: Any) -> bool:
    """Return whether an object depends on a parameter. default: what a read returns before any write, if known."""
    value, hints = values[name], declared.hints
    if differs := _DIFFERS.get((kind_path, name)):
        return bool(differs(values))
    if value is None or value == "default" or (hints is not None and not hints.has_effect):
        return False
    if default is None:
        default = declared.default if hints is None else hints.initial
    is_unset = not value and value is not False
    return not (is_unset or is_same(value, default))
