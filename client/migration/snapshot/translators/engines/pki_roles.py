"""Converts a stored PKI role. Vault upgrades old roles when it reads them, so a snapshot can hold any past layout."""

from typing import Any

from holdfast.client.migration.snapshot.fields import Fields, to_seconds
from holdfast.client.migration.snapshot.translators.engines.objects import parse_duration


def convert_role(role: Fields) -> dict[str, Any]:
    """Return the parameters of a role. Raises Unsupported."""
    role.copy_if_set(issuer_ref="issuer", ext_key_usage="extended_key_usage_list")
    parameters: dict[str, Any] = {}
    parameters["allow_bare_domains"] = any([role.take("allow_bare_domains"), role.take("allow_base_domain")])
    for name in ("allowed_domains", "key_usage", "ou", "organization"):
        current, old = role.take(f"{name}_list", []), role.take(name, "")
        parameters[name] = [item.strip() for item in old.split(",")] if old else current
    if base_domain := role.take("allowed_base_domain"):
        parameters["allowed_domains"] = [*parameters["allowed_domains"], base_domain]
    for name, oldest in (("ttl", "lease"), ("max_ttl", "lease_max")):
        old, older = role.take(name, ""), role.take(oldest, "")
        parameters[name] = to_seconds(role.take(f"{name}_duration", 0)) or parse_duration(old or older)
    parameters["not_before_duration"] = to_seconds(role.take("not_before_duration", 0))
    parameters["serial_number_source"] = role.take("serial_number_source", "")
    return {**role.finish(absent_flags=False), **parameters}
