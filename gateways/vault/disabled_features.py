"""Adds the fields of features that Holdfast does not have to read responses, with the values that mean "disabled".

Only parameters that a write rejects are listed (`core/mounts/vault_parameters.py`), so the values are always true. An
ignored parameter is not reported: Terraform would plan a change whenever its configuration has another value.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.request import Response

_ROTATION = {"rotation_period": 0, "rotation_schedule": "", "rotation_window": 0}
_CLOUD = {**_ROTATION, "identity_token_audience": ""}
_LDAP = {"case_sensitive_names": False}

_FIELDS: Sequence[tuple[Routes, Mapping[str, Any]]] = (
    (Routes("auth/aws: config/client"), {**_CLOUD, "role_arn": ""}),
    (Routes("auth/azure: config", "auth/gcp: config"), _CLOUD),
    (Routes("auth/kerberos: config/ldap"), _LDAP),
    (Routes("auth/ldap: config"), {**_ROTATION, **_LDAP}),
)


def with_disabled_features(route: ResolvedRoute, response: Response) -> Response:
    """Return a read's response with the fields that Vault would also have."""
    for routes, fields in _FIELDS:
        if response.data is not None and route in routes:
            return msgspec.structs.replace(response, data={**fields, **response.data})
    return response
