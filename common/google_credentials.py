"""Parses Google's credentials files with its SDK, which is an optional dependency."""

import importlib
from collections.abc import Mapping
from typing import Any

_CREDENTIAL_TYPES = {
    "service_account": ("google.oauth2.service_account", "from_service_account_info"),
    "authorized_user": ("google.oauth2.credentials", "from_authorized_user_info"),
    "impersonated_service_account": ("google.auth.impersonated_credentials", "from_impersonated_service_account_info"),
    "aws": ("google.auth.aws", "from_info"),
    "pluggable": ("google.auth.pluggable", "from_info"),
    "identity_pool": ("google.auth.identity_pool", "from_info"),
}
"""The module and constructor for each type of credentials. The SDK's general loader is deprecated."""


def parse_credentials(info: Mapping[str, Any]) -> Any:
    """Create credentials from the contents of a credentials file, without any request."""
    kind = info.get("type", "service_account")
    if kind == "external_account":  # workload identity federation
        source = info["credential_source"]
        kind = "aws" if "environment_id" in source else "pluggable" if "executable" in source else "identity_pool"
    module, constructor = _CREDENTIAL_TYPES[kind]
    return getattr(importlib.import_module(module).Credentials, constructor)(info)
