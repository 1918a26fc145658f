"""Azure: the configuration with its client secret, and the roles."""

from __future__ import annotations

from collections.abc import Iterator

from holdfast.client.migration.snapshot.errors import Unsupported
from holdfast.client.migration.snapshot.fields import Fields
from holdfast.client.migration.snapshot.scope import Scope, Step
from holdfast.client.migration.snapshot.translators.auth.common import translate_config, translate_roles

_HOSTS = {
    "azurepubliccloud": ("login.microsoftonline.com", "management.azure.com"),
    "azureusgovernmentcloud": ("login.microsoftonline.us", "management.usgovcloudapi.net"),
    "azurechinacloud": ("login.chinacloudapi.cn", "management.chinacloudapi.cn"),
}
"""The hosts of Microsoft Entra and of Azure Resource Manager, for each value of `environment`."""


def translate(scope: Scope) -> Iterator[Step]:
    """Yield the configuration and the roles."""
    yield from translate_config(scope, convert_config)
    yield from translate_roles(scope, _role)


def convert_config(fields: Fields) -> None:
    """Convert the configuration, with the endpoints that Vault derives from `environment` made explicit."""
    hosts = _HOSTS.get((fields.take("environment") or "AzurePublicCloud").lower())
    if hosts is None:
        raise Unsupported("the Azure environment is unknown: write the configuration with explicit endpoints")
    fields.copy_if_set("tenant_id", "resource", "client_id", "client_secret")
    tenant_url = f"https://{hosts[0]}/{fields.take('tenant_id')}"
    fields.parameters |= {
        "jwks_url": f"{tenant_url}/discovery/keys",
        "token_url": f"{tenant_url}/oauth2/v2.0/token",
        "resource_manager_url": f"https://{hosts[1]}",
    }
    fields.ignore("max_retries", "max_retry_delay", "retry_delay", "identity_token_ttl")
    fields.ignore("root_password_ttl", "root_password_expiration_date", "client_secret_key_id")
    # After rotate-root, the previous secret stays valid until Vault switches to the new one.
    fields.ignore(*(f"new_client_secret{suffix}" for suffix in ("", "_created", "_expiration_date", "_key_id")))


def _role(fields: Fields) -> None:
    fields.copy_if_set("bound_service_principal_ids", "bound_group_ids", "bound_subscription_ids")
    fields.copy_if_set("bound_resource_groups", "bound_scale_sets", "bound_locations")
