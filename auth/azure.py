"""`azure`: a managed identity of Azure logs in with the token that Azure has signed for it. Names and meanings are
Vault's; what a resource is, the token says itself. Azure's API is asked where it runs, for roles that want to know.

config         the tenant, and where its keys are
keys           those that were fetched
roles/<name>   which identities, and what their tokens are like
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any
from urllib.parse import quote, urlencode

import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import ask, check_url, trust_of
from holdfast.auth.common.rejections import Refused, login_path
from holdfast.auth.common.roles import AnyRole, Roles
from holdfast.auth.common.settings import Settings
from holdfast.core.plugin import (
    Field,
    HandlerContext,
    Login,
    PathSpec,
    Redacted,
    StorageView,
    Text,
    Texts,
)
from holdfast.proto.errors import InvalidArgument, Unavailable

_REFUSED = "the token is not one of an identity that this role takes, or it has ended"
_PEM_BYTES_MAX = 64 * 1024

_MACHINES = ("microsoft.compute/virtualmachines", "microsoft.compute/virtualmachinescalesets")
_API_VERSION = "2024-07-01"

_RESOURCE = re.compile(
    r"/subscriptions/([^/]+)/resourcegroups/([^/]+)/providers/([^/]+/[^/]+)/([^/]+)(?:/.*)?", re.IGNORECASE
)

_CONFIG: Mapping[str, Field] = {
    "tenant_id": Text("The tenant's id.", required=True, pattern="[0-9A-Za-z.-]+", rule="an id"),
    "resource": Text("What tokens must be for (aud), such as https://vault.example.com.", required=True),
    "jwks_url": Text(
        "Where its keys are (RFC 7517), such as https://login.microsoftonline.com/TENANT/discovery/keys.", required=True
    ),
    "jwks_ca_pem": Text("Whom to trust in asking there.", bytes_max=_PEM_BYTES_MAX),
    "client_id": Text("An application that may read machines, for bound_locations."),
    "client_secret": Text("Its secret; stays while the id and both URLs do.", secret=True),
    "token_url": Text("Where it gets a token, such as https://login.microsoftonline.com/TENANT/oauth2/v2.0/token."),
    "resource_manager_url": Text("Where machines are known, such as https://management.azure.com."),
}
_LOCATES = ("client_id", "client_secret", "token_url", "resource_manager_url")
_ROLE: Mapping[str, Field] = {
    "bound_service_principal_ids": Texts("The identity's object id (oid), one of these; * for any.", default=None),
    "bound_group_ids": Texts("One of its groups.", default=None),
    "bound_subscription_ids": Texts("The subscription that its resource is in, one of these.", default=None),
    "bound_resource_groups": Texts("The resource's group, one of these.", default=None),
    "bound_scale_sets": Texts("The scale set that it is, one of these.", default=None),
    "bound_locations": Texts("Where its machine runs, one of these, such as westeurope.", default=None),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("The role.", required=True),
    "jwt": Text("The token.", bytes_max=_PEM_BYTES_MAX, required=True, secret=True),
    **{
        name: Text("Taken for the sake of clients: the token says it.")
        for name in ("subscription_id", "resource_group_name", "vm_name", "vmss_name", "resource_id")
    },
}


_GROUPS = ":groups"
"""Under which name it is known in which groups of its role a login was."""


class Config(Redacted, frozen=True, kw_only=True):
    """See _CONFIG."""

    format: int = 1
    tenant_id: str
    resource: str
    jwks_url: str
    jwks_ca_pem: str = ""
    client_id: str = ""
    client_secret: str = ""
    token_url: str = ""
    resource_manager_url: str = ""

    def keys(self) -> key_source.Config:
        """Where they are."""
        return key_source.Config(jwks_url=self.jwks_url, ca_pem=self.jwks_ca_pem, algorithms=("RS256",))


class Role(AnyRole, frozen=True, kw_only=True):
    """See _ROLE."""

    bound_service_principal_ids: tuple[str, ...] = ()
    bound_group_ids: tuple[str, ...] = ()
    bound_subscription_ids: tuple[str, ...] = ()
    bound_resource_groups: tuple[str, ...] = ()
    bound_scale_sets: tuple[str, ...] = ()
    bound_locations: tuple[str, ...] = ()


class AzureMethod:
    """See the module."""

    help = "Logins of managed identities of Azure."

    kind = "auth"

    type = "azure"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs an identity in."),
        )

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins: by what the token of the login said, and the role as it is now."""
        return await _ROLES.login_now(metadata, view, _check)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await _SETTINGS.load(view)
    role = await _ROLES.admitting(ctx, view, name)
    said = await key_source.verified_claims(ctx, view, config.keys(), ctx.data["jwt"].strip())
    wanted = claims.Role(bound_audiences=(config.resource,), user_claim="sub", groups_claim="groups")
    claims.check(wanted, said, "", ctx.now)
    tenant = config.tenant_id.lower()
    issuer = str(said.get("iss", "")).lower().rstrip("/").removesuffix("/v2.0")
    if str(said.get("tid", "")).lower() != tenant or not issuer.endswith(
        f"/{tenant}"
    ):  # all tenants have the same keys
        raise Refused("tid or iss is another tenant")
    groups = claims.groups(wanted, said) or ()
    metadata = {"role": name, "oid": str(said.get("oid", "")), **_resource(said)}
    known = {_GROUPS: " ".join(one for one in groups if one.lower() in _lower(role.bound_group_ids))}
    if role.bound_locations:
        metadata["location"] = await _located(ctx, view, config, metadata)
    _check(role, metadata | known)
    who = claims.user(wanted, said)
    login = role.params.login(who, display_name=who, metadata=metadata, known=known)
    return msgspec.structs.replace(login, groups=groups)


def _resource(said: Mapping[str, Any]) -> Mapping[str, str]:
    """What a token says of the resource that the identity belongs to: a machine's own names that, one that several have
    names itself, and the machine beside it."""
    found = _RESOURCE.fullmatch(str(said.get("xms_az_rid") or said.get("xms_mirid") or ""))
    if found is None:
        return {}
    subscription, group, kind, name = (part.lower() for part in found.groups())
    return {"subscription_id": subscription, "resource_group_name": group, "resource_type": kind, "resource_name": name}


async def _located(ctx: HandlerContext, view: StorageView, config: Config, metadata: Mapping[str, str]) -> str:
    """Where a machine or a scale set runs. Raises Refused, and Unavailable."""
    if not all(getattr(config, name) for name in _LOCATES):
        raise Refused(f"Azure has to be asked where it runs: write {', '.join(_LOCATES)} to config")
    kind = metadata.get("resource_type", "")
    if kind not in _MACHINES:
        raise Refused("bound_locations is for machines and scale sets, and the token is of something else")
    asking = await view.parsed("config", key_source.Asking)
    token = await asking.provider(ctx, access_token, config)
    place = (
        f"{config.resource_manager_url.rstrip('/')}/subscriptions/{quote(metadata['subscription_id'])}/resourceGroups/"
        f"{quote(metadata['resource_group_name'])}/providers/{kind}/{quote(metadata['resource_name'])}"
    )
    return str(await ctx.compute(location, place, token))


def access_token(config: Config) -> str:
    """Of the application that asks. Blocks. Raises Unavailable."""
    body = urlencode(
        {
            "grant_type": "client_credentials", "client_id": config.client_id, "client_secret": config.client_secret,
            "scope": f"{config.resource_manager_url.rstrip('/')}/.default",
        }
    )  # fmt: skip
    form = (("Content-Type", "application/x-www-form-urlencoded"),)
    found = ask("Azure", config.token_url, "", body, form).get("access_token")
    if not isinstance(found, str):
        raise Unavailable("Azure gives no token for client_id")
    return found


def location(place: str, token: str) -> str:
    """Where a resource runs; "" for one that is not there. Blocks. Raises Unavailable."""
    headers = (("Authorization", f"Bearer {token}"),)
    return _plain(str(ask("Azure", f"{place}?api-version={_API_VERSION}", "", "", headers, (404,)).get("location", "")))


def _plain(place: str) -> str:
    """A location as Azure's API has it: West Europe is westeurope."""
    return place.replace(" ", "").lower()


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise Refused unless a role takes an identity."""
    principals = role.bound_service_principal_ids
    if principals and metadata["oid"].lower() not in _lower(principals) and principals != ("*",):
        raise Refused("bound_service_principal_ids leaves it out")
    if (
        role.bound_group_ids
        and _GROUPS in metadata
        and not _lower(role.bound_group_ids) & _lower(metadata[_GROUPS].split())
    ):
        raise Refused("bound_group_ids holds none of its groups")
    if role.bound_locations and metadata.get("location", "") not in map(_plain, role.bound_locations):
        raise Refused("bound_locations leaves it out")
    scale_set = metadata.get("resource_type") == "microsoft.compute/virtualmachinescalesets"
    for member, value in (
        ("bound_subscription_ids", metadata.get("subscription_id")),
        ("bound_resource_groups", metadata.get("resource_group_name")),
        ("bound_scale_sets", metadata.get("resource_name") if scale_set else None),
    ):
        allowed = _lower(getattr(role, member))
        if allowed and value not in allowed:
            raise Refused(f"{member} leaves it out")


def _lower(ids: Iterable[str]) -> set[str]:
    """Ids and names as Azure compares them."""
    return {one.lower() for one in ids}


def _check_role(role: Role) -> Sequence[str]:
    if not any(getattr(role, name) for name in _ROLE):
        raise InvalidArgument(
            "the role would take every identity of the tenant: bind it, such as by bound_service_principal_ids",
            field="bound_service_principal_ids",
        )
    return ()


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    config = Config(**{name: ctx.data[name] for name in _CONFIG})
    places = ("client_id", "token_url", "resource_manager_url")
    same = all(getattr(before, name, None) == getattr(config, name) for name in places)
    if before is not None and same and not config.client_secret:
        config = msgspec.structs.replace(config, client_secret=before.client_secret)
    for name in ("token_url", "resource_manager_url"):
        if getattr(config, name):
            check_url(getattr(config, name), name)
    check_url(config.jwks_url, "jwks_url")
    trust_of(config.jwks_ca_pem, "jwks_ca_pem")
    view.delete("keys")
    return config


def _shown(config: Config) -> dict[str, Any]:
    return {name: getattr(config, name) for name in _CONFIG if name != "client_secret"}


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="The tenant, and where its keys are.", deletes=True, stays=_shown
)
_ROLES = Roles(Role, _ROLE, _check_role)
