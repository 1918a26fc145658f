"""`auth/token/create`: what a new token may be like, given who makes it. The meanings are Vault's."""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    Integer,
    Response,
    StorageView,
    Text,
    TokenType,
)
from holdfast.core.plugin.forms import Metadata, Policies
from holdfast.core.plugin.helpers.token_params import type_of
from holdfast.core.policy.names import DEFAULT_POLICY, policy_prefix
from holdfast.core.tokens import roles, store, token_scope
from holdfast.core.tokens.batch import BatchTokens
from holdfast.core.tokens.entries import DEFAULT_TTL_S, ROOT_POLICY, TokenEntry, smaller
from holdfast.core.tokens.roles import TokenRole
from holdfast.core.tokens.store import TOKEN_CHARS_MAX, Known
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

CREATE_FIELDS: Mapping[str, Field] = {
    "policies": Policies("Policies of the token; those of who makes it when not given."),
    "ttl": Duration("How long it lives.", default=0),
    "explicit_max_ttl": Duration("It never lives longer than this, however it is renewed.", default=0),
    "period": Duration("A renewal gives this much again, without a maximum. Needs sudo.", default=0),
    "num_uses": Integer("How often it may be used; 0 for no limit.", default=0, maximum=2**31 - 1),
    "renewable": Boolean("Whether it can be renewed.", default=True),
    "no_parent": Boolean("Whether it outlives the token that it is made with. Needs sudo.", default=False),
    "no_default_policy": Boolean("Whether it does without the policy default.", default=False),
    "display_name": Text("For people.", bytes_max=256),
    "meta": Metadata("Strings by name, shown with the token and in the audit log."),
    "id": Text(
        "The token itself, in place of a random one. Needs the policy root.",
        bytes_max=TOKEN_CHARS_MAX,
        default="",
        secret=True,
    ),
    "type": Text("What it is; service when neither this nor a role says otherwise.", choices=tuple(TokenType)),
}


async def create_token(ctx: HandlerContext, tree: StorageView, *, batch: BatchTokens, orphan: bool = False) -> Response:
    """Make a token of the request's namespace with the one that asks. One that was made with a token of a namespace
    above is an orphan and has only policies that it was given."""
    if isinstance(ctx.caller.token, TokenEntry) and ctx.caller.token.type == TokenType.BATCH:
        raise FailedPrecondition("a batch token makes no tokens: use a service token")
    view = token_scope.here(ctx, tree)
    parent = await store.named(
        token_scope.callers(ctx, tree), ctx.caller.accessor, now=ctx.now, mounted=ctx.auth_mounts
    )
    if parent is None:
        raise Unauthenticated("the token is not valid any more: log in again and send the new token")
    if parent.entry.num_uses:
        raise FailedPrecondition("a token with a limited number of uses makes no tokens")
    role, name = None, ctx.fields.get("role", "")
    if name and (role := await roles.load(view, name)) is None:
        raise NotFound("there is no token role of this name")
    if ctx.caller.scope != ctx.scope:
        if not ctx.caller.sudo:
            raise PermissionDenied("a token of another namespace is made with the capability sudo on this path only")
        above = msgspec.structs.replace(parent.entry, policies=(), entity_id="")  # entities are their namespace's
        orphan, parent = True, dataclasses.replace(parent, entry=above)
    entry, warnings = _entry(ctx, parent, role, name, orphan=orphan)
    if not entry.orphan and await store.depth(view, entry) >= store.DEPTH_MAX:
        raise FailedPrecondition(
            f"{store.DEPTH_MAX} tokens stand above this one, the most allowed: make an orphan, or use a token above"
        )
    warnings += await _unknown(ctx, tree, entry.policies)
    if entry.type == TokenType.BATCH:
        return Response(auth=auth_of(entry, ctx.now, batch.seal(entry, ctx.scope)), warnings=warnings)
    if chosen := ctx.data["id"]:
        await _check_id(ctx, view, parent, chosen)
    token = await store.create(view, entry, ctx.random_bytes, ctx.scope, chosen)
    return Response(auth=auth_of(entry, ctx.now, token), warnings=warnings)


async def _unknown(ctx: HandlerContext, tree: StorageView, policies: Sequence[str]) -> tuple[str, ...]:
    """What to say of policies that there are none of: a misspelt name gives nothing, and no error later says why."""
    assert isinstance(tree, Transaction)
    view = tree.view(policy_prefix(ctx.scope))
    known = (DEFAULT_POLICY, ROOT_POLICY)
    unknown = [name for name in policies if name not in known and await view.get(name) is None]
    return tuple(f"there is no policy {name!r} yet: it gives nothing until it is written" for name in unknown)


async def _check_id(ctx: HandlerContext, view: StorageView, parent: Known, chosen: str) -> None:
    """Whoever chooses a token chooses how well it can be guessed. One with a "." would be taken for another kind."""
    if ROOT_POLICY not in parent.entry.policies or not ctx.scope.is_root:
        raise PermissionDenied("only a token with the policy root chooses a token, in the root namespace")
    if not chosen.isascii() or not chosen.isprintable() or any(character in chosen for character in " ."):
        raise InvalidArgument("the id has a '.', a space or an unprintable character", field="id")
    if await store.exists(view, chosen):
        raise AlreadyExists("there is a token of this id: revoke it first, or choose another")


def auth_of(entry: TokenEntry, now: datetime, token: str, identity_policies: Sequence[str] = ()) -> dict[str, Any]:
    """What is returned with a new token, as Vault's `auth`. identity_policies: those that come of its entity."""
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
    ctx: HandlerContext, parent: Known, role: TokenRole | None, role_name: str, *, orphan: bool
) -> tuple[TokenEntry, tuple[str, ...]]:
    data = ctx.data
    if data["no_parent"]:
        if not ctx.caller.sudo:
            raise PermissionDenied("no_parent needs the capability sudo on this path")
        orphan = True
    period_s = data["period"]
    if period_s and not ctx.caller.sudo:
        raise PermissionDenied("period needs the capability sudo on this path")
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
    ttl_s, warnings = _ttl(data["ttl"], period_s, explicit_s, ctx.longest_ttl_s, root=ROOT_POLICY in policies)
    if ROOT_POLICY in policies and parent.entry.ttl_s and not ttl_s:
        raise InvalidArgument("a token that expires makes no root token that does not: give a ttl", field="ttl")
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
        entity_id="" if orphan else parent.entry.entity_id,  # it is nobody's, as Vault's
        display_name=_display_name(data["display_name"]),
        metadata=data["meta"] or {},
        path=f"auth/token/{ctx.path}",
        max_ttl_s=ctx.longest_ttl_s,
    )
    return entry, warnings


def _type(ctx: HandlerContext, role: TokenRole | None) -> TokenType:
    """What the token is: what its role insists on, else what is asked for, else what the role prefers."""
    asked = TokenType(given) if (given := ctx.data["type"]) else None
    insists, preferred = type_of(role.token_type if role is not None else "")
    if insists and asked is not None and asked is not preferred:
        raise PermissionDenied(f"the token role makes {preferred} tokens only")
    return asked or preferred


def _check_batch(bounds: Mapping[str, int], policies: tuple[str, ...]) -> None:
    for name, value in bounds.items():
        if value:
            raise InvalidArgument(f"a batch token has no {name}, since nothing is kept of it", field=name)
    if ROOT_POLICY in policies:
        raise InvalidArgument("a batch token cannot have the policy root", field="policies")


def _policies(ctx: HandlerContext, parent: Known, role: TokenRole | None) -> tuple[str, ...]:
    """As handleCreateCommon in vault/token_store.go: a role decides only when it names policies, allowed or not;
    otherwise a token gives what it has, unless sudo says more."""
    asked, held = set(ctx.data["policies"]), set(parent.entry.policies)
    if role is not None and role.decides:
        default = not role.forbids(DEFAULT_POLICY)
        chosen = asked or set(role.allowed_policies) or (set() if role.restricts else held)
        if not all(role.allows(policy) or policy == DEFAULT_POLICY for policy in chosen):
            raise PermissionDenied("the token role does not allow one of the policies")
        if not default:
            chosen = chosen - {DEFAULT_POLICY}
    else:
        if not ctx.caller.sudo and not asked <= held:
            raise PermissionDenied("a token gives policies that it has; others need the capability sudo on this path")
        chosen = asked or held
        default = bool(asked) and (ctx.caller.sudo or DEFAULT_POLICY in held)
    if ctx.data["no_default_policy"] or (role is not None and role.token_no_default_policy):
        default = False
        chosen = chosen - ({DEFAULT_POLICY} - asked)
    if ROOT_POLICY in chosen:
        if not ctx.scope.is_root:
            raise PermissionDenied("tokens with the policy root are of the root namespace only")
        if ROOT_POLICY not in parent.entry.policies:
            raise PermissionDenied("only a token with the policy root makes one with it")
        return (ROOT_POLICY,)
    return tuple(sorted(chosen | ({DEFAULT_POLICY} if default else set())))


def _ttl(asked_s: int, period_s: int, explicit_s: int, system_s: int, *, root: bool) -> tuple[int, tuple[str, ...]]:
    """How long the token lives at first, and what to say of it."""
    if root and not asked_s and not period_s and not explicit_s:
        return 0, ()
    wanted_s = period_s or asked_s or DEFAULT_TTL_S
    bounds = [explicit_s] if explicit_s else []
    if not period_s:
        bounds.append(system_s)
    longest_s = min(bounds, default=wanted_s)
    if asked_s and not period_s and asked_s > longest_s:
        return longest_s, (f"the ttl was cut to the longest that is allowed, {longest_s} s",)
    return min(wanted_s, longest_s), ()


def _display_name(given: str) -> str:
    return "token" + ("-" + re.sub(r"[^a-zA-Z0-9_.-]", "-", given) if given else "")
