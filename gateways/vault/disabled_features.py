"""Adds the fields of features that Holdfast does not have to read responses, with the values that mean "disabled".

Only parameters that a write rejects are listed (`core/mounts/vault_parameters.py`), so the values are always true. An
ignored parameter is not reported: Terraform would plan a change whenever its configuration has another value.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.core.request import Response

_ROTATION = {"rotation_period": 0, "rotation_schedule": "", "rotation_window": 0}
_CLOUD = {**_ROTATION, "identity_token_audience": ""}
_LDAP = {"case_sensitive_names": False}

_FIELDS: Mapping[str, tuple[str, Mapping[str, Any]]] = {
    "aws": ("config/client", {**_CLOUD, "role_arn": ""}),
    "azure": ("config", _CLOUD),
    "gcp": ("config", _CLOUD),
    "kerberos": ("config/ldap", _LDAP),
    "ldap": ("config", {**_ROTATION, **_LDAP}),
}
"""The configuration path of each type of auth method, and its added fields."""

_AUTH_METHOD = re.compile(r"(?:.+/)?auth/")


def with_disabled_features(path: str, response: Response) -> Response:
    """Return a read's response with the fields that Vault would also have."""
    if response.data is None:
        return response
    added: dict[str, Any] = {}
    if response.mount_type not in ("kv", "cubbyhole", "token") and _AUTH_METHOD.match(path):
        config_path, fields = _FIELDS.get(response.mount_type, ("", {}))
        if path.endswith(f"/{config_path}"):
            added |= fields
    return msgspec.structs.replace(response, data={**added, **response.data}) if added else response
