"""Azure's built-in Key Vault roles as policies. Pure.

A role grants only the routes that the Azure gateway uses, so it cannot export a key or change a mount's settings. Of
several matching patterns only the most specific applies, so all roles spell a route alike, and can then be combined.
"""

import json
from collections.abc import Mapping, Sequence

from holdfast.common.azure_vault import ROLE_PREFIX
from holdfast.gateways.azure.config import AzureConfig

HEADER = "# Written by `holdfast azure-vault apply`, which reverts edits."
"""The first line of each policy. It distinguishes them from an operator's own, so it must not change."""

_Grants = Mapping[str, str]
"""Space-separated capabilities, by path pattern."""


def _use_keys(*operations: str) -> _Grants:
    return {f"{mount}/jose/{operation}/+": "update" for mount in ("{keys}", "{managed}") for operation in operations}


_LIST_CERTIFICATES = {"{managed}/certificates": "list"}
_DESCRIBE_SECRETS = {
    "{secrets}/metadata/*": "read list",
    **_LIST_CERTIFICATES,
    "{managed}/certificates/+": "list",
}
_GET_SECRETS = {"{secrets}/data/*": "read", "{managed}/private/+/+": "read"}
_MANAGE_SECRETS = {
    "{secrets}/data/*": "create update",
    "{secrets}/metadata/*": "create update delete",
    "{secrets}/attributes/*": "update",
    "{secrets}/recover/*": "update",
    "{secrets}/purge/*": "update",
    "{secrets}/backup/*": "read",
    "{secrets}/restore": "update",
    "{managed}/keys/+/+": "read",  # to recognize a certificate's secret
}
_DESCRIBE_KEYS = {
    "{keys}/versions": "list",
    "{keys}/versions/+": "list",
    "{keys}/versions/+/+": "read",
    "{keys}/deleted": "list",
    "{keys}/deleted/+": "read",
    **_LIST_CERTIFICATES,
    "{managed}/keys/+": "list",
    "{managed}/keys/+/+": "read",
}
_USE_KEYS = {
    **_use_keys("encrypt", "decrypt", "sign", "verify", "wrap", "unwrap"),
    "{keys}/versions/+/+": "update",
    "{keys}/sealed-backup/+": "read",
    "{keys}/random/+": "update",
}
_GET_ROTATION_POLICIES = {"{keys}/keys/+": "read"}
_KEY_CONFIG = "{keys}/keys/+/config"
_MANAGE_KEYS = {
    "{keys}/versions/+": "create update delete",
    "{keys}/deleted/+": "delete",
    "{keys}/recover/+": "update",
    "{keys}/sealed-restore": "update",
    _KEY_CONFIG: "update",
}
_KEY_SETTINGS = (
    *("auto_rotate_period", "version_ttl", "rotation_policy"),
    *("enabled", "not_before", "expires", "operations", "tags"),
)
"""A rotation policy's parameters, and a version's attributes, which a rule on the key's configuration restricts too."""

_DESCRIBE_CERTIFICATES = {
    **_LIST_CERTIFICATES,
    "{managed}/certificates/+": "list",
    "{managed}/certificates/+/+": "read",
    "{managed}/policies/+": "read",
    "{managed}/pending/+": "read",
    "{managed}/deleted/+": "read",
}
_DESCRIBE_ISSUERS = {"{managed}/issuers": "list", "{managed}/issuers/+": "read"}
_MANAGE_CERTIFICATES = {
    "{managed}/certificates/+": "create update delete",
    "{managed}/certificates/+/+": "update",
    "{managed}/policies/+": "update",
    "{managed}/pending/+": "update delete",
    "{managed}/import/+": "create update",
    "{managed}/merge/+": "update",
    "{managed}/deleted/+": "delete",
    "{managed}/recover/+": "update",
    "{managed}/backup/+": "read",
    "{managed}/restore": "update",
    "{managed}/issuers/+": "create update delete",
    "{managed}/contacts": "read update delete",
}

_SECRETS_OFFICER = (_DESCRIBE_SECRETS, _GET_SECRETS, _MANAGE_SECRETS)
_CRYPTO_OFFICER = (_DESCRIBE_KEYS, _USE_KEYS, _GET_ROTATION_POLICIES, _MANAGE_KEYS)
_CERTIFICATES_OFFICER = (_DESCRIBE_CERTIFICATES, _DESCRIBE_ISSUERS, _MANAGE_CERTIFICATES)
_ROLES: Mapping[str, Sequence[_Grants]] = {
    "administrator": (*_SECRETS_OFFICER, *_CRYPTO_OFFICER, *_CERTIFICATES_OFFICER),
    "reader": (_DESCRIBE_SECRETS, _DESCRIBE_KEYS, _GET_ROTATION_POLICIES, _DESCRIBE_CERTIFICATES, _DESCRIBE_ISSUERS),
    "secrets-officer": _SECRETS_OFFICER,
    "secrets-user": (_DESCRIBE_SECRETS, _GET_SECRETS),
    "crypto-officer": _CRYPTO_OFFICER,
    "crypto-user": (_DESCRIBE_KEYS, _USE_KEYS),
    "crypto-service-encryption-user": (_DESCRIBE_KEYS, _use_keys("wrap", "unwrap")),
    "certificates-officer": _CERTIFICATES_OFFICER,
    "certificate-user": (_DESCRIBE_CERTIFICATES, _DESCRIBE_SECRETS, _GET_SECRETS, _DESCRIBE_KEYS),
}


def role_policies(config: AzureConfig) -> dict[str, str]:
    """Return each role's policy document, by the policy's name."""
    return {ROLE_PREFIX + name: _to_policy(parts, config) for name, parts in _ROLES.items()}


def _to_policy(parts: Sequence[_Grants], config: AzureConfig) -> str:
    granted: dict[str, set[str]] = {}
    for part in parts:
        for pattern, capabilities in part.items():
            granted.setdefault(pattern, set()).update(capabilities.split())
    lines = [HEADER]
    for pattern in sorted(granted):
        path = pattern.format(secrets=config.secrets, keys=config.keys, managed=f"{config.certificates}/managed")
        lines += [f"path {json.dumps(path)} {{", f"  capabilities = {json.dumps(sorted(granted[pattern]))}"]
        if pattern == _KEY_CONFIG:
            lines += ["  allowed_parameters = {", *(f'    "{name}" = []' for name in _KEY_SETTINGS), "  }"]
        lines.append("}")
    return "\n".join(lines) + "\n"
