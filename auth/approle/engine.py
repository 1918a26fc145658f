"""`approle`: a machine logs in with the role id of its role and, unless the role does without, a secret id. The
meanings are Vault's.

A secret id's uses are counted in the write that makes the token, on the leader, so of many logins at once exactly as
many succeed as there are uses, over all nodes. Unknown role ids and unknown, ended, used-up and misplaced secret ids
are refused alike. Failed logins lock nothing: a secret id is 122 random bits, and a role id, which is no secret, would
otherwise be enough to lock its machines out.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec

from holdfast.auth.approle.records import (
    Role,
    SecretId,
    encode,
    hashes,
    load_role,
    remove,
    role_with,
    secret_id_with,
    secret_path,
)
from holdfast.auth.approle.roles import role_paths
from holdfast.auth.approle.secret_ids import secret_id_paths
from holdfast.auth.approle.tidy import tidy
from holdfast.auth.common.rejections import Refused, logs_in
from holdfast.core.plugin import HandlerContext, Login, Operation, OperationSpec, PathSpec, StorageView, Text
from holdfast.core.plugin.forms import common, contained
from holdfast.core.plugin.periodic import PeriodicContext

_REFUSED = "the role id or the secret id is wrong, has ended, or may not be used from here"

_LOGIN = {
    "role_id": Text("The role id.", required=True, bytes_max=512),
    "secret_id": Text("The secret id.", bytes_max=512, secret=True),
}


class ApproleMethod:
    """See the module."""

    help = "Logins of machines by role id and secret id."

    kind = "auth"

    type = "approle"

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        login = OperationSpec(logs_in(_REFUSED, _login), "Log in.", _LOGIN, in_turn=_meets)
        return (  # looked through in this order
            PathSpec("login", {Operation.UPDATE: login}, "Logs a machine in.", unauthenticated=True),
            *secret_id_paths(),
            *role_paths(),
        )

    @property
    def period_s(self) -> float:
        """See Periodic."""
        return 3600.0

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """See Periodic: tidies secret ids."""
        return (await tidy(view, context.now))[1]

    async def login_now(self, metadata: Mapping[str, str], view: StorageView) -> Login | None:
        """See RenewsLogins."""
        name = metadata.get("role_name", "")
        role = await load_role(view, name) if name else None
        return None if role is None else role.params.login(role.role_id, metadata=metadata)


async def _meets(ctx: HandlerContext, view: StorageView) -> str:
    """Logins that count a use of one secret id wait for each other. All others meet in no record."""
    try:
        role, _, hashed, secret = await _given(ctx, view)
    except Refused:
        return ""
    return secret_path(role.uuid, hashed) if secret is not None and secret.uses_left else ""


class _Given(NamedTuple):
    """What a login names. hashed, secret: its secret id, if there is one."""

    role: Role
    role_name: str
    hashed: str
    secret: SecretId | None


async def _given(ctx: HandlerContext, view: StorageView) -> _Given:
    hashed = await hashes(view)
    for role_id in _as_typed(ctx.data["role_id"]):
        if (found := await role_with(view, hashed.role_id(role_id))) is not None:
            break
    else:
        raise Refused("there is no role with this role id")
    name, role = found
    for secret_id in _as_typed(ctx.data["secret_id"]) if role.bind_secret_id else ():
        its_hash = hashed.secret_id(secret_id)
        if (secret := await secret_id_with(view, role, its_hash)) is not None:
            return _Given(role, name, its_hash, secret)
    return _Given(role, name, "", None)


def _as_typed(text: str) -> Iterator[str]:
    """A text, and without what stands around it: one that comes from a file has a new line at its end."""
    yield text
    if (stripped := text.strip()) != text:
        yield stripped


async def _login(ctx: HandlerContext, view: StorageView) -> Login:
    role, name, hashed, secret = await _given(ctx, view)
    if not contained(ctx.remote_address, role.secret_id_bound_cidrs):
        raise Refused("secret_id_bound_cidrs leaves out where it comes from")
    metadata = known = {"role_name": name}
    cidrs = role.params.token_bound_cidrs
    if not contained(ctx.remote_address, cidrs):
        raise Refused("token_bound_cidrs leaves out where it comes from")
    if role.bind_secret_id:
        if secret is None or secret.ended(ctx.now):
            raise Refused("the role has no such secret id, or it has ended")
        if not contained(ctx.remote_address, secret.cidrs):
            raise Refused("the cidr_list of the secret id leaves out where it comes from")
        await _use(ctx, view, role, hashed, secret)
        metadata = {**secret.metadata, **known}
        if not contained(ctx.remote_address, secret.token_cidrs):
            raise Refused("the token_bound_cidrs of the secret id leave out where it comes from")
        cidrs = common(cidrs, secret.token_cidrs) or ()  # the role may have been bound closer since
    return role.params.login(role.role_id, metadata=metadata, alias_metadata=known, bound_cidrs=cidrs)


async def _use(ctx: HandlerContext, view: StorageView, role: Role, hashed: str, secret: SecretId) -> None:
    """Count a use of a secret id."""
    if secret.uses_left == 1:
        await remove(view, role.uuid, hashed, secret)
    elif secret.uses_left:
        used = msgspec.structs.replace(secret, uses_left=secret.uses_left - 1, updated=ctx.now)
        view.put(secret_path(role.uuid, hashed), encode(used))
