"""AppRole logins: a machine presents a role ID and, if the role requires one, a secret ID. The API is Vault's.

The leader counts a secret ID's use in the write that creates the token, so concurrent logins on any nodes succeed
exactly as many times as uses remain. All failures return the same error.

The user lockout is off unless the mount configures it, because the role ID, which is not secret, is enough to lock a
role's machines out. As in Vault, only a wrong secret ID for an existing role counts.
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from holdfast.auth.approle.creations import SECRET_IDS
from holdfast.auth.approle.imports import import_path
from holdfast.auth.approle.layout import LAYOUT
from holdfast.auth.approle.merging import MERGE_RULES
from holdfast.auth.approle.records import (
    Role,
    SecretId,
    encode,
    hashes,
    id_variants,
    load_role,
    remove,
    role_with,
    secret_id_with,
    secret_ids_of,
    secret_path,
)
from holdfast.auth.approle.roles import ROLES, role_paths
from holdfast.auth.approle.secret_ids import secret_id_paths
from holdfast.auth.approle.tidy import tidy, tidy_local
from holdfast.auth.common.rejections import LoginRejected, LoginRejectedWithoutGuess, login_handler
from holdfast.core.plugin import HandlerContext, Login, Operation, OperationSpec, PathSpec, StorageView, Text
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.forms import common, contained
from holdfast.core.plugin.internal.accounts import NO_ACCOUNT, Account, account_of
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import EnginePresentation, Format, masked, unmasked

_REJECTED = "the role ID or secret ID is invalid or expired, or login is not allowed from this address"

_LOGIN = {
    "role_id": Text("Role ID of the AppRole.", required=True, bytes_max=512),
    "secret_id": Text("Secret ID. Required unless the role has bind_secret_id=false.", bytes_max=512, secret=True),
}


class ApproleMethod:
    """The `approle` auth method."""

    help = "Authenticate machines with a role ID and a secret ID."

    kind = "auth"

    type = "approle"
    layout = LAYOUT
    merge_rules = MERGE_RULES
    creations = SECRET_IDS
    presentation = EnginePresentation(
        response_fields=(
            *masked("secret_id"),
            *unmasked("secret_id_accessor secret_id_num_uses"),
            *unmasked("secret_id_ttl", Format.DURATION),
            *unmasked("cidr_list token_bound_cidrs local_secret_ids metadata removed"),
            *unmasked("creation_time last_updated_time expiration_time", Format.TIME),
        )
    )
    sole_routes = (
        "role",
        "role/{role_name}",
        "role/{role_name}/role-id",
        "role/{role_name}/secret-id",
        "tidy/secret-id",
    )

    def paths(self) -> Sequence[PathSpec]:
        login = OperationSpec(
            login_handler(_REJECTED, _login),
            "Log in and receive a token.",
            _LOGIN,
            serialize=_meets,
            optional_lockout=lambda ctx: ctx.data["role_id"].strip(),
        )
        return (  # matched in this order
            PathSpec(
                "login", {Operation.UPDATE: login}, "Log in with a role ID and a secret ID.", unauthenticated=True
            ),
            *secret_id_paths(),
            *role_paths(),
            import_path(),
        )

    @property
    def period_s(self) -> float:
        """The interval between tidy runs, in seconds."""
        return 3600.0

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Delete the expired secret IDs, and those of deleted roles, in one page. Returns whether more pages remain."""
        purge_time = context.purge_time
        return purge_time is not None and (await tidy(view, purge_time, context.attempt))[1]

    async def periodic_local(self, context: PeriodicContext, view: StorageView) -> bool:
        """Do the same on a performance secondary, for its local secret IDs."""
        purge_time = context.purge_time
        return purge_time is not None and (await tidy_local(view, purge_time, context.attempt))[1]

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report policies that no login can get."""
        return ROLES.diagnose(view)

    async def login_role(self, ctx: HandlerContext, view: StorageView) -> str:
        """Return the name of the role that has a login's role ID."""
        hashed = await hashes(view)
        for role_id in id_variants(ctx.data.get("role_id", "")):
            if (role_match := await role_with(view, hashed.role_id(role_id))) is not None:
                return role_match[0]
        return ""

    async def account_of_login(self, metadata: Mapping[str, str], view: StorageView) -> Account:
        """Return a login's role."""
        name = metadata.get("role_name", "")
        if not name or (role := await load_role(view, name)) is None:
            return NO_ACCOUNT
        return account_of(role, alias=role.role_id, networks=role.secret_id_bound_cidrs)

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """Re-evaluate a login for token renewal, with the role's current parameters."""
        name = metadata.get("role_name", "")
        role = await load_role(view, name) if name else None
        return None if role is None else role.params.login(role.role_id, metadata=metadata)


async def _meets(ctx: HandlerContext, view: StorageView) -> str:
    """Return a key that is the same for all logins with one limited-use secret ID, so that they run one at a time.

    Returns "" for any other login, which has no use count to update and so cannot conflict with concurrent logins.
    """
    try:
        role, _, hashed, secret = await _load_login_records(ctx, view)
    except LoginRejected:
        return ""
    return secret_path(role.uuid, hashed) if secret is not None and secret.uses_left else ""


class _LoginRecords(NamedTuple):
    """The records that a login refers to. hashed, secret: its secret ID, if that exists."""

    role: Role
    role_name: str
    hashed: str
    secret: SecretId | None


async def _load_login_records(ctx: HandlerContext, view: StorageView) -> _LoginRecords:
    hashed = await hashes(view)
    for role_id in id_variants(ctx.data["role_id"]):
        if (role_match := await role_with(view, hashed.role_id(role_id))) is not None:
            break
    else:
        raise LoginRejectedWithoutGuess("no role has this role ID")
    name, role = role_match
    for secret_id in id_variants(ctx.data["secret_id"]) if role.bind_secret_id else ():
        its_hash = hashed.secret_id(role, secret_id)
        if (secret := await secret_id_with(view, role, its_hash)) is not None:
            return _LoginRecords(role, name, its_hash, secret)
    return _LoginRecords(role, name, "", None)


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    role, name, hashed, secret = await _load_login_records(ctx, view)
    if not contained(ctx.remote_address, role.secret_id_bound_cidrs):
        raise LoginRejectedWithoutGuess("the client's address is not in secret_id_bound_cidrs")
    metadata = renewal_data = {"role_name": name}
    cidrs = role.params.token_bound_cidrs
    if not contained(ctx.remote_address, cidrs):
        raise LoginRejectedWithoutGuess("the client's address is not in token_bound_cidrs")
    if role.bind_secret_id:
        if secret is None and not (ctx.data["secret_id"] or "").strip():
            raise LoginRejectedWithoutGuess("the request has no secret ID")
        if secret is None or secret.ended(ctx.now):
            raise LoginRejected("the secret ID does not exist or has expired")
        if not contained(ctx.remote_address, secret.cidrs):
            raise LoginRejectedWithoutGuess("the client's address is not in the secret ID's cidr_list")
        await _use(ctx, view, role, hashed, secret)
        metadata = {**secret.metadata, **renewal_data}
        if not contained(ctx.remote_address, secret.token_cidrs):
            raise LoginRejectedWithoutGuess("the client's address is not in the secret ID's token_bound_cidrs")
        cidrs = common(cidrs, secret.token_cidrs) or ()  # the role's CIDRs may have been narrowed since
    of_alias = metadata if ctx.vault_mode else renewal_data
    return role.params.login(
        role.role_id, metadata=metadata, alias_metadata=of_alias, bound_cidrs=cidrs, account_id=role.account_id
    )


async def _use(ctx: HandlerContext, view: StorageView, role: Role, hashed: str, secret: SecretId) -> None:
    """Count one use of a secret ID."""
    if secret.uses_left == 1:
        await remove(view, role, hashed, secret)
    elif secret.uses_left:
        used = msgspec.structs.replace(secret, uses_left=secret.uses_left - 1, updated=ctx.now)
        secret_ids_of(view, role).put(secret_path(role.uuid, hashed), encode(used))
