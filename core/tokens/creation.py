"""`auth/token/create`: derives a new token's properties from the request, the role and the parent, as Vault does."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common.descriptions import DISPLAY_NAME_BYTES_MAX
from holdfast.core.identity import entity_of_login, identity_prefix
from holdfast.core.identity.fields import ALIAS_NAME_BYTES_MAX
from holdfast.core.identity.login import with_stored_spelling
from holdfast.core.mounts.built_in import TOKEN_PATH, built_in_mounts, with_token_tuning
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Login,
    Response,
    StorageView,
    Text,
    TokenType,
)
from holdfast.core.plugin.forms import Metadata, Policies
from holdfast.core.plugin.helpers.token_params import type_of
from holdfast.core.policy.names import DEFAULT_POLICY, policy_prefix
from holdfast.core.tokens import global_store, roles, store, token_scope
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.entries import DEFAULT_TTL_S, ROOT_POLICY, TokenEntry, smaller
from holdfast.core.tokens.roles import TokenRole
from holdfast.core.tokens.store import TOKEN_CHARS_MAX, AuthenticatedToken
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

CREATE_FIELDS: Mapping[str, Field] = {
    "policies": Policies("Policies to attach to the token. Defaults to the policies of the calling token."),
    "ttl": Duration("Initial TTL of the token.", default=0),
    "lease": Duration("Deprecated name for ttl.", default=0, deprecated="ttl"),
    "explicit_max_ttl": Duration("Hard limit on the token's lifetime, regardless of renewals.", default=0),
    "period": Duration(
        "Make the token periodic: each renewal resets its TTL to this value, with no maximum TTL. Requires sudo.",
        default=0,
    ),
    "num_uses": Integer("Maximum number of uses of the token; 0 for no limit.", default=0, maximum=2**31 - 1),
    "renewable": Boolean("Allow the token to be renewed.", default=True),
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


async def create_token(ctx: HandlerContext, tree: StorageView, *, batch: BatchTokens, orphan: bool = False) -> Response:
    """Create a child of the calling token in the request's namespace.

    A token created from a parent namespace is an orphan and has only the policies that were requested.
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
        orphan, parent = True, dataclasses.replace(parent, entry=stripped)
    assert isinstance(tree, Transaction)
    ctx = await with_token_tuning(ctx, tree.view(ctx.scope.shared()))
    entry, warnings = _entry(ctx, parent, role, name, orphan=orphan)
    if not entry.orphan and await store.depth(view, entry) >= store.DEPTH_MAX:
        raise FailedPrecondition(
            f"the token would exceed the limit of {store.DEPTH_MAX} ancestors: create an orphan, or use a"
            " token higher in the hierarchy"
        )
    warnings += await _missing_policy_warnings(ctx, tree, entry.policies)
    if ctx.data["entity_alias"]:
        entry = msgspec.structs.replace(entry, entity_id=await _entity_of_alias(ctx, tree, role))
    identity_policies = (await token_scope.entity_of(ctx.scope, tree, entry))[1]
    if entry.type == TokenType.BATCH:
        token = batch.seal(entry, ctx.scope)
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
    return await entity_of_login(identity, accessor, login.alias, {}, ctx.now, ctx.random_bytes)


def _denial(ctx: HandlerContext, phrase: str, message: str) -> HoldfastError:
    """Return the error for a token that the caller may not create. Vault reports its phrase with status 400."""
    return InvalidArgument(f"{phrase}: {message}") if ctx.like_vault else PermissionDenied(message)


async def _missing_policy_warnings(ctx: HandlerContext, tree: StorageView, policies: Sequence[str]) -> tuple[str, ...]:
    """Return warnings about policies that do not exist. A misspelled name would otherwise silently grant nothing."""
    assert isinstance(tree, Transaction)
    view = tree.view(policy_prefix(ctx.scope))
    built_in = (DEFAULT_POLICY, ROOT_POLICY)
    unknown = [name for name in policies if name not in built_in and await view.get(name) is None]
    return tuple(f"policy {name!r} does not exist yet: it grants nothing until it is created" for name in unknown)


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
    ctx: HandlerContext, parent: AuthenticatedToken, role: TokenRole | None, role_name: str, *, orphan: bool
) -> tuple[TokenEntry, tuple[str, ...]]:
    data = ctx.data
    if data["no_parent"]:
        if not ctx.caller.sudo:
            phrase = "root or sudo privileges required to create orphan token"
            raise _denial(ctx, phrase, "no_parent requires the sudo capability on this path")
        orphan = True
    period_s = data["period"]
    if period_s and not ctx.caller.sudo:
        phrase = "root or sudo privileges required to create periodic token"
        raise _denial(ctx, phrase, "period requires the sudo capability on this path")
    explicit_s = data["explicit_max_ttl"]
    uses = data["num_uses"]
    renewable = data["renewable"]
    bound: tuple[str, ...] = parent.entry.bound_cidrs
    if role is not None:
        orphan = orphan or role.orphan
        renewable = renewable and role.renewable
        period_s = role.token_period or period_s
        explicit_s = smaller(explicit_s, role.token_explicit_max_ttl)
        uses = smaller(uses, role.token_num_uses)
        bound = role.token_bound_cidrs or bound
    policies = _policies(ctx, parent, role)
    requested_s = data["ttl"] or data["lease"]
    ttl_s, warnings = _ttl(ctx, requested_s, period_s, explicit_s, root=ROOT_POLICY in policies)
    if ROOT_POLICY in policies and parent.entry.ttl_s and not ttl_s:
        raise InvalidArgument("an expiring token cannot create a non-expiring root token: specify a ttl", field="ttl")
    type_ = _type(ctx, role)
    if type_ is TokenType.BATCH:
        _check_batch({"num_uses": uses, "period": period_s, "explicit_max_ttl": explicit_s}, policies)
        renewable = False
    entry = TokenEntry(
        accessor="" if type_ is TokenType.BATCH else store.new_accessor(ctx.random_bytes),
        type=type_.value,
        policies=policies,
        created=ctx.now,
        ttl_s=ttl_s,
        creation_ttl_s=ttl_s,
        explicit_max_ttl_s=explicit_s,
        period_s=period_s,
        num_uses=uses,
        parent="" if orphan else parent.hash,
        orphan=orphan,
        renewable=renewable and ttl_s > 0,
        bound_cidrs=bound,
        role=role_name,
        entity_id="" if orphan else parent.entry.entity_id,  # as in Vault, an orphan has no entity
        display_name=_display_name(data["display_name"]),
        metadata=data["meta"] or {},
        path=f"auth/token/{ctx.path}" + (f"/{role.path_suffix}" if role is not None and role.path_suffix else ""),
        max_ttl_s=ctx.longest_ttl_s,
    )
    return entry, warnings


def _type(ctx: HandlerContext, role: TokenRole | None) -> TokenType:
    """Return the token type: the role's forced type, else the requested type, else the role's default."""
    asked = TokenType(value) if (value := ctx.data["type"]) else None
    forced, preferred = type_of(role.token_type if role is not None else "")
    if forced and asked is not None and asked is not preferred:
        raise PermissionDenied(f"the token role allows only {preferred} tokens")
    return asked or preferred


def _check_batch(bounds: Mapping[str, int], policies: tuple[str, ...]) -> None:
    for name, value in bounds.items():
        if value:
            raise InvalidArgument(f"a batch token cannot have {name}, because it is not stored", field=name)
    if ROOT_POLICY in policies:
        raise InvalidArgument("a batch token cannot have the root policy", field="policies")


def _policies(ctx: HandlerContext, parent: AuthenticatedToken, role: TokenRole | None) -> tuple[str, ...]:
    """Return the new token's policies, following handleCreateCommon in Vault's token_store.go.

    A role applies only if it lists allowed or disallowed policies. Otherwise the policies must be a subset of the
    parent's, unless the caller has sudo.
    """
    asked, held = set(ctx.data["policies"]), set(parent.entry.policies)
    if role is not None and role.decides:
        default = not role.forbids(DEFAULT_POLICY)
        chosen = asked or set(role.allowed_policies) or (set() if role.restricts else held)
        if not all(role.allows(policy) or policy == DEFAULT_POLICY for policy in chosen):
            phrase = "token policies must be subset of the role's allowed policies"
            raise _denial(ctx, phrase, "the token role does not allow one of the requested policies")
        if not default:
            chosen = chosen - {DEFAULT_POLICY}
    else:
        if not ctx.caller.sudo and not asked <= held:
            raise _denial(
                ctx,
                "child policies must be subset of parent",
                "the policies must be a subset of the calling token's, unless it has the sudo capability on this path",
            )
        chosen = asked or held
        default = bool(asked) and (ctx.caller.sudo or DEFAULT_POLICY in held)
    if ctx.data["no_default_policy"] or (role is not None and role.token_no_default_policy):
        default = False
        chosen = chosen - ({DEFAULT_POLICY} - asked)
    if ROOT_POLICY in chosen:
        if not ctx.scope.is_root:
            raise PermissionDenied("tokens with the root policy can be created in the root namespace only")
        if ROOT_POLICY not in parent.entry.policies:
            phrase = "root tokens may not be created without parent token being root"
            raise _denial(ctx, phrase, "only a token with the root policy can create a token with the root policy")
        return (ROOT_POLICY,)
    return tuple(sorted(chosen | ({DEFAULT_POLICY} if default else set())))


def _ttl(
    ctx: HandlerContext, requested_s: int, period_s: int, explicit_s: int, *, root: bool
) -> tuple[int, tuple[str, ...]]:
    """Return the initial TTL and any warning about capping it."""
    if root and not requested_s and not period_s and not explicit_s:
        return 0, ()
    target_s = period_s or requested_s or ctx.default_ttl_s or DEFAULT_TTL_S
    bounds = [explicit_s] if explicit_s else []
    if not period_s:
        bounds.append(ctx.longest_ttl_s)
    max_s = min(bounds, default=target_s)
    if requested_s and not period_s and requested_s > max_s:
        return max_s, (f"the ttl was capped at the maximum of {max_s} s",)
    return min(target_s, max_s), ()


def _display_name(value: str) -> str:
    return "token" + ("-" + re.sub(r"[^a-zA-Z0-9_.-]", "-", value) if value else "")
