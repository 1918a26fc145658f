"""From a login to its token: what the mount, the method's parameters and the system's bounds make of it."""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime
from typing import Any

from holdfast.core.identity import entity_of_login, given_by, identity_prefix
from holdfast.core.identity.mfa.logins import LoginAt
from holdfast.core.mounts.table import AUTH_PREFIX, Mount
from holdfast.core.plugin import Login, TokenType
from holdfast.core.plugin.forms import contained
from holdfast.core.policy.names import DEFAULT_POLICY
from holdfast.core.policy.templates import EntityPolicies
from holdfast.core.tokens import store, tokens_prefix
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.creation import auth_of
from holdfast.core.tokens.entries import DEFAULT_TTL_S, ROOT_POLICY, TokenEntry, smaller
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.transaction import Transaction


async def holder_of(
    login: Login,
    txn: Transaction,
    at: LoginAt,
    *,
    remote_address: str,
    now: datetime,
    random_bytes: Callable[[int], bytes],
) -> tuple[str, EntityPolicies]:
    """Who logs in, and may: the id of their entity, and what it gives.

    Raises PermissionDenied when the token could not be used from where it is asked for or the entity is disabled,
    FailedPrecondition for what no token can be."""
    if not contained(remote_address, login.bound_cidrs):
        raise PermissionDenied("the networks that this login is bound to do not hold the address it came from")
    if ROOT_POLICY in login.policies:
        raise FailedPrecondition("an auth method gives no token the policy root: take it out of token_policies")
    if _type(login, at.mount) is TokenType.BATCH and (login.num_uses or login.period_s):
        raise FailedPrecondition(
            "a batch token has no number of uses and no period: take them out of the token_* parameters, or set "
            "token_type to service"
        )
    identity = txn.view(identity_prefix(at.scope))
    kept = login.metadata if login.alias_metadata is None else login.alias_metadata
    entity_id = await entity_of_login(
        identity,
        at.mount.accessor,
        login.alias,
        kept,
        now,
        random_bytes,
        groups=login.groups,
        other_names=login.other_aliases,
    )
    return entity_id, await given_by(txn, at.scope, entity_id)


async def issue(
    login: Login,
    txn: Transaction,
    at: LoginAt,
    *,
    entity_id: str,
    identity_policies: tuple[str, ...],
    now: datetime,
    random_bytes: Callable[[int], bytes],
    batch: BatchTokens,
    system_s: int,
) -> tuple[TokenEntry, dict[str, Any], tuple[str, ...]]:
    """Make the token of a login: (its entry, Vault's `auth`, warnings). entity_id, identity_policies: as `holder_of`
    found them. system_s: the longest TTL where a mount does not say."""
    mount, scope = at.mount, at.scope
    type_ = _type(login, mount)
    ttl_s, warnings = _ttl(login, mount, system_s)
    default = () if login.no_default_policy else (DEFAULT_POLICY,)
    entry = TokenEntry(
        accessor="" if type_ is TokenType.BATCH else store.new_accessor(random_bytes),
        type=type_.value,
        policies=tuple(sorted({*login.policies, *default})),
        created=now,
        ttl_s=ttl_s,
        creation_ttl_s=ttl_s,
        explicit_max_ttl_s=0 if type_ is TokenType.BATCH else login.explicit_max_ttl_s,  # its ttl says it all
        **bounds(login, mount, system_s),
        num_uses=login.num_uses,
        renewable=login.renewable and type_ is TokenType.SERVICE,
        bound_cidrs=login.bound_cidrs,
        display_name=_display_name(at.mount_path, login.display_name),
        metadata=login.metadata,
        known=login.known,
        path=at.path,
        mount=mount.uuid,
        entity_id=entity_id,
    )
    if type_ is TokenType.BATCH:
        token = batch.seal(entry, scope)
    else:
        token = await store.create(txn.view(tokens_prefix(scope)), entry, random_bytes, scope)
    return entry, auth_of(entry, now, token, identity_policies), warnings


def _type(login: Login, mount: Mount) -> TokenType:
    """A mount that names a type has the last word; one with a default has it where the method says nothing."""
    tuned = mount.config.token_type
    if tuned in (TokenType.SERVICE, TokenType.BATCH):
        return TokenType(tuned)
    return login.type or (TokenType.BATCH if tuned == "default-batch" else TokenType.SERVICE)


def bounds(login: Login, mount: Mount, system_s: int) -> dict[str, Any]:
    """What bounds the token's renewals, as members of its entry. A period is never longer than a token without one may
    live, as Vault's."""
    longest_s = _longest_s(login, mount, system_s)
    return {"max_ttl_s": longest_s, "period_s": min(login.period_s, longest_s)}


def _longest_s(login: Login, mount: Mount, system_s: int) -> int:
    """How long the token may live, renewed or not. A mount's own bound stands in place of the system's."""
    bound_s = mount.config.max_lease_ttl_s or system_s
    return min(login.max_ttl_s or bound_s, bound_s)


def _ttl(login: Login, mount: Mount, system_s: int) -> tuple[int, tuple[str, ...]]:
    """How long the token lives at first, and what to say of it."""
    wanted_s = login.period_s or login.ttl_s or mount.config.default_lease_ttl_s or DEFAULT_TTL_S
    longest_s = smaller(_longest_s(login, mount, system_s), login.explicit_max_ttl_s)
    if (login.ttl_s or login.period_s) and wanted_s > longest_s:
        return longest_s, (f"the ttl was cut to the longest that is allowed, {longest_s} s",)
    return min(wanted_s, longest_s), ()


def _display_name(mount_path: str, name: str) -> str:
    """Vault's: the mount's path with "-" for "/", then the name."""
    base = mount_path.removeprefix(AUTH_PREFIX).removesuffix("/").replace("/", "-")
    return f"{base}-{name}" if name else base
