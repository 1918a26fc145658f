"""The `azure` auth method: a managed identity logs in with its access token. The API is Vault's.

The token itself identifies the resource. Azure Resource Manager is contacted only for bound_locations, and for the
scale set of a virtual machine.

config         the tenant and its endpoints (`configuration.py`)
keys           the fetched JWKS
tenant         the ID of a tenant that is configured by its domain name (`tenants.py`)
roles/<name>   the accepted identities and the token parameters
"""

import re
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from typing import Annotated, Any
from urllib.parse import quote

import msgspec

from holdfast.auth.azure.configuration import CHECKS, ROTATION, SETTINGS, Config, access_token, effective_config
from holdfast.auth.azure.tenants import resolve_tenant
from holdfast.auth.common import jwt_claims as claims
from holdfast.auth.common import jwt_keys as key_source
from holdfast.auth.common.http_client import fetch_json
from holdfast.auth.common.rejections import LoginRejected, login_path
from holdfast.auth.common.roles import AnyRole, Constraints, Roles, empty_risks
from holdfast.common.insecure import Risk
from holdfast.core.namespaces import cloud_identity
from holdfast.core.outbound.shared_fetch import SharedFetch
from holdfast.core.plugin import (
    Boolean,
    Field,
    HandlerContext,
    Login,
    PathSpec,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Stored, Written, parameters
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.helpers.credentials import node_identity
from holdfast.core.plugin.helpers.credentials.key_rotation import WORK_FOLDERS
from holdfast.core.plugin.internal.accounts import Account
from holdfast.core.plugin.internal.inventory import Inventory, StoredObjects
from holdfast.core.plugin.internal.layout import CONFIGURATION, Layout, ObjectKind
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import LOGIN_ROLE, ROTATION_FIELDS, EnginePresentation, unmasked
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_REJECTED = "the Azure token is invalid or expired, or the role does not accept its identity"
_PEM_BYTES_MAX = 64 * 1024

_MACHINE = "microsoft.compute/virtualmachines"
_SCALE_SET = "microsoft.compute/virtualmachinescalesets"
_API_VERSION = "2024-07-01"

_RESOURCE = re.compile(
    r"/subscriptions/([^/]+)/resourcegroups/([^/]+)/providers/([^/]+/[^/]+)/([^/]+)(?:/.*)?", re.IGNORECASE
)

_LOGIN: Mapping[str, Field] = {
    "role": Text("Name of the role to log in with.", required=True, refers_to=LOGIN_ROLE),
    "jwt": Text("Access token (JWT) of the managed identity.", bytes_max=_PEM_BYTES_MAX, required=True, secret=True),
    **{
        name: Text("Copied to the metadata if the role has vault_matching and the token confirms it.")
        for name in ("subscription_id", "resource_group_name", "vm_name", "vmss_name", "resource_id")
    },
}


_TENANT = ":tenant"
"""The key under which a login stores its Azure tenant (in `Login.known`), for checks at token renewal."""

_GROUPS = ":groups"
"""The key under which a login stores the role's bound groups that the identity was in, for checks at token renewal."""

_FLEXIBLE_SET = ":scale_set"
"""The key under which a login stores the flexible scale set of its virtual machine, for checks at token renewal."""


class Role(AnyRole, frozen=True, kw_only=True):
    """A role of the `azure` auth method: the managed identities that may log in."""

    bound_service_principal_ids: Annotated[
        tuple[str, ...],
        Constraints("Object IDs (oid) of the identities that can log in, or * for all."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    bound_group_ids: Annotated[
        tuple[str, ...],
        Constraints("Group IDs. The identity must be in at least one of the groups."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    bound_subscription_ids: Annotated[
        tuple[str, ...],
        Constraints("Subscription IDs. The identity's resource must be in one of the subscriptions."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    bound_resource_groups: Annotated[
        tuple[str, ...],
        Constraints("Resource groups. The identity's resource must be in one of them."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    bound_scale_sets: Annotated[
        tuple[str, ...], Constraints("Names of the virtual machine scale sets that can log in."), NULL_UNTIL_WRITTEN
    ] = ()
    bound_locations: Annotated[
        tuple[str, ...],
        Constraints("Locations, such as westeurope. The virtual machine must run in one of them."),
        NULL_UNTIL_WRITTEN,
    ] = ()
    vault_matching: Annotated[
        bool,
        Boolean(
            "Accept flexible scale sets, a domain name in tenant_id and bound_group_ids=*, and use Vault's metadata."
        ),
        Stored(omit_empty=True),
    ] = False
    written: Written = ()

    def risks(self) -> Sequence[Risk]:
        """Return the bindings that no identity can satisfy."""
        return [risk for name in _BINDINGS for risk in empty_risks(name, getattr(self, name))]


_BINDINGS = tuple(name for name in parameters(Role) if name.startswith("bound_"))


class AzureMethod:
    """The `azure` auth method."""

    help = "Authenticate Azure managed identities."

    kind = "auth"

    attention = CHECKS
    removals = ROTATION.removals
    external_state = ROTATION.external_state(
        "client_secret", "client_secret_key_id", "client_secret_expires", account=lambda config: config.client_id
    )
    period_s = 60.0
    work_folders = WORK_FOLDERS

    type = "azure"
    layout = Layout(ObjectKind("role", "roles/", "role/"), rest=CONFIGURATION)
    presentation = EnginePresentation(response_fields=(*unmasked("identity_token_audience"), *ROTATION_FIELDS))
    sole_routes = ("config", "role", "role/{role}", "rotate-root")

    def paths(self) -> Sequence[PathSpec]:
        return (
            SETTINGS.spec(),
            ROTATION.spec("rotate-root"),
            *_ROLES.paths(),
            login_path(_REJECTED, _login, _LOGIN, "Log in with the access token of a managed identity."),
        )

    @property
    def inventory(self) -> Inventory:
        """The roles."""
        return Inventory(StoredObjects("role/", Role, stored_at="roles/"))

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report problems of the stored roles."""
        return _ROLES.diagnose(view)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Delete the key that a root rotation has replaced."""
        return await ROTATION.delete_retired(context, view)

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        return await _ROLES.load_account(view, metadata.get("role", ""))

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal: check its recorded claims against the current role."""
        config = await SETTINGS.find(view)
        if config is None or metadata.get(_TENANT, config.tenant_id.lower()) != config.tenant_id.lower():
            return None
        return await _ROLES.login_now(metadata, view, _check)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    name, stored = ctx.data["role"].lower(), await SETTINGS.load(view)
    try:
        config = await effective_config(view, stored, vault_mode=ctx.vault_mode)
    except InvalidArgument as error:
        raise FailedPrecondition(
            f"the auth method has no valid {error.field} on this node: write it to config, or correct the node's"
            " AZURE_ variables"
        ) from None
    role = await _ROLES.admitting(ctx, view, name)
    jwt_claims = await key_source.verified_claims(ctx, view, config.keys(), ctx.data["jwt"].strip())
    wanted = claims.Role(bound_audiences=(config.resource,), user_claim="sub", groups_claim="groups")
    claims.check(wanted, jwt_claims, "", ctx.now)
    tenant = await resolve_tenant(ctx, view, config) if role.vault_matching else config.tenant_id.lower()
    issuer = str(jwt_claims.get("iss", "")).lower().rstrip("/").removesuffix("/v2.0")
    if str(jwt_claims.get("tid", "")).lower() != tenant or not issuer.endswith(
        f"/{tenant}"
    ):  # all tenants share the signing keys
        raise LoginRejected("the tid or iss claim names another tenant")
    groups = claims.groups(wanted, jwt_claims)
    metadata = {"role": name, "oid": str(jwt_claims.get("oid", "")), **_resource(jwt_claims)}
    renewal_data = {
        _TENANT: stored.tenant_id.lower(),
        _GROUPS: " ".join(group for group in groups if group.lower() in _lower(role.bound_group_ids)),
    }
    needs_scale_set = _needs_scale_set(role, metadata, ctx.data["vmss_name"])
    if role.bound_locations or needs_scale_set:
        machine = await _look_up_machine(ctx, view, config, metadata)
        if role.bound_locations:
            metadata["location"] = _plain(str(machine.get("location", "")))
        if needs_scale_set:
            scale_set = (machine.get("properties") or {}).get("virtualMachineScaleSet") or {}
            renewal_data[_FLEXIBLE_SET] = str(scale_set.get("id", "")).rpartition("/")[2].lower()
    _check(role, metadata | renewal_data)
    if role.vault_matching:
        metadata |= _vault_metadata(role, ctx.data, jwt_claims, metadata | renewal_data)
    # sub can differ between the applications of one principal, and was the alias in earlier releases.
    subject = claims.user(wanted, jwt_claims)
    alias = metadata["oid"] or subject
    display_name = alias if role.vault_matching else subject
    login = role.params.login(alias, display_name=display_name, metadata=metadata, renewal_data=renewal_data)
    return msgspec.structs.replace(login, groups=groups, other_aliases=() if alias == subject else (subject,))


def _resource(claims: Mapping[str, Any]) -> Mapping[str, str]:
    """Return the resource that a token identifies.

    A system-assigned identity has its machine in xms_mirid. A user-assigned identity has itself there, and the machine
    in xms_az_rid.
    """
    match = _RESOURCE.fullmatch(_resource_id(claims))
    if match is None:
        return {}
    subscription, group, kind, name = (part.lower() for part in match.groups())
    return {"subscription_id": subscription, "resource_group_name": group, "resource_type": kind, "resource_name": name}


def _resource_id(claims: Mapping[str, Any]) -> str:
    return str(claims.get("xms_az_rid") or claims.get("xms_mirid") or "")


def _needs_scale_set(role: Role, metadata: Mapping[str, str], claimed: str) -> bool:
    """Return whether to ask for a machine's scale set. Vault needs no credentials unless a role binds the resource."""
    if not role.vault_matching or metadata.get("resource_type") != _MACHINE:
        return False
    binds_resource = role.bound_subscription_ids or role.bound_resource_groups or role.bound_locations
    return bool(role.bound_scale_sets or (claimed and binds_resource))


def _scale_set(role: Role, metadata: Mapping[str, str]) -> str | None:
    if metadata.get("resource_type") == _SCALE_SET:
        return metadata.get("resource_name")
    return metadata.get(_FLEXIBLE_SET) if role.vault_matching else None


def _vault_metadata(
    role: Role, sent: Mapping[str, str], claims: Mapping[str, Any], verified: Mapping[str, str]
) -> dict[str, str]:
    """Return Vault's metadata: the login's parameters as they were spelled, but only those that are confirmed."""
    confirmed = {
        "subscription_id": verified.get("subscription_id"),
        "resource_group_name": verified.get("resource_group_name"),
        "vm_name": verified.get("resource_name") if verified.get("resource_type") == _MACHINE else None,
        "vmss_name": _scale_set(role, verified),
        "resource_id": _resource_id(claims).lower(),
    }
    metadata = {name: sent[name] for name, value in confirmed.items() if value and sent[name].lower() == value}
    return metadata | ({"app_id": str(claims["appid"])} if claims.get("appid") else {})


def _token_fetch(_config: bytes | None) -> SharedFetch[str]:
    return SharedFetch("token")


async def _look_up_machine(
    ctx: HandlerContext, view: StorageView, config: Config, metadata: Mapping[str, str]
) -> Mapping[str, Any]:
    """Return the description of a virtual machine or scale set. Raises LoginRejected or Unavailable."""
    uses_node = ctx.vault_mode and not (config.client_secret or config.resource_manager_url)
    if not (uses_node or (config.client_id and config.client_secret)):
        raise LoginRejected(
            "the role needs access to Azure Resource Manager: write client_id and client_secret to config"
        )
    if uses_node and not await cloud_identity.is_allowed(view):
        raise LoginRejected(cloud_identity.NOT_ALLOWED)
    kind = metadata.get("resource_type", "")
    if kind not in (_MACHINE, _SCALE_SET):
        raise LoginRejected(
            "bound_locations applies to virtual machines and scale sets, but the token is for another resource type"
        )
    fetch = await view.parsed("config", _token_fetch)
    if uses_node:
        resource = f"{config.url('resource_manager_url')}/"
        token = await fetch.get(ctx.now, node_identity.azure_token, resource, config.client_id)
    else:
        token = await fetch.get(ctx.now, access_token, config)
    url = (
        f"{config.url('resource_manager_url').rstrip('/')}/subscriptions/{quote(metadata['subscription_id'])}"
        f"/resourceGroups/{quote(metadata['resource_group_name'])}/providers/{kind}/{quote(metadata['resource_name'])}"
    )
    return dict(await ctx.compute(_read_resource, url, token))


def _read_resource(url: str, token: str) -> Mapping[str, Any]:
    """Return a resource, or nothing if it does not exist. Blocks. Raises Unavailable."""
    headers = (("Authorization", f"Bearer {token}"),)
    return fetch_json("Azure", f"{url}?api-version={_API_VERSION}", "", "", headers, (404,))


def _plain(url: str) -> str:
    """Normalize a location as Azure's API does: West Europe becomes westeurope."""
    return url.replace(" ", "").lower()


def _check(role: Role, metadata: Mapping[str, str]) -> None:
    """Raise LoginRejected unless the role accepts the identity."""
    principals = role.bound_service_principal_ids
    if principals and metadata["oid"].lower() not in _lower(principals) - {""} and principals != ("*",):
        raise LoginRejected("the identity does not match bound_service_principal_ids")
    # Vault rejects every login if both lists are wildcards.
    accepts_any_group = role.vault_matching and role.bound_group_ids == ("*",) and principals != ("*",)
    if (
        role.bound_group_ids
        and not accepts_any_group
        and _GROUPS in metadata
        and not _lower(role.bound_group_ids) & _lower(metadata[_GROUPS].split())
    ):
        raise LoginRejected("the identity's groups do not match bound_group_ids")
    if role.bound_locations and metadata.get("location", "") not in {*map(_plain, role.bound_locations)} - {""}:
        raise LoginRejected("the resource does not match bound_locations")
    for field, value in (
        ("bound_subscription_ids", metadata.get("subscription_id")),
        ("bound_resource_groups", metadata.get("resource_group_name")),
        ("bound_scale_sets", _scale_set(role, metadata)),
    ):
        allowed = _lower(getattr(role, field))
        if allowed and not (value and value.lower() in allowed):
            raise LoginRejected(f"the resource does not match {field}")


def _lower(ids: Iterable[str]) -> set[str]:
    """Convert IDs and names to lower case, because Azure compares them case-insensitively."""
    return {identifier.lower() for identifier in ids}


def _check_role(role: Role) -> Sequence[str]:
    if not any(getattr(role, name) for name in _BINDINGS):
        raise InvalidArgument(
            "the role would accept every identity in the tenant: set a constraint such as bound_service_principal_ids",
            field="bound_service_principal_ids",
        )
    return ()


_ROLES = Roles(Role, {}, _check_role)
