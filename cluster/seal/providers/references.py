"""Resolves the `env://` and `file://` references in a provider's credentials, at each use."""

import msgspec

from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.cluster.seal.providers.credentials import BaseCredentials
from holdfast.common.references import resolve

_REFERABLE = ("token", "pin", "access_key", "secret_key", "session_token", "tenant_id", "client_id", "client_secret")


def with_references_resolved[Entry: BaseCredentials](credentials: Entry) -> Entry:
    """Return the entry with the current values of its `env://` and `file://` references. Raises ProviderError."""
    try:
        values = {name: resolve(value) for name in _REFERABLE if (value := getattr(credentials, name, ""))}
    except ValueError as error:
        raise ProviderError(Health.MISCONFIGURED, str(error)) from None
    return msgspec.structs.replace(credentials, **values)
