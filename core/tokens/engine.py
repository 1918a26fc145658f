"""`auth/token/`: making, looking up, renewing and revoking tokens."""

from __future__ import annotations

import functools
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from holdfast.core.identity import identity_prefix, refresh_groups
from holdfast.core.logins.token_issue import bounds
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Mount, MountTable
from holdfast.core.plugin import (
    Duration,
    Engine,
    Field,
    HandlerContext,
    Login,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    TokenType,
)
from holdfast.core.plugin.forms import After, common
from holdfast.core.plugin.names import PAGING, read_page
from holdfast.core.plugin.times import rfc3339
from holdfast.core.policy.names import DEFAULT_POLICY
from holdfast.core.tokens import store, token_scope
from holdfast.core.tokens.access_keys import create_access_key
from holdfast.core.tokens.batch import BATCH_CHARS_MAX, BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.creation import CREATE_FIELDS, auth_of, create_token
from holdfast.core.tokens.entries import TokenEntry, smaller
from holdfast.core.tokens.roles import as_role_has_it, role_paths
from holdfast.core.tokens.store import Known
from holdfast.core.tokens.tidy import sweep_page
from holdfast.proto.errors import FailedPrecondition, NotFound, Unauthenticated
from holdfast.storage.transaction import Transaction

# Renewing a token that came of a login: the auth method is asked whether it would still let its holder in.


async def as_of_now(
    ctx: HandlerContext, tree: Transaction, scope: Scope, entry: TokenEntry, methods: Mapping[str, Engine]
) -> TokenEntry:
    """The entry with the bounds that its auth method sets now; with the system's when it came of no login, and as it is
    when the method says nothing of renewals. The holder is in the external groups that the method names by then. What
    is read becomes a precondition of the renewal. ctx: of the renewal.

    Raises FailedPrecondition when the method knows the holder no more or gives other policies by now, as Vault's do."""
    asked, system_s = await _asked(ctx, tree, scope, entry, methods), ctx.longest_ttl_s
    if asked is None:
        return entry if entry.mount else msgspec.structs.replace(entry, max_ttl_s=system_s)
    login, mount = asked
    default = () if login.no_default_policy else (DEFAULT_POLICY,)
    if tuple(sorted({*login.policies, *default})) != entry.policies:
        raise FailedPrecondition("the policies of this login have changed since: log in again")
    if login.groups is not None and entry.entity_id:
        await refresh_groups(tree.view(identity_prefix(scope)), entry.entity_id, mount.accessor, login.groups)
    networks = common(entry.bound_cidrs, login.bound_cidrs)
    if networks is None:
        raise FailedPrecondition("the login is bound to other networks than the token: log in again")
    return msgspec.structs.replace(
        entry,
        bound_cidrs=networks,
        **bounds(login, mount, system_s),
        explicit_max_ttl_s=smaller(entry.explicit_max_ttl_s, login.explicit_max_ttl_s),
    )


async def _asked(
    ctx: HandlerContext, tree: Transaction, scope: Scope, entry: TokenEntry, methods: Mapping[str, Engine]
) -> tuple[Login, Mount] | None:
    record = await tree.get(scope.shared(MOUNTS_NAME)) if entry.mount else None
    if record is None:
        return None
    mount = next((mount for mount in MountTable.decode(record).mounts.values() if mount.uuid == entry.mount), None)
    renews = _renewal(ctx, methods.get(mount.type)) if mount is not None else None
    if mount is None or renews is None:
        return None
    login: Login | None = await renews({**entry.metadata, **entry.known}, tree.view(mount.records(scope)))
    if login is None:
        raise FailedPrecondition("the auth method knows the holder of this token no more: log in again")
    return login, mount


def _renewal(ctx: HandlerContext, method: Engine | None) -> Any:
    """How a method is asked, if it says anything of renewals."""
    for_holder = getattr(method, "login_of_holder", None)
    return getattr(method, "login_now", None) if for_holder is None else functools.partial(for_holder, ctx)


_TOKEN: Mapping[str, Field] = {"token": Text("The token.", bytes_max=BATCH_CHARS_MAX, required=True, secret=True)}
_ACCESSOR: Mapping[str, Field] = {"accessor": Text("Names the token.", required=True)}
_BATCH = "a batch token is neither renewed nor revoked: it ends by itself, or with the token it was made with"
_INCREMENT: Mapping[str, Field] = {"increment": Duration("How long it is to live from now on.", default=0)}


class TokenEngine:
    """Its view is the token store. batch: what makes and opens batch tokens. methods: the auth methods that
    tokens come of."""

    type = "token"
    help = "Makes, shows, renews and revokes tokens."

    def __init__(self, batch: BatchTokens, methods: Mapping[str, Engine] | None = None) -> None:
        self._batch = batch
        self._methods = methods or {}

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        making = OperationSpec(
            functools.partial(create_token, batch=self._batch), "Make a token.", CREATE_FIELDS, in_turn=False
        )
        orphaning = OperationSpec(
            functools.partial(create_token, batch=self._batch, orphan=True),
            "Make an orphan.",
            CREATE_FIELDS,
            in_turn=False,
        )
        signing = OperationSpec(
            functools.partial(create_access_key, batch=self._batch),
            "Make a token with an access key, for clients that sign requests as AWS's do.",
            CREATE_FIELDS,
            in_turn=False,
        )
        own = OperationSpec(lookup_self, "Read what is stored of the token that asks.")
        return (
            PathSpec("create", {Operation.UPDATE: making}, "Makes a token with the one that asks.", tree=True),
            PathSpec(
                "create-orphan", {Operation.UPDATE: orphaning}, "Makes a token without a parent.", sudo=True, tree=True
            ),
            PathSpec(
                "create/{role}",
                {Operation.UPDATE: making},
                "Makes a token by a role.",
                captures={"role": "The role's name."},
                tree=True,
            ),
            PathSpec("access-key", {Operation.UPDATE: signing}, "Makes an access key.", tree=True),
            PathSpec(
                "access-key/{role}",
                {Operation.UPDATE: signing},
                "Makes an access key by a token role.",
                captures={"role": "The role's name."},
                tree=True,
            ),
            PathSpec(
                "lookup-self",
                {Operation.READ: own, Operation.UPDATE: own},
                "The token that asks.",
                tree=True,
            ),
            PathSpec(
                "lookup",
                {
                    Operation.READ: own,
                    Operation.UPDATE: OperationSpec(
                        self._lookup, "Read what is stored of a token.", _TOKEN, in_turn=False
                    ),
                },
                "A token; that which asks, for a read.",
                tree=True,
            ),
            _one("lookup-accessor", _lookup_accessor, "Read what is stored of a token.", _ACCESSOR, tree=True),
            _one(
                "renew-self", self._renew_self, "Renew the token that asks.", _INCREMENT, tree=True, asks_outside=True
            ),
            _one("renew", self._renew, "Renew a token.", {**_TOKEN, **_INCREMENT}, tree=True, asks_outside=True),
            _one(
                "renew-accessor",
                self._renew_accessor,
                "Renew a token.",
                {**_ACCESSOR, **_INCREMENT},
                tree=True,
                asks_outside=True,
            ),
            _one("revoke-self", _revoke_self, "Revoke the token that asks and those made with it.", {}, tree=True),
            _one("revoke", _revoke, "Revoke a token and those made with it.", _TOKEN),
            _one("revoke-accessor", _revoke_accessor, "Revoke a token and those made with it.", _ACCESSOR),
            _one("revoke-orphan", _revoke_orphan, "Revoke a token; those made with it stay.", _TOKEN, sudo=True),
            PathSpec(
                "accessors",
                {
                    Operation.LIST: OperationSpec(_accessors, "List the accessors.", PAGING),
                },
                "The accessors of all tokens.",
                sudo=True,
            ),
            _one(
                "tidy",
                _tidy,
                "Sweep up what is left of ended tokens, a page.",
                {"after": After("Where to go on.")},
                sudo=True,
            ),
            *role_paths(),
        )

    async def _renew_self(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = token_scope.callers(ctx, tree)
        known = await self._renewable(ctx, tree, ctx.caller.scope, await _self(ctx, view))
        held = await token_scope.entity_of(ctx.caller.scope, tree, known.entry)  # a renewal may change its groups
        return _renewed(ctx, view, known, held[1])

    async def _renew(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = token_scope.here(ctx, tree)
        known = await self._renewable(ctx, tree, ctx.scope, await _given(ctx, view))
        return _renewed(ctx, view, known, (await token_scope.entity_of(ctx.scope, tree, known.entry))[1])

    async def _renew_accessor(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = token_scope.here(ctx, tree)
        known = await self._renewable(ctx, tree, ctx.scope, await _accessed(ctx, view))
        return _renewed(ctx, view, known, (await token_scope.entity_of(ctx.scope, tree, known.entry))[1])

    async def _renewable(self, ctx: HandlerContext, tree: StorageView, scope: Scope, known: Known) -> Known:
        assert isinstance(tree, Transaction)
        if not known.entry.renewable:
            raise FailedPrecondition("the token cannot be renewed: log in again, or make one that can be")
        entry = await as_role_has_it(tree.view(store.tokens_prefix(scope)), known.entry)
        entry = await as_of_now(ctx, tree, scope, entry, self._methods)
        if entry.longest_s(ctx.now) <= 0:
            raise FailedPrecondition("the token has reached the end of its longest life: log in again")
        return Known(known.hash, entry, known.scope)

    async def _lookup(self, ctx: HandlerContext, tree: StorageView) -> Response:
        token, view = ctx.data["token"], token_scope.here(ctx, tree)
        if token.startswith(BATCH_PREFIX):
            known = await self._batch.known(view, token, now=ctx.now, mounted=ctx.auth_mounts, scope=ctx.scope)
            if known is None:
                raise NotFound("there is no such token, or it has ended")
        else:
            known = await _given(ctx, view)
        return _shown(ctx, known.entry, *await token_scope.entity_of(ctx.scope, tree, known.entry))


def _one(
    name: str, handler: Any, help_: str, takes: Mapping[str, Field], *, sudo: bool = False, tree: bool = False,
    asks_outside: bool = False,
) -> PathSpec:  # fmt: skip
    """Not in turn: each is about a token of its own, and the paths hold none that would distinguish them."""
    operation = OperationSpec(handler, help_, takes, in_turn=False, asks_outside=asks_outside)
    return PathSpec(name, {Operation.UPDATE: operation}, help_, sudo=sudo, tree=tree)


async def lookup_self(ctx: HandlerContext, tree: StorageView) -> Response:
    """The caller's token as Vault shows it, without the token itself: who asks has it, and an answer may be kept."""
    if is_batch(ctx):
        return _shown(ctx, ctx.caller.token, ctx.caller.entity_id, ctx.caller.identity_policies)
    known = await _self(ctx, token_scope.callers(ctx, tree))
    return _shown(ctx, known.entry, ctx.caller.entity_id, ctx.caller.identity_policies)


async def _lookup_accessor(ctx: HandlerContext, tree: StorageView) -> Response:
    entry = (await _accessed(ctx, token_scope.here(ctx, tree))).entry
    return _shown(ctx, entry, *await token_scope.entity_of(ctx.scope, tree, entry))


def _renewed(ctx: HandlerContext, view: StorageView, known: Known, identity_policies: Sequence[str]) -> Response:
    asked_s = ctx.data["increment"]
    renewed = known.entry.renewed_at(ctx.now, asked_s)
    store.store(view, known, renewed)
    warnings: tuple[str, ...] = ()
    if asked_s > renewed.ttl_s:
        warnings = (f"the increment was cut to the longest that is allowed, {renewed.ttl_s} s",)
    return Response(auth=auth_of(renewed, ctx.now, "", identity_policies), warnings=warnings)


async def _revoke_self(ctx: HandlerContext, tree: StorageView) -> Response:
    view = token_scope.callers(ctx, tree)
    await store.revoke(view, await _self(ctx, view))
    return Response()


async def _revoke(ctx: HandlerContext, view: StorageView) -> Response:
    await store.revoke(view, await _given(ctx, view))
    return Response()


async def _revoke_accessor(ctx: HandlerContext, view: StorageView) -> Response:
    await store.revoke(view, await _accessed(ctx, view))
    return Response()


async def _revoke_orphan(ctx: HandlerContext, view: StorageView) -> Response:
    await store.revoke_orphaning(view, await _given(ctx, view))
    return Response()


async def _accessors(ctx: HandlerContext, view: StorageView) -> Response:
    """List in storage order on every protocol, as Vault does: sorting would read every token for each page."""
    page = await read_page(store.accessors(view, ctx.data["after"]), ctx.data["limit"])
    if not page.keys and not ctx.data["after"]:
        raise NotFound("there are no tokens")
    return Response(data={"keys": page.keys}, warnings=page.warnings)


async def _tidy(ctx: HandlerContext, view: StorageView) -> Response:
    removed, after = await sweep_page(view, ctx.now, mounted=ctx.auth_mounts, after=ctx.data["after"])
    return Response(data={"removed": removed, "after": after})


def is_batch(ctx: HandlerContext) -> bool:
    return isinstance(ctx.caller.token, TokenEntry) and ctx.caller.token.type == TokenType.BATCH


async def _self(ctx: HandlerContext, view: StorageView) -> Known:
    if is_batch(ctx):
        raise FailedPrecondition(_BATCH)
    known = await store.named(view, ctx.caller.accessor, now=ctx.now, mounted=ctx.auth_mounts)
    if known is None:
        raise Unauthenticated("the token is not valid any more: log in again and send the new token")
    return known


async def _given(ctx: HandlerContext, view: StorageView) -> Known:
    token = ctx.data["token"]
    if token.startswith(BATCH_PREFIX):
        raise FailedPrecondition(_BATCH)
    known = await store.by_token(view, token, now=ctx.now, mounted=ctx.auth_mounts)
    if known is None:
        raise NotFound("there is no such token, or it has ended")
    return known


async def _accessed(ctx: HandlerContext, view: StorageView) -> Known:
    known = await store.named(view, ctx.data["accessor"], now=ctx.now, mounted=ctx.auth_mounts)
    if known is None:
        raise NotFound("there is no token with this accessor, or it has ended")
    return known


def _shown(ctx: HandlerContext, entry: TokenEntry, entity_id: str, identity_policies: Sequence[str]) -> Response:
    return Response(
        data={
            "accessor": entry.accessor,
            "bound_cidrs": list(entry.bound_cidrs) or None,
            "creation_time": int(entry.created.timestamp()),
            "creation_ttl": entry.creation_ttl_s or entry.ttl_s,
            "display_name": entry.display_name,
            "entity_id": entity_id,
            "expire_time": None if entry.expires is None else rfc3339(entry.expires),
            "explicit_max_ttl": entry.explicit_max_ttl_s,
            "identity_policies": list(identity_policies) or None,
            "issue_time": rfc3339(entry.created),
            "last_renewal": None if entry.renewed is None else rfc3339(entry.renewed),
            "meta": entry.metadata or None,
            "num_uses": entry.num_uses,
            "orphan": entry.orphan,
            "path": entry.path,
            "period": entry.period_s,
            "policies": list(entry.policies),
            "renewable": entry.renewable,
            "role": entry.role,
            "ttl": entry.remaining_s(ctx.now),
            "type": entry.type,
        }
    )
