"""The GCP engine's stored records. The layout of the mount's view:

config/root                   the engine's credentials (`Config`)
roleset/<name>                a service account that the engine created (`Account`)
static-account/<name>         an existing service account (`Account`)
impersonated-account/<name>   a service account that the engine impersonates (`Impersonated`)
doomed/<id>                   in old data, an obligation (`PendingDeletion`)
prior-grants/<digest>         see `prior_grants.py`
key-id/<fingerprint>          the id of a leased key
due/<slot>/<what>             see `core/plugin/helpers/due_index.py`
"""

from datetime import datetime
from typing import Annotated

import msgspec

from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import Duration, StorageView, Text
from holdfast.core.plugin.helpers.credentials.root_settings import DisableRotation, FederatedIdentity, IdentityTokenTtl
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.records import find
from holdfast.engines.gcp.client import DEFAULT_SCOPES, ENDPOINT, ApiContext
from holdfast.engines.gcp.keys import NODE_IDENTITY, Credentials
from holdfast.proto.errors import FailedPrecondition

CONFIG, ROLESETS, STATIC, IMPERSONATED, DOOMED = (
    "config/root",
    "roleset",
    "static-account",
    "impersonated-account",
    "doomed",
)

KEY_IDS = "key-id"

TOKEN, KEY = "access_token", "service_account_key"

PROPAGATION_S = 60
"""The time allowed for a new key to propagate within Google Cloud, in seconds."""

CONSISTENT_AFTER_S = 600
"""The age in seconds after which a resource that Google does not find is assumed not to exist. Google documents
propagation delays of a minute or more."""


PENDING_CONFIG = "pending-config"
"""The storage path of `PendingConfig`."""


class PendingConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The settings besides the credentials. They are a record of their own until credentials are written."""

    format: int = 1
    endpoint: Annotated[
        str, Text("A private endpoint for Google's APIs, such as https://{service}-mine.p.googleapis.com.")
    ] = ENDPOINT
    ttl: Annotated[int, Duration("The default TTL of service account keys.")] = 0
    max_ttl: Annotated[int, Duration("The maximum TTL of service account keys, including renewals.")] = 0
    disable_automated_rotation: DisableRotation = False
    identity_token_ttl: IdentityTokenTtl = 0
    service_account_email: FederatedIdentity = ""


class Config(PendingConfig, frozen=True, kw_only=True):
    """The configuration, with Vault's fields.

    previous: the credentials before the last rotation.
    propagated_at: the Unix time until which `previous` is used, while the new key propagates.
    """

    credentials: Credentials
    previous: Credentials | None = None
    propagated_at: float = msgspec.field(default=0, name="known")

    def api_context(self, now: datetime) -> ApiContext:
        """Return the credentials and endpoint to use at this time."""
        credentials = (
            self.previous if self.previous is not None and now.timestamp() < self.propagated_at else self.credentials
        )
        return ApiContext(credentials=credentials, endpoint=self.endpoint, now=now)


class Account(msgspec.Struct, frozen=True, kw_only=True):
    """A roleset or static account. `project` is set for rolesets. The private key is used to request access tokens."""

    format: int = 1
    email: str
    project: str = ""
    secret_type: str = TOKEN
    bindings: str = ""
    token_scopes: tuple[str, ...] = DEFAULT_SCOPES
    private_key: str = ""
    private_key_id: str = ""

    def __repr__(self) -> str:
        return "<Account>"


class Impersonated(msgspec.Struct, frozen=True, kw_only=True):
    """A service account that the engine impersonates. `ttl` is in seconds."""

    format: int = 1
    service_account_email: str
    token_scopes: tuple[str, ...] = DEFAULT_SCOPES
    ttl: int = 3600


class PendingDeletion(msgspec.Struct, frozen=True, kw_only=True):
    """A scheduled deletion of an account's `bindings`, its key with the fingerprint `key`, or the `whole` account.

    key_id: the id of that key, if the upload returned one.
    search_until: the Unix time until which the deletion is repeated if the key or account is not found.
    writing_until: the Unix time until which a write may still store these resources and cancel the deletion.
    """

    format: int = 1
    email: str
    bindings: str = ""
    key: str = ""
    whole: bool = False
    key_id: str = ""
    search_until: float = 0
    writing_until: float = 0


async def load_config(view: StorageView, *, allows_node: bool = False) -> Config:
    """Return the configuration. Raises FailedPrecondition if the engine has no credentials.

    allows_node: without credentials, use the node's own identity if the endpoint is Google's. Renewal and cleanup
        always do, so that what was issued is removed after the mount has lost that right.
    """
    config = await find(view, CONFIG, Config)
    if config is None and allows_node:
        pending = await find(view, PENDING_CONFIG, PendingConfig) or PendingConfig()
        if pending.endpoint == ENDPOINT:
            return Config(**msgspec.structs.asdict(pending), credentials=NODE_IDENTITY)
    if config is None:
        raise FailedPrecondition(
            "no credentials are configured: write a service account key to config", details=MISSING_PREREQUISITE
        )
    return config


async def load_config_for_issuing(view: StorageView, *, vault_mode: bool) -> Config:
    """Like `load_config`. It uses the node's identity only in Vault mode, and in a namespace that may."""
    config = await load_config(view, allows_node=vault_mode)
    if config.credentials is NODE_IDENTITY:
        await cloud_identity.require(view)
    return config
