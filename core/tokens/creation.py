"""`auth/token/create`: creates a token with the properties that `grants.py` derives."""

import dataclasses
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common.descriptions import DISPLAY_NAME_BYTES_MAX
from holdfast.core.identity import check_login, entity_of_login, identity_prefix
from holdfast.core.identity.fields import ALIAS_NAME_BYTES_MAX
from holdfast.core.identity.login import with_stored_spelling
from holdfast.core.mounts.built_in import TOKEN_PATH, built_in_mounts, with_token_tuning
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Login,
    Response,
    StorageView,
    Text,
    TokenType,
)
from holdfast.core.plugin.forms import Metadata, Policies
from holdfast.core.plugin.internal.creations import Creators, creators_of
from holdfast.core.policy_names import DEFAULT_POLICY, policy_prefix
from holdfast.core.tokens import global_store, roles, store, token_scope
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.batch_creators import record_creators
from holdfast.core.tokens.ceilings import FindRestricting, inherit_ceilings
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry
from holdfast.core.tokens.grants import Grant, GrantRules, VaultGrantRules
from holdfast.core.tokens.roles import TokenRole
from holdfast.core.tokens.store import TOKEN_CHARS_MAX, AuthenticatedToken
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction


class _TokenPolicies(Policies):
    """The policies of a new token. It inherits policies if there are none, so `policies=$UNSET` is an error."""

    def read(self, value: Any, name: str) -> Any:
        if value == "":
            raise InvalidArgument(
                f"{name} is an empty string, as if a variable were empty, so the token would inherit all policies of"
                " the caller or the role: name them, or omit the parameter",
                field=name,
            )
        return super().read(value, name)


CREATE_FIELDS: Mapping[str, Field] = {
    "policies": _TokenPolicies(
        "Policies to attach to the token. Defaults to the policies of the calling token.",
        if_empty=IfEmpty.EVERYTHING,
        keeps_blank=True,
    ),
    "ttl": Duration("Initial TTL of the token.", default=0),
    "lease": Duration("Deprecated name for ttl.", default=0, deprecated="ttl"),
    "explicit_max_ttl": Duration("Hard limit on the token's lifetime, regardless of renewals.", default=0),
    "period": Duration(
        "Make the token periodic: each renewal resets its TTL to this value, with no maximum TTL. Requires sudo.",
        default=0,
    ),
    "num_uses": Integer("Maximum number of uses of the token; 0 for no limit.", default=0, maximum=2**31 - 1),
    "renewable": Boolean("Allow the token to be renewed.", default=True, null_value=False),
    "no_parent": Boolean(
        "Create an orphan token, which is not revoked with the calling token. Requires sudo.", default=False
    ),
    "no_default_policy": Boolean("Do not attach the default policy.", default=False),
    "display_name": Text("Human-readable name of the token.", bytes_max=DISPLAY_NAME_BYTES_MAX),
    "meta": Metadata("String key-value pairs, shown in token lookups and in the audit log."),
    "id": Text(
        "Value to use as the token instead of a random one. Requires the root policy.",
        bytes_max=TOKEN_CHARS_MAX,
        default="",
        secret=True,
    ),
    "entity_alias": Text(
        "Alias of the entity that the token belongs to. The token role must list it in allowed_entity_aliases.",
        bytes_max=ALIAS_NAME_BYTES_MAX,
    ),
    "type": Text("Token type. Defaults to service, unless the role specifies another type.", choices=tuple(TokenType)),
}


async def create_token(
    ctx: HandlerContext,
    tree: StorageView,
    *,
    batch: BatchTokens,
    find_restricting: FindRestricting,
    orphan: bool = False,
    rules: type[GrantRules] | None = None,
) -> Response:
    """Create a child of the calling token in the request's namespace.

    A token created from a parent namespace is an orphan and has only the policies that were requested.
    rules: by default, those of the cluster's mode.
    """
    if isinstance(ctx.caller.token, TokenEntry) and ctx.caller.token.type == TokenType.BATCH:
        raise FailedPrecondition("a batch token cannot create tokens: use a service token")
    view = token_scope.request_store(ctx, tree)
    parent = await store.by_accessor(
        token_scope.caller_store(ctx, tree), ctx.caller.accessor, now=ctx.now, mounted=ctx.auth_mounts
    )
    if parent is None:
        raise Unauthenticated("the token is no longer valid: log in again and send the new token")
    if parent.entry.num_uses:
        raise FailedPrecondition("a token with a use limit cannot create tokens")
    role, name = None, ctx.fields.get("role", "")
    if name and (role := await roles.load(view, name)) is None:
        raise NotFound("no such token role")
    if ctx.caller.scope != ctx.scope:
        if not ctx.caller.sudo:
            raise PermissionDenied("creating a token in another namespace requires the sudo capability on this path")
        stripped = msgspec.structs.replace(parent.entry, policies=(), entity_id="")  # entities belong to one namespace
        parent = dataclasses.replace(parent, entry=stripped)
    assert isinstance(tree, Transaction)
    ctx = await with_token_tuning(ctx, tree.view(ctx.scope.shared()))
    rules = rules or (VaultGrantRules if ctx.vault_mode else GrantRules)
    grant = rules(ctx, parent.entry, role).derive(orphan=orphan)
    entry = _entry(ctx, parent, role, grant, creators_of(ctx.caller))
    ancestors = await store.load_ancestors(view, entry)
    if len(ancestors) >= store.DEPTH_MAX:
        raise FailedPrecondition(
            f"the token would exceed the limit of {store.DEPTH_MAX} ancestors: create an orphan, or use a"
            " token higher in the hierarchy"
        )
    warnings = grant.warnings + await _missing_policy_warnings(ctx, tree, entry.policies)
    warnings += _early_end_warnings(ctx, entry, ancestors)
    if ctx.data["entity_alias"]:
        entry = msgspec.structs.replace(entry, entity_id=await _entity_of_alias(ctx, tree, role))
    elif entry.entity_id:
        entry = msgspec.structs.replace(entry, login_alias=parent.entry.inherited_login_alias)
    if grant.is_delegated:
        entry = await inherit_ceilings(ctx, tree, entry, find_restricting)
    identity_policies = (await token_scope.entity_of(ctx.scope, tree, entry))[1]
    if entry.type == TokenType.BATCH:
        token = batch.seal(await record_creators(tree, entry), ctx.scope)
    elif ctx.data.get("all_regions"):
        token, entry = await global_store.create(ctx, tree, entry)
    else:
        if chosen := ctx.data["id"]:
            await _check_id(ctx, view, parent, chosen)
        token = await store.create(view, entry, ctx.random_bytes, ctx.scope, chosen)
    return Response(auth=auth_of(entry, ctx.now, token, identity_policies), auth_entry=entry, warnings=warnings)


async def _entity_of_alias(ctx: HandlerContext, tree: Transaction, role: TokenRole | None) -> str:
    """Return the ID of the entity that `entity_alias` names in the token auth method, creating it if necessary.

    Raises PermissionDenied if the entity is disabled.
    """
    name = ctx.data["entity_alias"]
    if role is None:
        raise InvalidArgument(
            "'entity_alias' is only allowed in combination with token role: use create/ROLE", field="entity_alias"
        )
    if not role.allows_alias(name):
        raise InvalidArgument(
            "invalid 'entity_alias' value: the token role's allowed_entity_aliases do not match it",
            field="entity_alias",
        )
    accessor = (await built_in_mounts(tree.view(ctx.scope.shared()), ctx.scope))[TOKEN_PATH].accessor
    identity = tree.view(identity_prefix(ctx.scope))
    login = await with_stored_spelling(identity, accessor, Login(alias=name, case_insensitive=True))
    await check_login(identity, accessor, login)
    return await entity_of_login(identity, accessor, login.alias, {}, ctx.now, ctx.random_bytes)


async def _missing_policy_warnings(ctx: HandlerContext, tree: StorageView, policies: Sequence[str]) -> tuple[str, ...]:
    """Return warnings about policies that do not exist. A misspelled name would otherwise silently grant nothing."""
    assert isinstance(tree, Transaction)
    view = tree.view(policy_prefix(ctx.scope))
    built_in = (DEFAULT_POLICY, ROOT_POLICY)
    unknown = [name for name in policies if name not in built_in and await view.get(name) is None]
    return tuple(f"policy {name!r} does not exist yet: it grants nothing until it is created" for name in unknown)


def _early_end_warnings(ctx: HandlerContext, entry: TokenEntry, ancestors: Sequence[TokenEntry]) -> tuple[str, ...]:
    """Return a warning if an ancestor's expiry cuts short an access key, or a token whose lifetime was chosen."""
    is_access_key = entry.path.startswith(store.ACCESS_KEY_PATH)
    if not (is_access_key or entry.period_s or ctx.data["ttl"] or ctx.data["lease"]):
        return ()
    remaining_s = min((one.remaining_s(ctx.now) for one in ancestors if one.expires is not None), default=None)
    if remaining_s is None or (not entry.period_s and entry.ttl_s <= remaining_s):
        return ()
    warning = (
        f"this {'access key' if is_access_key else 'token'} stops working when the token that created it ends, which is"
        f" in {remaining_s} s without a renewal: for an application, use a token role with orphan=true"
    )
    return (warning,)


async def _check_id(ctx: HandlerContext, view: StorageView, parent: AuthenticatedToken, chosen: str) -> None:
    """Validate a custom token ID. Only root may choose one, since it may be guessable. A "." is reserved for prefixes
    and namespace IDs.
    """
    if ROOT_POLICY not in parent.entry.policies or not ctx.scope.is_root:
        raise PermissionDenied("only a token with the root policy can set id, and only in the root namespace")
    if not chosen.isascii() or not chosen.isprintable() or any(character in chosen for character in " ."):
        raise InvalidArgument("id must be printable ASCII without '.' or spaces", field="id")
    if await store.exists(view, chosen):
        raise AlreadyExists("a token with this id already exists: revoke it first, or choose another id")


def auth_of(entry: TokenEntry, now: datetime, token: str, identity_policies: Sequence[str] = ()) -> dict[str, Any]:
    """Return the `auth` block for a token, in Vault's format. identity_policies: the policies from its entity."""
    return {
        "client_token": token,
        "accessor": entry.accessor,
        "policies": sorted({*entry.policies, *identity_policies}),
        "token_policies": list(entry.policies),
        "identity_policies": list(identity_policies) or None,
        "metadata": entry.metadata or None,
        "lease_duration": entry.remaining_s(now),
        "renewable": entry.renewable,
        "token_type": entry.type,
        "orphan": entry.orphan,
        "num_uses": entry.num_uses,
        "entity_id": entry.entity_id,
        "mfa_requirement": None,
    }


def _entry(
    ctx: HandlerContext, parent: AuthenticatedToken, role: TokenRole | None, grant: Grant, creators: Creators
) -> TokenEntry:
    is_batch = grant.type is TokenType.BATCH
    orphan = grant.orphan or ctx.caller.scope != ctx.scope
    renewable = ctx.data["renewable"] and (role is None or role.renewable)
    return TokenEntry(
        accessor="" if is_batch else store.new_accessor(ctx.random_bytes),
        type=grant.type.value,
        policies=grant.policies,
        created=ctx.now,
        ttl_s=grant.ttl_s,
        creation_ttl_s=grant.ttl_s,
        explicit_max_ttl_s=grant.explicit_max_ttl_s,
        period_s=grant.period_s,
        num_uses=grant.num_uses,
        parent="" if orphan else parent.hash,
        orphan=orphan,
        renewable=renewable and not is_batch and grant.ttl_s > 0,
        bound_cidrs=grant.bound_cidrs,
        role=ctx.fields.get("role", ""),
        entity_id="" if orphan else parent.entry.entity_id,  # as in Vault, an orphan has no entity
        display_name=grant.display_name,
        metadata=ctx.data["meta"] or {},
        path=f"auth/token/{ctx.path}" + (f"/{role.path_suffix}" if role is not None and role.path_suffix else ""),
        max_ttl_s=ctx.longest_ttl_s,
        creators=creators,
    )
