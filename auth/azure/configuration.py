"""The configuration of the `azure` auth method, and the rotation of its client secret."""

import os
from collections.abc import Callable
from datetime import datetime, timedelta
from functools import partial
from typing import Annotated, Any, NamedTuple
from urllib.parse import quote, urlencode

import msgspec
import structlog

from holdfast.auth.common import jwt_keys
from holdfast.auth.common.http_client import check_url, fetch_json, trust_of
from holdfast.auth.common.settings import Settings
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import Duration, HandlerContext, Integer, Redacted, StorageView, Text
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Subject, check_records
from holdfast.core.plugin.declared import no_effect, parameters, response, updated
from holdfast.core.plugin.fields import missing
from holdfast.core.plugin.forms import Password
from holdfast.core.plugin.helpers.credentials.key_rotation import KeyRotation
from holdfast.core.plugin.helpers.credentials.root_settings import (
    NO_SCHEDULED_ROTATION,
    NO_WORKLOAD_IDENTITY,
    DisableRotation,
    IdentityTokenTtl,
)
from holdfast.core.plugin.helpers.http_json import JsonResponse, Server
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.presentation import Format
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import InvalidArgument, Rejected

log = structlog.stdlib.get_logger(__name__)


class _Hosts(NamedTuple):
    login: str
    resource_manager: str
    graph: str


_CLOUDS = {
    "azurepubliccloud": _Hosts("login.microsoftonline.com", "management.azure.com", "graph.microsoft.com"),
    "azureusgovernmentcloud": _Hosts("login.microsoftonline.us", "management.usgovcloudapi.net", "graph.microsoft.us"),
    "azurechinacloud": _Hosts(
        "login.chinacloudapi.cn", "management.chinacloudapi.cn", "microsoftgraph.chinacloudapi.cn"
    ),
}

TENANT = "tenant"
"""The storage path of the tenant's domain name and ID."""

_SECRET_URLS = ("token_url", "resource_manager_url", "graph_url")
"""The endpoints that are sent the client secret, or a token that it has obtained."""

_VARIABLES = {"tenant_id": "AZURE_TENANT_ID", "resource": "AZURE_AD_RESOURCE", "environment": "AZURE_ENVIRONMENT"}
_CREDENTIAL_VARIABLES = {"client_id": "AZURE_CLIENT_ID", "client_secret": "AZURE_CLIENT_SECRET"}

_NO_RETRIES = no_effect("the client retries a failed login")
_SECRET_TTL_S = 4380 * 3600


class Config(Redacted, frozen=True, kw_only=True):
    """The mount's configuration. client_secret_key_id: the ID of a secret that rotate-root has created."""

    format: int = 1
    tenant_id: Annotated[
        str, Text("ID of the Microsoft Entra tenant. Required.", pattern="[0-9A-Za-z.-]*", rule="a tenant ID")
    ] = ""
    resource: Annotated[
        str, Text("Audience (aud) that tokens must have, such as https://vault.example.com. Required.")
    ] = ""
    environment: Annotated[
        str, Text("The cloud: AzurePublicCloud (the default), AzureUSGovernmentCloud or AzureChinaCloud.")
    ] = ""
    jwks_url: Annotated[str, Text("JWKS URL of the tenant, instead of the cloud's.")] = ""
    jwks_ca_pem: Annotated[
        str,
        Text("PEM-encoded CA certificates that verify jwks_url.", bytes_max=64 * 1024, value_format=Format.MULTILINE),
    ] = ""
    client_id: Annotated[
        str, Text("Client ID of an application that can read virtual machines. Needed for bound_locations.")
    ] = ""
    client_secret: Annotated[
        str,
        Password(
            "Client secret of the application. An update may omit it unless client_id or an endpoint other than"
            " jwks_url changes.",
        ),
    ] = ""
    client_secret_key_id: str = ""
    client_secret_expires: datetime | None = None
    """The expiry of that secret. It is only reported."""
    token_url: Annotated[str, Text("OAuth token endpoint for the application, instead of the cloud's.")] = ""
    resource_manager_url: Annotated[str, Text("URL of Azure Resource Manager, instead of the cloud's.")] = ""
    graph_url: Annotated[str, Text("URL of Microsoft Graph, for rotate-root, instead of the cloud's.")] = ""
    root_password_ttl: Annotated[int, Duration("How long a secret that rotate-root creates is valid.")] = _SECRET_TTL_S
    max_retries: Annotated[int, Integer(_NO_RETRIES, minimum=-1)] = 3
    max_retry_delay: Annotated[int, Duration(_NO_RETRIES)] = 60
    retry_delay: Annotated[int, Duration(_NO_RETRIES)] = 4
    disable_automated_rotation: DisableRotation = False
    identity_token_ttl: IdentityTokenTtl = 0

    def url(self, name: str) -> str:
        """Return the value of a URL parameter, or else the cloud's endpoint."""
        hosts = _CLOUDS[self.environment.lower() or "azurepubliccloud"]
        usual = {
            "jwks_url": f"{hosts.login}/{self.tenant_id}/discovery/keys",
            "token_url": f"{hosts.login}/{self.tenant_id}/oauth2/v2.0/token",
            "resource_manager_url": hosts.resource_manager,
            "graph_url": hosts.graph,
        }
        return getattr(self, name) or f"https://{usual[name]}"

    def keys(self) -> jwt_keys.Config:
        """Return the source of the tenant's signing keys."""
        return jwt_keys.Config(jwks_url=self.url("jwks_url"), ca_pem=self.jwks_ca_pem, algorithms=("RS256",))


_PARAMETERS = parameters(Config)


async def effective_config(view: StorageView, config: Config, *, vault_mode: bool) -> Config:
    """Return what logins use: in Vault mode, the node's variables supply the parameters that the mount lacks.

    Raises InvalidArgument if the result is incomplete.
    """
    if vault_mode:
        takes_credentials = _takes_node_credentials(config) and await cloud_identity.is_allowed(view)
        variables = _VARIABLES | _CREDENTIAL_VARIABLES if takes_credentials else _VARIABLES
        values = {name: getattr(config, name) or os.environ.get(variable, "") for name, variable in variables.items()}
        config = msgspec.structs.replace(config, **values)
    for name in ("tenant_id", "resource"):
        if not getattr(config, name):
            raise missing(_PARAMETERS[name], name)
    _check_cloud(config)
    return config


def _takes_node_credentials(config: Config) -> bool:
    """The node's secret is never sent to a custom endpoint, nor for another application."""
    if config.token_url or config.resource_manager_url:
        return False
    return config.client_id in ("", os.environ.get(_CREDENTIAL_VARIABLES["client_id"], config.client_id))


def _check_cloud(config: Config) -> None:
    if config.environment and config.environment.lower() not in _CLOUDS:
        raise InvalidArgument(
            "environment must be AzurePublicCloud, AzureUSGovernmentCloud or AzureChinaCloud", field="environment"
        )


def access_token(config: Config, api: str = "resource_manager_url") -> str:
    """Obtain the configured application's access token for an API. Blocks. Raises Unavailable."""
    body = urlencode(
        {
            "grant_type": "client_credentials",
            "client_id": config.client_id,
            "client_secret": config.client_secret,
            "scope": f"{config.url(api).rstrip('/')}/.default",
        }
    )
    form = (("Content-Type", "application/x-www-form-urlencoded"),)
    token = fetch_json("Azure", config.url("token_url"), "", body, form).get("access_token")
    if not isinstance(token, str):
        raise Rejected("Azure returned no access token for client_id")
    return token


async def _from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    config = updated(before or Config, {**ctx.data, "client_secret": None})
    _check_cloud(config)
    await effective_config(view, config, vault_mode=ctx.vault_mode)
    names = ("client_id", *_SECRET_URLS)
    secret = ctx.data["client_secret"] or ""
    if not secret and all(getattr(before, name, None) == getattr(config, name) for name in names):
        secret = config.client_secret
    if secret != config.client_secret:
        config = msgspec.structs.replace(
            config, client_secret=secret, client_secret_key_id="", client_secret_expires=None
        )
    for name in ("jwks_url", *_SECRET_URLS):
        check_url(config.url(name), name)
    trust_of(config.jwks_ca_pem, "jwks_ca_pem")
    view.delete("keys")
    view.delete(TENANT)
    return config


def _response(config: Config) -> dict[str, Any]:
    nanoseconds = {name: getattr(config, name) * 10**9 for name in ("max_retry_delay", "retry_delay")}  # as in Vault
    return {**NO_SCHEDULED_ROTATION, **NO_WORKLOAD_IDENTITY, **response(config), **nanoseconds}


SETTINGS = Settings(
    Config,
    _PARAMETERS,
    _from_request,
    _response,
    help="Configure the Azure tenant and its signing keys.",
    deletes=True,
    merges=True,
)


def _secret_id(config: Config) -> str:
    """Return the client secret's ID or, if that is unknown, its first characters, which Graph lists as its hint."""
    return config.client_id and (config.client_secret_key_id or config.client_secret[:3])


def _application_api(config: Config, until: Deadline) -> Callable[..., JsonResponse]:
    url = f"{config.url('graph_url').rstrip('/')}/v1.0/applications(appId='{quote(config.client_id, safe='')}')"
    headers = {"Authorization": f"Bearer {access_token(config, 'graph_url')}"}
    return partial(Server("Microsoft Graph", url, headers=headers).ask, until=until)


def _create_secret(config: Config, now: datetime, until: Deadline) -> Config:
    expires_at = now + timedelta(seconds=config.root_password_ttl or _SECRET_TTL_S)
    body = {"passwordCredential": {"displayName": "holdfast", "endDateTime": expires_at.isoformat()}}
    created = _application_api(config, until)("POST", "/addPassword", body).data
    if not isinstance(created, dict) or not (created.get("secretText") and created.get("keyId")):
        raise Rejected("Microsoft Graph returned no secret: the current secret remains in use")
    return msgspec.structs.replace(
        config,
        client_secret=created["secretText"],
        client_secret_key_id=created["keyId"],
        client_secret_expires=expires_at,
    )


def _delete_secret(config: Config, secret_id: str, now: datetime, until: Deadline) -> None:  # noqa: ARG001
    ask = _application_api(config, until)
    matches = [
        secret["keyId"]
        for secret in (ask("GET", "").data or {}).get("passwordCredentials") or ()
        if secret_id in (secret.get("keyId"), secret.get("hint")) and secret["keyId"] != config.client_secret_key_id
    ]
    if len(matches) > 1:  # not retried: once the operator has deleted the right one, another would match alone
        log.warning(
            "root_rotation_failed",
            problem="several secrets of the application begin like the previous one, so delete it in Entra ID",
        )
    elif matches:
        ask("POST", "/removePassword", {"keyId": matches[0]})


def _inspect_secret(context: AttentionContext, _name: str, config: Config) -> list[Item]:
    return context.check_expiry(Subject.singleton(Kind.ROOT_CREDENTIAL, "config"), config.client_secret_expires)


ROTATION = KeyRotation("config", Config, _secret_id, _create_secret, _delete_secret, method="azure")
CHECKS = (
    *ROTATION.removals.attention(),
    check_records("config", Config, _inspect_secret),
    check_trusted("config", Config, lambda config: config.jwks_ca_pem),
)
