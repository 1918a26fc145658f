"""The configuration of the `gcp` auth method, and the rotation of its service account key."""

import base64
import re
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import partial
from typing import Annotated, Any

import msgspec

from holdfast.auth.common.alias_fields import AliasFields
from holdfast.auth.common.http_client import check_http_url
from holdfast.auth.common.rejections import LoginRejected
from holdfast.auth.common.settings import Settings
from holdfast.auth.gcp.instances import CLOUD_SCOPE, COMPUTE_SCOPE, Credentials, access_token, read_credentials
from holdfast.common.insecure import url_risks
from holdfast.core.namespaces import cloud_identity
from holdfast.core.outbound.shared_fetch import SharedFetch
from holdfast.core.plugin import Field, HandlerContext, IfEmpty, Object, StorageView, Text
from holdfast.core.plugin.declared import Written, parameters, response, updated
from holdfast.core.plugin.forms import Defaulted, JsonText
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.core.plugin.helpers.credentials.key_rotation import KeyRotation
from holdfast.core.plugin.helpers.credentials.root_settings import (
    NO_SCHEDULED_ROTATION,
    NO_WORKLOAD_IDENTITY,
    DisableRotation,
    FederatedIdentity,
    IdentityTokenTtl,
)
from holdfast.core.plugin.helpers.http_json import JsonResponse, Server, quoted
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import InvalidArgument, Rejected

_ENDPOINTS = {
    "api": "https://www.googleapis.com",
    "compute": "https://compute.googleapis.com",
    "iam": "https://iam.googleapis.com",
    "crm": "https://cloudresourcemanager.googleapis.com",
}
_HTTPS = "https://"
_WITHOUT_SCHEME = re.compile(r"([\w.-]+|\[[0-9A-Fa-f:.]+\])(:[0-9]+)?(/.*)?")

_IAM_METADATA = ("project_id", "role", "service_account_id", "service_account_email")
_GCE_METADATA = (
    *("instance_creation_timestamp", "instance_id", "instance_name", "project_id", "project_number", "role"),
    *("service_account_id", "service_account_email", "zone"),
)


def _alias_fields(kind: str, usual: tuple[str, ...]) -> Field:
    return AliasFields(
        f"Fields to copy to the entity alias metadata in {kind} logins.",
        choices=("default", *usual),
        usual=usual,
        if_empty=IfEmpty.NOTHING,
    )


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """The mount's configuration. api, compute, iam, crm: the entries of custom_endpoint."""

    format: int = 1
    api: str = ""
    compute: str = ""
    iam: str = ""
    crm: str = ""
    without_scheme: tuple[str, ...] = ()
    """The endpoints that were written as HOST or HOST:PORT. They are stored as URLs."""
    credentials: Credentials | None = None
    iam_alias: Annotated[
        str,
        Defaulted("Source of the entity alias for iam roles.", choices=("role_id", "unique_id"), fallback="role_id"),
    ] = "role_id"
    gce_alias: Annotated[
        str,
        Defaulted("Source of the entity alias for gce roles.", choices=("role_id", "instance_id"), fallback="role_id"),
    ] = "role_id"
    iam_metadata: Annotated[tuple[str, ...], _alias_fields("iam", _IAM_METADATA)] = _IAM_METADATA
    gce_metadata: Annotated[tuple[str, ...], _alias_fields("gce", _GCE_METADATA)] = _GCE_METADATA
    disable_automated_rotation: DisableRotation = False
    identity_token_ttl: IdentityTokenTtl = 0
    service_account_email: FederatedIdentity = ""
    written: Written = ()

    def endpoint(self, service: str) -> str:
        """Return the base URL of one of Google's APIs."""
        return str(getattr(self, service) or _ENDPOINTS[service]).rstrip("/")

    @property
    def has_default_endpoints(self) -> bool:
        """Whether every API that is sent an access token is Google's own."""
        return all(self.endpoint(service) == _ENDPOINTS[service] for service in ("compute", "iam", "crm"))

    def alias_metadata(self, role_type: str, metadata: Mapping[str, str]) -> dict[str, str] | None:
        """Return the part of a login's metadata that its entity alias gets, or None for all of it."""
        name = f"{role_type}_metadata"
        if (keys := getattr(self, name)) == getattr(Config(), name):
            return None
        return {key: metadata[key] for key in keys if key in metadata}


_PARAMETERS: Mapping[str, Field] = {
    "custom_endpoint": Object(
        "Base URLs that replace those of Google's public APIs. The default scheme is https. An omitted entry keeps its"
        " value.",
        pairs=True,
        members={
            "api": Text("The API that serves the JWT signing keys.", default=None),
            "compute": Text("The Compute Engine API, for looking up instances.", default=None),
            "iam": Text("The IAM API, for looking up service accounts and for config/rotate-root.", default=None),
            "crm": Text("The Resource Manager API, for add_group_aliases.", default=None),
        },
    ),
    "credentials": JsonText(
        "JSON key file of the service account that calls these APIs.",
        secret=True,
        default=None,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "google_certs_endpoint": Text("Ignored, as in Vault.", deprecated="custom_endpoint"),
    **parameters(Config),
}


async def _from_request(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    before = before or Config()
    sent = {name: url for name, url in (ctx.data["custom_endpoint"] or {}).items() if url is not None}
    hosts = {name for name, url in sent.items() if _WITHOUT_SCHEME.fullmatch(url)}
    urls = {
        name: url and check_http_url(_HTTPS + url if name in hosts else url, "custom_endpoint")
        for name, url in sent.items()
    }
    without_scheme = tuple(sorted(hosts | (set(before.without_scheme) - sent.keys())))
    config = msgspec.structs.replace(updated(before, ctx.data), without_scheme=without_scheme, **urls)
    if (text := ctx.data["credentials"]) is not None:
        config = msgspec.structs.replace(config, credentials=read_credentials(text) if text else None)
    elif config.credentials and any(config.endpoint(name) != before.endpoint(name) for name in sent.keys() - {"api"}):
        raise InvalidArgument(
            "credentials is missing: send it whenever the compute, iam or crm endpoint changes", field="credentials"
        )
    view.delete("google")
    async for name in scan(view, "accounts"):
        view.delete(f"accounts/{name}")
    return config


def _response(config: Config) -> dict[str, Any]:
    data = {**NO_SCHEDULED_ROTATION, **NO_WORKLOAD_IDENTITY, **response(config)}
    if urls := {name: url for name in _ENDPOINTS if (url := getattr(config, name))}:
        data["custom_endpoint"] = urls | {name: urls[name].removeprefix(_HTTPS) for name in config.without_scheme}
    names = ("client_email", "client_id", "private_key_id", "project_id")
    return data | {name: value for name in names if (value := getattr(config.credentials, name, ""))}


SETTINGS = Settings(
    Config,
    _PARAMETERS,
    _from_request,
    _response,
    help="Configure the Google API endpoints, the credentials and the entity aliases.",
    merges=True,
    vault_default=Config,
    risks=lambda config: url_risks("custom_endpoint", *map(config.endpoint, _ENDPOINTS)),
)


async def load_config(view: StorageView) -> Config:
    """Return the configuration, or the defaults if none has been written. Raises FailedPrecondition."""
    return Config() if await view.get("config") is None else await SETTINGS.load(view)


class _TokenRequests:
    """This process's requests for access tokens. A configuration change resets them."""

    bytes_max = 64 * 1024
    """Lets `StorageView.parsed` cache this for a configuration that has a key."""

    def __init__(self, _config: bytes | None) -> None:
        self.by_scope = {scope: SharedFetch[str]("token") for scope in (COMPUTE_SCOPE, CLOUD_SCOPE)}


async def shared_access_token(ctx: HandlerContext, view: StorageView, config: Config, scope: str) -> str:
    """Return the access token that the mount's requests share. Raises LoginRejected and Unavailable."""
    if config.credentials is None and not (ctx.vault_mode and config.has_default_endpoints):
        raise LoginRejected("a lookup needs Google's API: write credentials to config")
    if config.credentials is None and not await cloud_identity.is_allowed(view):
        raise LoginRejected(cloud_identity.NOT_ALLOWED)
    request = (await view.parsed("config", _TokenRequests)).by_scope[scope]
    if config.credentials is None:
        return await request.get(ctx.now, node_identity.google_token, (scope,), int(ctx.now.timestamp()))
    return await request.get(ctx.now, access_token, config.credentials, ctx.now, scope)


def _keys_api(config: Config, now: datetime, until: Deadline) -> Callable[..., JsonResponse]:
    assert config.credentials is not None
    token = access_token(config.credentials, now, CLOUD_SCOPE)
    keys = f"{config.endpoint('iam')}/v1/projects/-/serviceAccounts{quoted(config.credentials.client_email)}/keys"
    return partial(Server("Google Cloud", keys, headers={"Authorization": f"Bearer {token}"}).ask, until=until)


def _create_key(config: Config, now: datetime, until: Deadline) -> Config:
    assert config.credentials is not None
    created = _keys_api(config, now, until)("POST", "", {}).data
    try:
        key = read_credentials(base64.b64decode(created["privateKeyData"]).decode())
    except KeyError, TypeError, ValueError, InvalidArgument:
        raise Rejected("Google Cloud returned no usable key: the current key remains in use") from None
    credentials = msgspec.structs.replace(
        config.credentials, private_key=key.private_key, private_key_id=key.private_key_id
    )
    return msgspec.structs.replace(config, credentials=credentials)


def _delete_key(config: Config, key_id: str, now: datetime, until: Deadline) -> None:
    _keys_api(config, now, until)("DELETE", quoted(key_id), taken=(404,))


ROTATION = KeyRotation(
    "config",
    Config,
    lambda config: config.credentials.private_key_id if config.credentials else "",
    _create_key,
    _delete_key,
    "private_key_id",
    method="gcp",
)
