"""Issues the token for a login, applying the auth method's parameters and the mount and system limits."""

from collections.abc import Callable
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.identity import cached_policies_of, entity_of_login, identity_prefix, provisional, removed_people
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.mfa.logins import LoginOrigin
from holdfast.core.identity.sites import site_of
from holdfast.core.identity_templates import EntityPolicies, Subject
from holdfast.core.logins.succession import retire_aliases, retire_reused_name
from holdfast.core.mounts.table import AUTH_PREFIX, Mount
from holdfast.core.plugin import Login, TokenType
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.internal.accounts import ACCOUNT_ID
from holdfast.core.plugin.internal.provider_accounts import PROVIDER_ACCOUNT
from holdfast.core.policy_names import DEFAULT_POLICY
from holdfast.core.token_origins import LoginAlias
from holdfast.core.tokens import store, tokens_prefix
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.creation import auth_of
from holdfast.core.tokens.entries import DEFAULT_TTL_S, ROOT_POLICY, TokenEntry, smaller
from holdfast.core.tokens.users import has_users
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.transaction import Transaction


async def resolve_entity(
    login: Login,
    txn: Transaction,
    at: LoginOrigin,
    *,
    remote_address: str,
    now: datetime,
    random_bytes: Callable[[int], bytes],
    without_primary: bool = False,
) -> tuple[str, EntityPolicies]:
    """Validate a login, and return its entity's ID and policies.

    Raises PermissionDenied if the client address is outside the bound CIDRs or the person is disabled or removed, and
    FailedPrecondition for invalid token parameters.
    """
    if not contained(remote_address, login.bound_cidrs):
        raise PermissionDenied("the client address is not in the networks that this login is bound to")
    if ROOT_POLICY in login.policies:
        raise FailedPrecondition(
            "an auth method cannot issue tokens with the root policy: remove it from token_policies"
        )
    if token_type(login, at.mount) is TokenType.BATCH and (login.num_uses or login.period_s):
        raise FailedPrecondition(
            "a batch token cannot have a use limit or a period: remove token_num_uses and token_period, or"
            " set token_type to service"
        )
    if not login.alias and at.mount.plugin is not None:  # as in Vault, the token has no entity
        return "", EntityPolicies("", Subject("", ""), {})
    identity = txn.view(identity_prefix(at.scope))
    names = (login.alias, *login.other_aliases)
    groups = login.groups or ()
    site = await site_of(txn, at.scope, at.mount)
    await removed_people.check_login(identity, at.mount.accessor, login, site)
    if without_primary and await provisional.is_unknown(txn, at.scope, at.mount.accessor, names, groups, site):
        identity = txn.view(provisional.provisional_prefix(at.scope))
    alias_metadata = login.metadata if login.alias_metadata is None else login.alias_metadata
    succession = None
    if has_users(at.mount):
        succession = await retire_aliases(txn, Directory(identity, site), login, at)
    elif PROVIDER_ACCOUNT in login.known and at.mount.plugin is None:
        succession = await retire_reused_name(
            txn, Directory(identity, site), login, at, without_primary=without_primary
        )
    entity_id = await entity_of_login(
        identity,
        at.mount.accessor,
        login.alias,
        alias_metadata,
        now,
        random_bytes,
        groups=login.groups,
        other_names=login.other_aliases,
        custom_metadata=login.alias_custom_metadata,
        claimed_name="" if without_primary else login.claimed_name or "",  # a name is not worth a failed login
        site=site,
    )
    if succession is not None:
        await succession.record(Directory(identity, site), entity_id, at.mount.accessor)
    return entity_id, await cached_policies_of(txn, at.scope, entity_id)


async def issue(
    login: Login,
    txn: Transaction,
    at: LoginOrigin,
    *,
    entity_id: str,
    identity_policies: tuple[str, ...],
    now: datetime,
    random_bytes: Callable[[int], bytes],
    batch: BatchTokens,
    system_s: int,
    default_s: int = 0,
    unstored_identity: EntityPolicies | None = None,
) -> tuple[TokenEntry, dict[str, Any], tuple[str, ...]]:
    """Create a login's token. Return its entry, Vault's `auth` block and any warnings.

    entity_id, identity_policies: the result of `resolve_entity`. system_s: the system's maximum TTL.
    default_s: the system's default TTL; 0 if unset. unstored_identity: what a batch token carries (`fenced.py`).
    """
    mount, scope = at.mount, at.scope
    type_ = token_type(login, mount)
    ttl_s, warnings = initial_ttl(login, mount, system_s, default_s)
    default = () if login.no_default_policy else (DEFAULT_POLICY,)
    login_alias: LoginAlias | msgspec.UnsetType = msgspec.UNSET
    if entity_id and await txn.feature_level() >= FeatureLevel.V0_10:
        is_same = login.alias_metadata == login.metadata
        login_alias = LoginAlias(mount.accessor, None if is_same else login.alias_metadata)
    entry = TokenEntry(
        accessor="" if type_ is TokenType.BATCH else store.new_accessor(random_bytes),
        type=type_.value,
        policies=tuple(sorted({*login.policies, *default})),
        created=now,
        ttl_s=ttl_s,
        creation_ttl_s=ttl_s,
        explicit_max_ttl_s=0 if type_ is TokenType.BATCH else login.explicit_max_ttl_s,  # already applied to its TTL
        **bounds(login, mount, system_s),
        num_uses=login.num_uses,
        renewable=login.renewable and type_ is TokenType.SERVICE,
        bound_cidrs=login.bound_cidrs,
        display_name=_display_name(at.mount_path, login.display_name),
        metadata=login.metadata,
        renewal_data=login.known if type_ is TokenType.SERVICE else _known_to_batch_token(login, mount),
        path=at.path,
        mount=mount.uuid,
        entity_id=entity_id,
        login_alias=login_alias,
    )
    if type_ is TokenType.BATCH:
        token = batch.seal(entry, scope, unstored_identity)
    else:
        token = await store.create(txn.view(tokens_prefix(scope)), entry, random_bytes, scope)
    return entry, auth_of(entry, now, token, identity_policies), warnings


def _known_to_batch_token(login: Login, mount: Mount) -> dict[str, str]:
    """A batch token is never renewed, but it ends with its user."""
    return {ACCOUNT_ID: login.known[ACCOUNT_ID]} if ACCOUNT_ID in login.known and has_users(mount) else {}


def token_type(login: Login, mount: Mount) -> TokenType:
    """Return the token type: the mount's forced type, else the login's type, else the mount's default."""
    tuned = mount.config.token_type
    if tuned in (TokenType.SERVICE, TokenType.BATCH):
        return TokenType(tuned)
    return login.type or (TokenType.BATCH if tuned == "default-batch" else TokenType.SERVICE)


def bounds(login: Login, mount: Mount, system_s: int) -> dict[str, Any]:
    """Return the entry fields that limit renewals. As in Vault, the period is capped at the maximum TTL."""
    longest_s = _max_ttl_s(login, mount, system_s)
    return {"max_ttl_s": longest_s, "period_s": min(login.period_s, longest_s)}


def _max_ttl_s(login: Login, mount: Mount, system_s: int) -> int:
    """Return the token's maximum TTL. A mount's limit replaces the system's."""
    bound_s = mount.config.max_lease_ttl_s or system_s
    return min(login.max_ttl_s or bound_s, bound_s)


def initial_ttl(login: Login, mount: Mount, system_s: int, default_s: int) -> tuple[int, tuple[str, ...]]:
    """Return the initial TTL and any warning about capping it."""
    requested_s = login.period_s or login.ttl_s or mount.config.default_lease_ttl_s or default_s or DEFAULT_TTL_S
    longest_s = smaller(_max_ttl_s(login, mount, system_s), login.explicit_max_ttl_s)
    if (login.ttl_s or login.period_s) and requested_s > longest_s:
        return longest_s, (f"the ttl was capped at the maximum of {longest_s} s",)
    return min(requested_s, longest_s), ()


def _display_name(mount_path: str, name: str) -> str:
    """Return the display name in Vault's format: the mount path with "-" for "/", then the name."""
    base = mount_path.removeprefix(AUTH_PREFIX).removesuffix("/").replace("/", "-")
    return f"{base}-{name}" if name else base
