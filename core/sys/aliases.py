"""Vault's other names for the types of mounts.

Terraform replaces a mount, and so deletes its data, if the type that it reads differs from the one in its state.
"""

from collections.abc import Mapping
from typing import Any

from holdfast.core.mounts.table import Kind, Mount

ALIASES: Mapping[tuple[Kind, str], str] = {
    (Kind.SECRET, "generic"): "kv",
    (Kind.SECRET, "openldap"): "ldap",
    (Kind.AUTH, "aws-ec2"): "aws",
}
"""The names that Vault reports as they were written, and the plug-in that serves each."""

_KV_VERSIONS = {"kv-v1": "1", "kv-v2": "2"}
"""The names that Vault reports as `kv` with a version, which overrides the one in the options."""


def translate_kv_alias(mount: Mapping[str, Any]) -> dict[str, Any]:
    """Return the parameters with an explicit KV version. As in Vault, `kv` and `generic` default to version 1."""
    type_, options = mount.get("type"), mount.get("options") or {}
    if type_ not in ("kv", "generic", *_KV_VERSIONS) or not isinstance(options, dict):
        return dict(mount)
    if type_ in _KV_VERSIONS:
        return {**mount, "type": "kv", "options": {**options, "version": _KV_VERSIONS[type_]}}
    return {**mount, "options": {**options, "version": options.get("version") or "1"}}


def vault_options(mount: Mount) -> dict[str, str]:
    """Return a mount's options for Vault's clients. Vault does not report a KV version that was never given."""
    is_implied = mount.alias == "generic" or mount.implied_version
    if is_implied and mount.options.get("version") == "1":
        return {name: value for name, value in mount.options.items() if name != "version"}
    return mount.options
