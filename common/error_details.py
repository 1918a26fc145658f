"""What distinguishes errors of one class, for the node that raises them and for the client that explains them."""

from __future__ import annotations

from collections.abc import Mapping

from holdfast.common.kv_paths import NO_SECRET
from holdfast.proto.errors import NotFound

LOGIN_METHOD = "refused_by"
"""The detail that holds the auth method's type when Unauthenticated refers to a login, not to a token."""

DENIED_BY_POLICIES: Mapping[str, str] = {"denied_by": "policies"}
"""The details of a PermissionDenied that another policy would resolve, unlike a lockout or a missing MFA code."""


def missing_secret() -> NotFound:
    """Return the error for a secret that does not exist. It has no details: to a gateway, those mean "no route"."""
    return NotFound(NO_SECRET, field="path")


def is_missing_secret(error: NotFound) -> bool:
    """Return whether the secret itself is missing, and not a version, a mount or a namespace."""
    return error.field == "path"
