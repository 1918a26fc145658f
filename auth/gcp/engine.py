"""`gcp`: a service account or an instance of Google Cloud logs in with a signed token. Names and meanings are Vault's;
what an instance is, its token says itself. Google's API is asked for keys, and for labels and groups where a role wants
them (`instances.py`).

config           where keys are, and whose identity a login is
google           Google's own keys
accounts/<id>    those of a service account
roles/<name>     which accounts or instances, and what their tokens are like
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import quote

import jwt
import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import check_url
from holdfast.auth.common.rejections import Refused, login_path
from holdfast.auth.common.roles import AnyRole, Roles
from holdfast.auth.common.settings import Settings
from holdfast.auth.gcp import instances as gcp_instances
from holdfast.auth.gcp.instances import Credentials
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Login,
    Object,
    PathSpec,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import JsonText
from holdfast.core.plugin.names import scan
from holdfast.proto.errors import InvalidArgument, Unavailable

_REFUSED = "the token is not one of an account or instance that this role takes, or it has ended"

_DOMAIN = ".iam.gserviceaccount.com"
ISSUERS = ("https://accounts.google.com", "accounts.google.com")

MAX_EXP_S = 15 * 60
"""How long a service account's own token may be valid where the role does not say, in seconds."""

_CONFIG: Mapping[str, Field] = {
    "custom_endpoint": Object(
        "api: where keys are, such as https://www.googleapis.com. compute: where instances are known, such as"
        " https://compute.googleapis.com.",
        members={"api": Text("Its URL.", required=True), "compute": Text("Its URL.")},
        required=True,
    ),
    "credentials": JsonText(
        "The key of a service account that may see instances: the file that Google gives.", secret=True, default=None
    ),
    "iam_alias": Text("Whose identity an account's login is.", choices=("role_id", "unique_id"), default="role_id"),
    "gce_alias": Text("Whose an instance's is.", choices=("role_id", "instance_id"), default="role_id"),
}
_ROLE: Mapping[str, Field] = {
    "type": Text("iam: service accounts; gce: instances.", choices=("iam", "gce"), default=None),
    "bound_service_accounts": Texts("The account, by its address or id, one of these; * for any.", default=None),
    "bound_projects": Texts("The project, one of these.", default=None),
    "bound_zones": Texts("The instance's zone, one of these.", default=None),
    "bound_regions": Texts("Or its region.", default=None),
    "max_jwt_exp": Duration("How long an account's own token may be valid; an hour at most.", maximum=3600),
    "allow_gce_inference": Boolean("Whether an instance logs in as its account."),
    "bound_instance_groups": Texts("A group that the instance is in, one of these.", default=None),
    "bound_labels": Texts("Labels that it must have, all of these, as KEY:VALUE.", default=None),
}
_LOGIN: Mapping[str, Field] = {
    "role": Text("The role.", required=True),
    "jwt": Text("The token.", bytes_max=64 * 1024, required=True, secret=True),
}


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """See _CONFIG."""

    format: int = 1
    api: str
    compute: str = ""
    credentials: Credentials | None = None
    iam_alias: str = "role_id"
    gce_alias: str = "role_id"


class Role(AnyRole, frozen=True, kw_only=True):
    """See _ROLE. role_id: stands for it in identities."""

    type: str = ""
    role_id: str = ""
    bound_service_accounts: tuple[str, ...] = ()
    bound_projects: tuple[str, ...] = ()
    bound_zones: tuple[str, ...] = ()
    bound_regions: tuple[str, ...] = ()
    max_jwt_exp: int = MAX_EXP_S
    allow_gce_inference: bool = True
    bound_instance_groups: tuple[str, ...] = ()
    bound_labels: tuple[str, ...] = ()


class GcpMethod:
    """See the module."""

    help = "Logins of service accounts and instances of Google Cloud."

    kind = "auth"

    type = "gcp"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            _SETTINGS.spec(),
            *_ROLES.paths(),
            login_path(_REFUSED, _login, _LOGIN, "Logs an account or an instance in."),
        )

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """See RenewsHolders: by what the token of the login said, the role as it is now, and the instance, where that
        wants more of it and Google answers."""
        login, role = await _ROLES.login_now(metadata, view, _check), await _ROLES.load(view, metadata.get("role", ""))
        try:
            if login is not None and role is not None:
                await _check_instance(ctx, view, await _SETTINGS.load(view), role, metadata)
        except Refused:
            return None
        except Unavailable:
            pass  # what was known at the login counts
        return login


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await _SETTINGS.load(view)
    role = await _ROLES.admitting(ctx, view, name)
    said, metadata = await _said(ctx, view, config, role, ctx.data["jwt"].strip())
    claims.check(claims.Role(bound_audiences=_audiences(said, name), user_claim="sub"), said, "", ctx.now)
    metadata = {"role": name, "role_id": role.role_id, **metadata}
    _check(role, metadata)
    await _check_instance(ctx, view, config, role, metadata)
    if role.type == "gce":
        alias = role.role_id if config.gce_alias == "role_id" else metadata["instance_id"]
        return role.params.login(alias, display_name=metadata["instance_name"], metadata=metadata)
    alias = role.role_id if config.iam_alias == "role_id" else metadata["service_account_id"]
    return role.params.login(alias, display_name=metadata["service_account_email"] or alias, metadata=metadata)


async def _said(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, token: str
) -> tuple[Mapping[str, Any], Mapping[str, str]]:
    """What a token says, and of whom. Raises Refused.

    An account's own token is signed with its key. Whose that may be, the role says: nobody else's key is fetched."""
    try:
        shown = jwt.decode(token, options={"verify_signature": False})
    except jwt.PyJWTError:
        raise Refused("it is no token that can be read") from None
    if shown.get("iss") in ISSUERS:
        keys = key_source.Config(jwks_url=f"{config.api}/oauth2/v3/certs", algorithms=("RS256", "ES256"))
        said = await key_source.verified_claims(ctx, view, keys, token, kept="google")
        return said, _of_google(said)
    account = next((one for one in role.bound_service_accounts if one == shown.get("sub") and one != "*"), "")
    if role.type != "iam" or not account:
        raise Refused("it is an account's own token, and bound_service_accounts does not name the account")
    place = f"{config.api}/service_accounts/v1/jwk/{quote(account, safe='@')}"
    said = await key_source.verified_claims(
        ctx, view, key_source.Config(jwks_url=place, algorithms=("RS256",)), token, kept=f"accounts/{account}"
    )
    expires = said.get("exp")
    if not isinstance(expires, int | float) or expires > ctx.now.timestamp() + role.max_jwt_exp + claims.SKEW_S:
        raise Refused("it is valid for longer than max_jwt_exp")
    by_address = "@" in account
    return said, {
        "service_account_id": account, "service_account_email": account if by_address else "",
        "project_id": _project(account),
    }  # fmt: skip


def _of_google(said: Mapping[str, Any]) -> Mapping[str, str]:
    """Whom a token of Google's is of: an account, and the instance that it was given to."""
    email = str(said.get("email", "")) if said.get("email_verified") is True else ""
    found = {"service_account_id": str(said.get("sub", "")), "service_account_email": email}
    google = said.get("google")
    instance = google.get("compute_engine") if isinstance(google, dict) else None
    if isinstance(instance, dict) and instance.get("instance_id"):
        names = ("instance_id", "instance_name", "project_id", "project_number", "zone")
        return found | {name: str(instance.get(name, "")) for name in names}
    return found | {"project_id": _project(email)}


def _project(address: str) -> str:
    """The project that a service account belongs to; "" where its address does not say."""
    domain = address.partition("@")[2]
    return domain.removesuffix(_DOMAIN) if domain.endswith(_DOMAIN) else ""


def _audiences(said: Mapping[str, Any], role: str) -> tuple[str, ...]:
    """Those of a token that are for a role: vault/ROLE, with any address before it."""
    given = said.get("aud")
    listed = given if isinstance(given, list) else [given]
    wanted = f"vault/{role}"
    return tuple(one for one in listed if isinstance(one, str) and f"/{one}".lower().endswith(f"/{wanted}")) or (
        wanted,
    )


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise Refused unless a role takes somebody."""
    inferred = "instance_id" in metadata
    if role.type == "gce" and not inferred:
        raise Refused("it is not the token of an instance: ask for one with format=full")
    if role.type == "iam" and inferred and not role.allow_gce_inference:
        raise Refused("it is the token of an instance, and allow_gce_inference is false")
    accounts = role.bound_service_accounts
    if accounts and not {metadata["service_account_id"], metadata["service_account_email"], "*"} & set(accounts):
        raise Refused("bound_service_accounts leaves it out")
    zone = metadata.get("zone", "")
    for member, value in (("projects", metadata["project_id"]), ("zones", zone), ("regions", zone.rpartition("-")[0])):
        allowed = getattr(role, f"bound_{member}")
        if allowed and value not in allowed:
            raise Refused(f"bound_{member} leaves it out")


async def _check_instance(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, metadata: Mapping[str, str]
) -> None:
    """Raise Refused unless an instance has what its token does not say. Raises Unavailable."""
    if not (role.bound_labels or role.bound_instance_groups):
        return
    if config.credentials is None or not config.compute:
        raise Refused("instances have to be asked about: write credentials and custom_endpoint's compute to config")
    asking = await view.parsed("config", key_source.Asking)
    token = await asking.provider(ctx, gcp_instances.access_token, config.credentials, ctx.now)
    shown = gcp_instances.Place(*(metadata[name] for name in ("project_id", "zone", "instance_name", "instance_id")))
    wanted = role.bound_labels, role.bound_instance_groups
    await ctx.compute(gcp_instances.check, config.compute, token, shown, *wanted)


def _check_role(role: Role) -> Sequence[str]:
    if not role.type:
        raise InvalidArgument("type is missing: iam for service accounts, gce for instances", field="type")
    if not all(":" in label for label in role.bound_labels):
        raise InvalidArgument("bound_labels holds one that is not KEY:VALUE", field="bound_labels")
    if role.type == "iam":
        if not role.bound_service_accounts:
            raise InvalidArgument("bound_service_accounts is missing", field="bound_service_accounts")
        for member in ("bound_zones", "bound_regions", "bound_labels", "bound_instance_groups"):
            if getattr(role, member):
                raise InvalidArgument(f"{member} is for instances: set type=gce", field=member)
    anybody = not role.bound_service_accounts or "*" in role.bound_service_accounts
    if anybody and not role.bound_projects:
        raise InvalidArgument("the role would take anybody at Google: give bound_projects", field="bound_projects")
    return ()


async def _finish(ctx: HandlerContext, view: StorageView, role: Role) -> Role:  # noqa: ARG001
    return msgspec.structs.replace(role, role_id=role.role_id or ctx.random_bytes(16).hex())


async def _made(ctx: HandlerContext, view: StorageView, before: Config | None) -> Config:
    given = ctx.data["custom_endpoint"]
    places = {name: check_url(given[name], "custom_endpoint").rstrip("/") for name in given if given[name]}
    credentials = None if before is None else before.credentials
    if ctx.data["credentials"] is not None:
        credentials = gcp_instances.read_credentials(ctx.data["credentials"]) if ctx.data["credentials"] else None
    elif before is not None and credentials is not None and places.get("compute", "") != before.compute:
        raise InvalidArgument("credentials are missing: send them whenever compute changes", field="credentials")
    aliases = {name: ctx.data[name] or "role_id" for name in ("iam_alias", "gce_alias")}
    view.delete("google")
    async for name in scan(view, "accounts"):
        view.delete(f"accounts/{name}")
    return Config(
        api=places["api"], compute=places.get("compute", ""), credentials=credentials, iam_alias=aliases["iam_alias"],
        gce_alias=aliases["gce_alias"],
    )  # fmt: skip


def _stays(config: Config) -> dict[str, Any]:
    places = {"api": config.api, **({"compute": config.compute} if config.compute else {})}
    return {"custom_endpoint": places, "iam_alias": config.iam_alias, "gce_alias": config.gce_alias}


def _shown(config: Config) -> dict[str, Any]:
    return {**_stays(config), **({"client_email": config.credentials.client_email} if config.credentials else {})}


_SETTINGS = Settings(
    Config, _CONFIG, _made, _shown, help="Where keys are, and whose identity a login is.", stays=_stays
)


class _Roles(Roles[Role]):
    async def shown(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:
        """See Records. Labels are an object, as in Vault."""
        labels = dict(one.split(":", 1) for one in record.bound_labels)
        return {**await super().shown(ctx, view, record), "bound_labels": labels}


_ROLES = _Roles(Role, _ROLE, _check_role, plural="roles", finish=_finish)
