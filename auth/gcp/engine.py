"""The `gcp` auth method: a service account or Compute Engine instance logs in with a signed JWT. The API is Vault's.

The JWT itself identifies an instance. Google's API is contacted for keys, to check that the identity still exists
(`existence.py`), and for whatever else a role requires.

config           the API endpoints, credentials and alias settings (`configuration.py`)
google           Google's fetched JWKS
accounts/<id>    a service account's fetched JWKS
ids/<email>      a service account's unique ID, learned from a JWT that Google signed
roles/<name>     the accepted accounts or instances, and the token parameters
"""

import dataclasses
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Annotated, Any, NamedTuple
from urllib.parse import quote

import jwt
import msgspec

from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common import observations
from holdfast.auth.common.records import RecordWithWarnings
from holdfast.auth.common.rejections import LoginRejected, login_path
from holdfast.auth.common.roles import AnyRole, Constraints, Roles, never_matches
from holdfast.auth.gcp import instances as gcp_instances
from holdfast.auth.gcp.configuration import ROTATION, SETTINGS, Config, load_config, shared_access_token
from holdfast.auth.gcp.existence import ACCOUNT_ID, Lookups, has_unique_id
from holdfast.common.insecure import Risk
from holdfast.core.outbound.fallbacks import Fallback
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import Stored
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import Check, Effect, Via, vault_routes, with_effects
from holdfast.core.plugin.helpers.credentials.key_rotation import WORK_FOLDERS
from holdfast.core.plugin.helpers.imported import IMPORTED
from holdfast.core.plugin.helpers.unchecked_accounts import mark_unchecked, mark_without_lookup
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects, from_response
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import LOGIN_ROLE, ROTATION_FIELDS, EnginePresentation, unmasked
from holdfast.proto.errors import InvalidArgument

_REJECTED = "the JWT is invalid or expired, or the role does not accept its service account or instance"

ISSUERS = ("https://accounts.google.com", "accounts.google.com")

MAX_EXP_S = 15 * 60
"""The default of max_jwt_exp, in seconds."""

_ACCOUNT_NAME = re.compile(r"[0-9]{1,32}|[a-z0-9][a-z0-9._-]{0,99}@[a-z0-9.-]{1,128}")

_OLDER_NAMES = {
    "project_id": "bound_projects",
    "service_accounts": "bound_service_accounts",
    "bound_zone": "bound_zones",
    "bound_region": "bound_regions",
    "bound_instance_group": "bound_instance_groups",
}
"""Vault's deprecated role parameters and their replacements."""

_LOGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with.", required=True, refers_to=LOGIN_ROLE),
    "jwt": Text("JWT signed by Google or by the service account.", bytes_max=64 * 1024, required=True, secret=True),
}

_EDITED_LISTS = {"labels": "bound_labels", "service-accounts": "bound_service_accounts"}
"""The role parameter that each path below a role edits."""

_EFFECTS = (
    Effect("role.list", "list role", vault_routes("list roles", "read roles")),
    Effect(
        "role.write",
        "update role/{role}",
        [
            Via(f"update role/{{role}}/{path}", Check.NOT_EXCLUDED, renamed={edit: name})
            for path, name in _EDITED_LISTS.items()
            for edit in ("add", "remove")
        ],
    ),
)


class Role(AnyRole, frozen=True, kw_only=True):
    """A role. role_id: the default entity alias."""

    type: Annotated[
        str,
        Text("Type of role: iam for service accounts, or gce for Compute Engine instances.", choices=("iam", "gce")),
    ] = ""
    role_id: str = ""
    bound_service_accounts: Annotated[
        tuple[str, ...], Constraints("Email addresses or IDs of the service accounts that can log in, or * for all.")
    ] = ()
    bound_projects: Annotated[
        tuple[str, ...], Constraints("Project IDs. The service account or instance must belong to one of the projects.")
    ] = ()
    bound_zones: Annotated[tuple[str, ...], Constraints("GCE zones in which the instance is allowed to run.")] = ()
    bound_regions: Annotated[tuple[str, ...], Constraints("GCE regions in which the instance is allowed to run.")] = ()
    max_jwt_exp: Annotated[
        int,
        Duration(
            "Maximum remaining validity of a JWT that a service account signed itself, at most one hour.", maximum=3600
        ),
    ] = MAX_EXP_S
    allow_gce_inference: Annotated[
        bool, Boolean("Allow an instance to log in to an iam role as its service account.")
    ] = True
    bound_instance_groups: Annotated[
        tuple[str, ...], Constraints("Instance groups. The instance must be in at least one of them.")
    ] = ()
    bound_labels: Annotated[
        tuple[str, ...], Texts("Labels, as KEY:VALUE. The instance must have all of them.", if_empty=IfEmpty.EVERYTHING)
    ] = ()
    add_group_aliases: Annotated[
        bool, Boolean("Use project-ID, folder-ID and organization-ID as aliases of external identity groups.")
    ] = False
    vault_matching: Annotated[
        bool,
        Boolean(
            "For an iam role, take the account's project, ID and address from IAM, and let * match a self-signed JWT,"
            " as Vault does."
        ),
        Stored(omit_empty=True),
    ] = False

    @property
    def is_unbound(self) -> bool:
        """Whether the role names neither service accounts nor projects."""
        return not self.bound_projects and (not self.bound_service_accounts or "*" in self.bound_service_accounts)

    def risks(self) -> Sequence[Risk]:
        """Return the role's unwise settings."""
        risks = [
            never_matches(name, "patterns are not supported", "list the exact values")
            for name in _OLDER_NAMES.values()
            if any("*" in value and (name, value) != ("bound_service_accounts", "*") for value in getattr(self, name))
        ]
        if self.is_unbound:
            problem = "the role accepts every identity that the credentials in config can read, in any project"
            risks.append(Risk("bound_projects", problem, "set bound_projects"))
        return risks


class GcpMethod:
    """The `gcp` auth method."""

    help = "Authenticate Google Cloud service accounts and Compute Engine instances."

    kind = "auth"

    attention = ROTATION.removals.attention()
    removals = ROTATION.removals
    external_state = ROTATION.external_state(
        "credentials", account=lambda config: config.credentials.client_email if config.credentials else ""
    )
    period_s = 60.0
    work_folders = WORK_FOLDERS

    type = "gcp"
    layout = Layout(ObjectKind("role", "roles/", "role/"), rest=CONFIGURATION)
    presentation = EnginePresentation(response_fields=(*unmasked("role_id identity_token_audience"), *ROTATION_FIELDS))
    sole_routes = (
        "config",
        "config/rotate-root",
        "role",
        "role/{role}",
    )

    def paths(self) -> Sequence[PathSpec]:
        paths = (
            SETTINGS.spec(),
            ROTATION.spec("config/rotate-root"),
            *_ROLES.paths(),
            _ROLES.import_path({"role_id": Text("ID of the role, which is the default entity alias.", required=True)}),
            login_path(_REJECTED, _login, _LOGIN, "Log in with the JWT of a service account or instance."),
        )
        return with_effects(paths, _EFFECTS)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Delete the key that a root rotation has replaced."""
        return await ROTATION.delete_retired(context, view)

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("role/", Role, stored_at="roles/", rebuild=_role_from_response))

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings, and stored roles that would fail validation if they were written now."""
        for finding in await SETTINGS.diagnose(view):
            yield finding
        async for finding in _ROLES.diagnose(view):
            yield finding

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("role", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login: check its recorded claims against the current role."""
        login = await _ROLES.login_now(metadata, view, _check)
        role = await _ROLES.load(view, metadata.get("role", ""))
        try:
            if role is not None and role.type == "iam" and (project := _own_project(metadata, None)):
                _check_own_project(role, project)
        except LoginRejected:
            return None
        return login

    async def login_of_holder(
        self, ctx: HandlerContext, metadata: Mapping[str, str], view: StorageView
    ) -> Login | None:
        """Re-evaluate a login for token renewal: check its recorded claims against the current role, and look up the
        instance or account unless Google is unreachable.
        """
        login, role = await _ROLES.login_now(metadata, view, _check), await _ROLES.load(view, metadata.get("role", ""))
        if login is None or role is None:
            return login
        place = f" in {zone}" if (zone := metadata.get("zone")) else ""
        fallback = Fallback(f"role/{metadata['role']}", f"renewals skip the check of the instance or account{place}")
        try:
            with fallback.if_unreachable():  # an outage must not end tokens
                _, is_checked = await _check_identity(ctx, view, await load_config(view), role, metadata)
                is_holder = role.type != "iam" or has_unique_id(metadata)
                return login if is_checked and is_holder else mark_without_lookup(login, ctx.now)
        except LoginRejected:
            return None
        login = await self.login_now(metadata, view)
        return None if login is None else mark_unchecked(login, ctx.now)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, config = ctx.data["role"].lower(), await load_config(view)
    role = await _ROLES.admitting(ctx, view, name)
    said, metadata = await _verify_claims(ctx, view, config, role, ctx.data["jwt"].strip())
    claims.check(claims.Role(bound_audiences=_audiences(said, name), user_claim="sub"), said, "", ctx.now)
    metadata = {"role": name, "role_id": role.role_id, **metadata}
    metadata, (account, is_checked) = await _authorize(ctx, view, config, role, metadata)
    email, others = metadata["service_account_email"], tuple[str, ...]()
    if role.type == "gce":
        alias = role.role_id if config.gce_alias == "role_id" else metadata["instance_id"]
    else:
        alias = role.role_id if config.iam_alias == "role_id" else await _unique_id(view, metadata)
        others = () if alias in (role.role_id, email) or not email else (email,)
    login = role.params.login(
        alias,
        display_name=metadata["instance_name"] if role.type == "gce" else email or alias,
        metadata=metadata,
        alias_metadata=config.alias_metadata(role.type, metadata),
        renewal_data={ACCOUNT_ID: account.unique_id} if account else {},
    )
    groups = await _groups(ctx, view, config, metadata["project_id"]) if role.add_group_aliases else None
    login = msgspec.structs.replace(login, other_aliases=others, groups=groups)
    return login if is_checked else mark_unchecked(login, ctx.now)


class _Existence(NamedTuple):
    """What Google has confirmed about a JWT's identity."""

    account: gcp_instances.ServiceAccount | None
    """None unless it was looked up."""
    is_checked: bool
    """Whether the holder was looked up: the instance for a gce role, or else the account."""


async def _authorize(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, claimed: Mapping[str, str]
) -> tuple[Mapping[str, str], _Existence]:
    """Check a JWT's identity. Return the login's metadata, and what was looked up."""
    if not (role.vault_matching and role.type == "iam"):
        _check(role, claimed)
        return claimed, await _check_identity(ctx, view, config, role, claimed)
    if claimed["service_account_email"] not in ("", claimed["service_account_id"]):  # IAM would add no other name
        _check(msgspec.structs.replace(role, bound_projects=()), claimed)
    existence = await _check_identity(ctx, view, config, role, claimed)
    account = existence.account
    metadata = {**claimed, "project_id": _own_project(claimed, account)}
    if account is not None:
        metadata |= {"service_account_id": account.unique_id, "service_account_email": account.email}
    _check(role, metadata)
    return metadata, existence


async def _groups(ctx: HandlerContext, view: StorageView, config: Config, project: str) -> tuple[str, ...]:
    if not project:
        raise LoginRejected("add_group_aliases needs the project, which the JWT does not name")
    token = await shared_access_token(ctx, view, config, gcp_instances.CLOUD_SCOPE)
    return tuple(await ctx.compute(gcp_instances.ancestry, config.endpoint("crm"), token, project))


async def _unique_id(view: StorageView, metadata: Mapping[str, str]) -> str:
    """Return a service account's unique ID, or its email address while the ID is unknown.

    A self-signed JWT has only one of the two. A JWT that Google signed has both, so their link is recorded.
    """
    account, email = metadata["service_account_id"], metadata["service_account_email"]
    if not email:
        return account
    path = f"ids/{quote(email, safe='@')}"
    if account == email:
        return (await observations.get(view, path) or b"").decode() or email
    await observations.put(view, path, account.encode())
    return account


async def _verify_claims(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, token: str
) -> tuple[Mapping[str, Any], Mapping[str, str]]:
    """Verify a JWT and return its claims and the login's metadata. Raises LoginRejected.

    For a self-signed JWT, keys are fetched only if the role accepts the service account.
    """
    try:
        presented = jwt.decode(token, options={"verify_signature": False})
    except jwt.PyJWTError:
        raise LoginRejected("the JWT is malformed") from None
    if presented.get("iss") in ISSUERS:
        keys = key_source.Config(jwks_url=f"{config.endpoint('api')}/oauth2/v3/certs", algorithms=("RS256", "ES256"))
        said = await key_source.verified_claims(ctx, view, keys, token, kept="google")
        return said, _of_google(said)
    account = await _find_signer(ctx, view, config, role, presented.get("sub"))
    url = f"{config.endpoint('api')}/service_accounts/v1/jwk/{quote(account, safe='@')}"
    said = await key_source.verified_claims(
        ctx, view, key_source.Config(jwks_url=url, algorithms=("RS256",)), token, kept=f"accounts/{account}"
    )
    expires = said.get("exp")
    if not isinstance(expires, int | float) or expires > ctx.now.timestamp() + role.max_jwt_exp + claims.SKEW_S:
        raise LoginRejected("the JWT is valid for longer than max_jwt_exp")
    return said, _of_account(account)


async def _find_signer(ctx: HandlerContext, view: StorageView, config: Config, role: Role, subject: object) -> str:
    """Return the unverified subject of a self-signed JWT if the role accepts it, which bounds the keys to fetch."""
    if role.type == "iam" and isinstance(subject, str) and subject not in ("", "*"):
        if subject in role.bound_service_accounts:
            return subject
        if role.vault_matching and _ACCOUNT_NAME.fullmatch(subject):
            account = await Lookups(ctx, view, config, _of_account(subject)).check_account(is_required=True)
            if account and {account.unique_id, account.email, "*"} & set(role.bound_service_accounts):
                _check_own_project(role, account.project)
                return subject
    raise LoginRejected(
        "the JWT is self-signed, and bound_service_accounts does not name its service account (* needs vault_matching)"
    )


def _of_account(account: str) -> Mapping[str, str]:
    """Return what the subject of a self-signed JWT, an address or an ID, says about its service account."""
    return {
        "service_account_id": account,
        "service_account_email": account if "@" in account else "",
        "project_id": gcp_instances.project_of(account),
    }


def _of_google(claims: Mapping[str, Any]) -> Mapping[str, str]:
    """Return the service account, and the instance if any, that a Google-signed JWT identifies."""
    email = str(claims.get("email", "")) if claims.get("email_verified") is True else ""
    metadata = {"service_account_id": str(claims.get("sub", "")), "service_account_email": email}
    google = claims.get("google")
    instance = google.get("compute_engine") if isinstance(google, dict) else None
    if isinstance(instance, dict) and instance.get("instance_id"):
        names = ("instance_id", "instance_name", "project_id", "project_number", "zone")
        created = {name: str(instance[name]) for name in ("instance_creation_timestamp",) if name in instance}
        return metadata | created | {name: str(instance.get(name, "")) for name in names}
    return metadata | {"project_id": gcp_instances.project_of(email)}


def _audiences(claims: Mapping[str, Any], role: str) -> tuple[str, ...]:
    """Return the accepted audiences for a role: vault/ROLE, with any URL prefix that the JWT uses."""
    claim = claims.get("aud")
    listed = claim if isinstance(claim, list) else [claim]
    wanted = f"vault/{role}"
    return tuple(
        audience for audience in listed if isinstance(audience, str) and f"/{audience}".lower().endswith(f"/{wanted}")
    ) or (wanted,)


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise LoginRejected unless the role accepts the service account or instance."""
    inferred = "instance_id" in metadata
    if role.type == "gce" and not inferred:
        raise LoginRejected("the JWT does not identify an instance: request it with format=full")
    if role.type == "iam" and inferred and not role.allow_gce_inference:
        raise LoginRejected("the JWT identifies an instance, and allow_gce_inference is false")
    accounts = role.bound_service_accounts
    if accounts and not {metadata["service_account_id"], metadata["service_account_email"], "*"} & (
        set(accounts) - {""}
    ):
        raise LoginRejected("the service account does not match bound_service_accounts")
    zone = metadata.get("zone", "")
    for field, value in (("projects", metadata["project_id"]), ("zones", zone), ("regions", zone.rpartition("-")[0])):
        allowed = getattr(role, f"bound_{field}")
        if allowed and not (value and value in allowed):
            raise LoginRejected(f"the JWT does not match bound_{field}")


async def _check_identity(
    ctx: HandlerContext, view: StorageView, config: Config, role: Role, metadata: Mapping[str, str]
) -> _Existence:
    """Raise LoginRejected unless the identity exists, with the role's project, labels and groups. Raises Unavailable.

    Anyone can obtain a JWT from Google, so an unbound role accepts only what the credentials can read, as in Vault.
    """
    lookups = Lookups(ctx, view, config, metadata)
    if role.type == "iam":
        account = await lookups.check_account(is_required=role.is_unbound)
        project = _own_project(metadata, account)
        if account or IMPORTED not in metadata:  # Vault has checked the project of a token that it issued
            _check_own_project(role, project)
        return _Existence(account, lookups.has_found)
    is_required = bool(role.is_unbound or role.bound_labels or role.bound_instance_groups)
    await lookups.check_instance(role.bound_labels, role.bound_instance_groups, is_required=is_required)
    has_instance = lookups.has_found
    if role.bound_service_accounts and "*" not in role.bound_service_accounts:
        return _Existence(await lookups.check_account(is_required=False), has_instance)
    return _Existence(None, has_instance)


def _own_project(metadata: Mapping[str, str], account: gcp_instances.ServiceAccount | None) -> str:
    """Return the ID of the service account's project, which need not be its instance's, or "" if it is unknown."""
    if account is not None and account.project:
        return account.project
    owner = gcp_instances.owner_of(metadata.get("service_account_email", ""))
    if owner.isdecimal():
        return metadata.get("project_id", "") if owner == metadata.get("project_number") else ""
    return owner


def _check_own_project(role: Role, project: str) -> None:
    domain, _, name = project.rpartition(":")
    spellings = {project, f"{name}.{domain}"} if domain else {project}  # the second is that of an address
    if role.bound_projects and not (project and spellings.intersection(role.bound_projects)):
        raise LoginRejected("the service account's own project is unknown, or does not match bound_projects")


def _check_role(role: Role) -> Sequence[str]:
    if not role.type:
        raise InvalidArgument("type is missing: iam for service accounts, gce for instances", field="type")
    if not all(":" in label for label in role.bound_labels):
        raise InvalidArgument("each entry of bound_labels must have the form KEY:VALUE", field="bound_labels")
    if role.type == "iam":
        if not role.bound_service_accounts:
            raise InvalidArgument("bound_service_accounts is missing", field="bound_service_accounts")
        for field in ("bound_zones", "bound_regions", "bound_labels", "bound_instance_groups"):
            if getattr(role, field):
                raise InvalidArgument(f"{field} applies only to instances: set type=gce", field=field)
    return ()


async def _finish(ctx: HandlerContext, _view: StorageView, role: Role) -> Role:
    return msgspec.structs.replace(role, role_id=role.role_id or ctx.random_bytes(16).hex())


def _role_from_response(kind: type[Role], data: Mapping[str, Any]) -> Role:
    labels = data.get("bound_labels")
    if isinstance(labels, Mapping):
        labels = [f"{key}:{value}" for key, value in labels.items()]
    return from_response(kind, {**data, "bound_labels": labels})


class _Roles(Roles[Role]):
    def __init__(self) -> None:
        super().__init__(Role, {}, _check_role, plural="roles", finish=_finish)
        older = {
            old: dataclasses.replace(self.fields[new], deprecated=new, hints=None) for old, new in _OLDER_NAMES.items()
        }
        self.fields = {**self.fields, **older}

    def paths(self) -> Sequence[PathSpec]:
        """Return the paths of roles, and those that edit one of a role's lists."""
        edits = {
            "labels": (self._edit_labels, "labels of a gce role", "Labels to add, as KEY:VALUE.", "Keys to remove."),
            "service-accounts": (
                self._edit_accounts,
                "service accounts of an iam role",
                "Service accounts to add.",
                "Service accounts to remove.",
            ),
        }
        specs = [
            PathSpec(
                f"role/{{role}}/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        edit,
                        f"Edit the {what}.",
                        {
                            "add": Texts(add, instead_of=_EDITED_LISTS[name], if_empty=IfEmpty.NOTHING),
                            "remove": Texts(drop, instead_of=_EDITED_LISTS[name], if_empty=IfEmpty.NOTHING),
                        },
                    )
                },
                f"Add or remove {what}.",
                captures=self.captures,
                caseless=True,
            )
            for name, (edit, what, add, drop) in edits.items()
        ]
        return (*super().paths(), *specs)

    async def _edit_labels(self, ctx: HandlerContext, view: StorageView) -> Response:
        role = await self._role_to_edit(ctx, view, "gce")
        labels = {label.partition(":")[0]: label for label in (*role.bound_labels, *ctx.data["add"])}
        kept = tuple(label for key, label in labels.items() if key not in ctx.data["remove"])
        return await self._write_list(ctx, view, bound_labels=kept)

    async def _edit_accounts(self, ctx: HandlerContext, view: StorageView) -> Response:
        role = await self._role_to_edit(ctx, view, "iam")
        accounts = dict.fromkeys((*role.bound_service_accounts, *ctx.data["add"]))
        kept = tuple(account for account in accounts if account not in ctx.data["remove"])
        return await self._write_list(ctx, view, bound_service_accounts=kept)

    async def _role_to_edit(self, ctx: HandlerContext, view: StorageView, kind: str) -> Role:
        role = await self.require(ctx, view)
        if not (ctx.data["add"] or ctx.data["remove"]):
            raise InvalidArgument("must provide at least one value to add or remove", field="add")
        if role.type != kind:
            raise InvalidArgument(f"role is type '{role.type}', but this path edits only {kind} roles", field="role")
        return role

    async def _write_list(self, ctx: HandlerContext, view: StorageView, **lists: tuple[str, ...]) -> Response:
        data = dict.fromkeys(self.fields) | {name: self.fields[name].read(lists[name], name) for name in lists}
        return await self._write(msgspec.structs.replace(ctx, data=data), view)

    async def _write(self, ctx: HandlerContext, view: StorageView) -> Response:
        return msgspec.structs.replace(await super()._write(ctx, view), status=200 if ctx.vault_api else 0)

    async def build_record(
        self, ctx: HandlerContext, view: StorageView, before: Role | None
    ) -> RecordWithWarnings[Role]:
        """Build the role, accepting the deprecated names of its bindings."""
        data = dict(ctx.data)
        for old, new in _OLDER_NAMES.items():
            if data[new] and not any(data[old] or ()):
                continue  # a client may send both names, and leave the deprecated one blank
            if data[old] and data[new]:
                raise InvalidArgument(f"{old} is the deprecated name of {new}: send only {new}", field=old)
            data[new] = data[old] or data[new]
        return await super().build_record(msgspec.structs.replace(ctx, data=data), view, before)

    async def to_response(self, ctx: HandlerContext, view: StorageView, record: Role) -> dict[str, Any]:
        """Return the response fields. bound_labels is an object, as in Vault."""
        labels = dict(label.split(":", 1) for label in record.bound_labels)
        return {**await super().to_response(ctx, view, record), "bound_labels": labels}


_ROLES = _Roles()
