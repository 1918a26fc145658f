"""`auth/token/`: create, look up, renew and revoke tokens."""

import dataclasses
import functools
from collections.abc import AsyncGenerator, AsyncIterator, Mapping, Sequence
from typing import Any

import msgspec

from holdfast.common.revocations import NOTHING_REVOKED
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import (
    Duration,
    Engine,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    TokenType,
)
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.effects import Effect, Via, vault_routes, with_effects
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.forms import After, without_host_prefix
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.hooks import hooks_by_type
from holdfast.core.plugin.internal.substitution import Substitution
from holdfast.core.plugin.names import PAGING, read_page
from holdfast.core.plugin.presentation import UNCONFIRMED, Capture, Presentation, Reference
from holdfast.core.tokens import global_store, store, token_scope
from holdfast.core.tokens.access_keys import ALL_REGIONS, create_access_key
from holdfast.core.tokens.batch import BATCH_CHARS_MAX, BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.ceilings import FindRestricting
from holdfast.core.tokens.creation import CREATE_FIELDS, auth_of, create_token
from holdfast.core.tokens.entries import TokenEntry, smaller
from holdfast.core.tokens.imports import import_paths
from holdfast.core.tokens.presentation import PRESENTATION
from holdfast.core.tokens.renewal import Renewal
from holdfast.core.tokens.resolution import FindAccessor, TokenName, is_hashed
from holdfast.core.tokens.roles import diagnose_roles, role_paths
from holdfast.core.tokens.store import AuthenticatedToken
from holdfast.core.tokens.tidy import sweep_page
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.transaction import Transaction

_EFFECTS = (
    Effect("token.create", "update create", (*vault_routes("update create-orphan"), Via("update access-key"))),
    Effect("token.create_from_role", "update create/{role}", (Via("update access-key/{role}"),)),
    Effect("token.look_up", "update lookup", vault_routes("update lookup-accessor")),
    Effect("token.look_up_self", "read lookup-self", vault_routes("read lookup")),
    Effect("token.renew", "update renew", vault_routes("update renew-accessor")),
    Effect("token.revoke", "update revoke", vault_routes("update revoke-accessor", "update revoke-orphan")),
)


_TOKEN: Mapping[str, Field] = {
    "token": TokenName(
        "The token to operate on.", bytes_max=BATCH_CHARS_MAX, required=True, secret=True, null_value=NotNull()
    )
}
_ACCESSOR: Mapping[str, Field] = {"accessor": TokenName("Accessor of the token.", required=True)}
_BATCH = "a batch token cannot be renewed or revoked: it expires at the end of its TTL or with its parent token"
_NO_TOKEN = "no such token: it does not exist, has expired or was revoked"  # noqa: S105  (a message)
_NO_ACCESSOR = "no token with this accessor: it does not exist, has expired or was revoked"
_OMITTED_IF_EMPTY = ("bound_cidrs", "identity_policies", "last_renewal", "last_renewal_time", "period", "role")
_INCREMENT: Mapping[str, Field] = {"increment": Duration("Requested TTL, counted from now.", default=0)}


class TokenEngine:
    """Serves `auth/token/`. batch: encrypts and decrypts batch tokens. methods: the auth methods, for renewals."""

    type = "token"
    help = "Create, look up, renew and revoke tokens."
    presentation = PRESENTATION
    sole_routes = ("accessors", "lookup-self", "renew-self", "revoke-self", "roles", "roles/{role}", "tidy")

    def __init__(
        self,
        batch: BatchTokens,
        methods: Mapping[str, Engine],
        find_restricting: FindRestricting,
        find_accessor: FindAccessor,
    ) -> None:
        self._batch = batch
        self._methods = hooks_by_type(methods)
        self._find_restricting = find_restricting
        self._find_accessor = find_accessor

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report invalid token roles."""
        return diagnose_roles(view)

    def paths(self) -> Sequence[PathSpec]:
        create = OperationSpec(
            functools.partial(create_token, batch=self._batch, find_restricting=self._find_restricting),
            "Create a token.",
            CREATE_FIELDS,
            serialize=False,
            presentation=UNCONFIRMED,
        )
        create_orphan = OperationSpec(
            functools.partial(create_token, batch=self._batch, find_restricting=self._find_restricting, orphan=True),
            "Create an orphan token.",
            CREATE_FIELDS,
            serialize=False,
        )
        create_key = OperationSpec(
            functools.partial(create_access_key, batch=self._batch, find_restricting=self._find_restricting),
            "Create a token with an access key, for clients that sign requests with AWS Signature Version 4.",
            CREATE_FIELDS,
            serialize=False,
        )
        self_lookup = OperationSpec(lookup_self, "Look up the calling token.", presentation=UNCONFIRMED)
        paths = (
            PathSpec(
                "create",
                {Operation.UPDATE: create},
                "Creates a child of the calling token.",
                tree=True,
                null_clears=True,
            ),
            PathSpec(
                "create-orphan",
                {Operation.UPDATE: create_orphan},
                "Creates a token without a parent.",
                null_clears=True,
                sudo=True,
                tree=True,
            ),
            PathSpec(
                "create/{role}",
                {Operation.UPDATE: create},
                "Creates a token from a token role.",
                null_clears=True,
                captures={"role": Capture("Name of the token role.", Reference("role", "roles"))},
                tree=True,
            ),
            PathSpec(
                "access-key",
                {
                    Operation.UPDATE: dataclasses.replace(
                        create_key, fields={**CREATE_FIELDS, "all_regions": ALL_REGIONS}
                    )
                },
                "Creates an access key ID and secret for the AWS API.",
                tree=True,
            ),
            PathSpec(
                "access-key/{role}",
                {Operation.UPDATE: create_key},
                "Creates an access key from a token role.",
                captures={"role": Capture("Name of the token role.", Reference("role", "roles"))},
                tree=True,
            ),
            PathSpec(
                "lookup-self",
                {Operation.READ: self_lookup, Operation.UPDATE: self_lookup},
                "The properties of the calling token.",
                tree=True,
            ),
            PathSpec(
                "lookup",
                {
                    Operation.READ: self_lookup,
                    Operation.UPDATE: OperationSpec(
                        self._lookup,
                        "Look up the properties of a token.",
                        _TOKEN,
                        serialize=False,
                        presentation=Presentation(creates=False, edits=False, confirm=False),
                    ),
                },
                "The properties of the given token or, for a read, of the calling token.",
                tree=True,
            ),
            _update_path(
                "lookup-accessor",
                _lookup_accessor,
                "Look up the properties of a token by its accessor.",
                _ACCESSOR,
                tree=True,
            ),
            _update_path(
                "renew-self", self._renew_self, "Renew the calling token.", _INCREMENT, tree=True, calls_external=True
            ),
            _update_path(
                "renew", self._renew, "Renew a token.", {**_TOKEN, **_INCREMENT}, tree=True, calls_external=True
            ),
            _update_path(
                "renew-accessor",
                self._renew_accessor,
                "Renew a token by its accessor.",
                {**_ACCESSOR, **_INCREMENT},
                tree=True,
                calls_external=True,
            ),
            _update_path("revoke-self", _revoke_self, "Revoke the calling token and its children.", {}, tree=True),
            _update_path("revoke", _revoke, "Revoke a token and its children.", _TOKEN),
            _update_path(
                "revoke-accessor",
                self._revoke_accessor,
                "Revoke the token with an accessor, and its children.",
                {"accessor": TokenName("Accessor of the token, or its hash from an audit entry.", required=True)},
                tree=True,
            ),
            _update_path(
                "revoke-orphan", _revoke_orphan, "Revoke a token and make its children orphans.", _TOKEN, sudo=True
            ),
            PathSpec(
                "accessors",
                {
                    Operation.LIST: OperationSpec(_accessors, "List the token accessors.", PAGING),
                },
                "The accessors of all tokens.",
                sudo=True,
                tree=True,
            ),
            _update_path(
                "tidy",
                _tidy,
                "Delete one page of expired tokens from storage.",
                {"after": After("Cursor returned by the previous call.")},
                sudo=True,
            ),
            *role_paths(),
            *import_paths(self._methods),
        )
        return with_effects(paths, _EFFECTS)

    async def _renew_self(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = await token_scope.store_of_accessor(tree, ctx.caller.scope, ctx.caller.accessor)
        token = await self._renewable(ctx, tree, ctx.caller.scope, await _calling_token(ctx, view))
        identity = await token_scope.entity_of(ctx.caller.scope, tree, token.entry)  # a renewal may change its groups
        return _apply_renewal(ctx, view, token, identity[1])

    async def _renew(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = token_scope.request_store(ctx, tree)
        token = await self._renewable(ctx, tree, ctx.scope, await _token_from_request(ctx, view))
        return _apply_renewal(ctx, view, token, (await token_scope.entity_of(ctx.scope, tree, token.entry))[1])

    async def _renew_accessor(self, ctx: HandlerContext, tree: StorageView) -> Response:
        view = await token_scope.store_of_accessor(tree, ctx.scope, ctx.data["accessor"])
        token = await self._renewable(ctx, tree, ctx.scope, await _token_from_accessor(ctx, view))
        return _apply_renewal(ctx, view, token, (await token_scope.entity_of(ctx.scope, tree, token.entry))[1])

    async def _renewable(
        self, ctx: HandlerContext, tree: StorageView, scope: Scope, token: AuthenticatedToken
    ) -> AuthenticatedToken:
        assert isinstance(tree, Transaction)
        entry = await Renewal(ctx, tree, scope, self._methods, self._find_restricting).restrict(token.entry)
        return AuthenticatedToken(token.hash, entry, token.scope)

    async def _revoke_accessor(self, ctx: HandlerContext, tree: StorageView) -> Response:
        assert isinstance(tree, Transaction)
        accessor = ctx.data["accessor"]
        if is_hashed(accessor) and (found := await self._find_accessor(tree, ctx.scope, accessor)):
            accessor = found
            if denial := await ctx.check_substitution(Substitution(parameters={"accessor": accessor})):
                raise PermissionDenied(f"permission denied: the hash is checked as its accessor too, and {denial}")
        view = await token_scope.store_of_accessor(tree, ctx.scope, accessor)
        token = await store.by_accessor(view, accessor, now=ctx.now, mounted=ctx.auth_mounts)
        if token is None:
            return _nothing_revoked(_NO_ACCESSOR)
        await (global_store.revoke if global_store.is_global(accessor) else store.revoke)(view, token)
        return Response()

    async def _lookup(self, ctx: HandlerContext, tree: StorageView) -> Response:
        token, view = ctx.data["token"], token_scope.request_store(ctx, tree)
        if token.startswith(BATCH_PREFIX):
            authenticated = await self._batch.lookup(view, token, now=ctx.now, mounted=ctx.auth_mounts, scope=ctx.scope)
            if authenticated is None:
                raise NotFound(_NO_TOKEN)
        else:
            authenticated = await _token_from_request(ctx, view)
        return _to_response(
            ctx, authenticated.entry, *await token_scope.entity_of(ctx.scope, tree, authenticated.entry)
        )


def _update_path(
    name: str,
    handler: Any,
    help_: str,
    fields: Mapping[str, Field],
    *,
    sudo: bool = False,
    tree: bool = False,
    calls_external: bool = False,
) -> PathSpec:
    """Declare an update path that takes no object lock. The token is not in the path, so all requests would share one
    lock.
    """
    operation = OperationSpec(handler, help_, fields, serialize=False, calls_external=calls_external)
    return PathSpec(name, {Operation.UPDATE: operation}, help_, sudo=sudo, tree=tree)


async def lookup_self(ctx: HandlerContext, tree: StorageView) -> Response:
    """Return the calling token's properties, without the token itself: the caller has it, and responses
    may be stored."""
    if is_batch(ctx):
        return _to_response(ctx, ctx.caller.token, ctx.caller.entity_id, ctx.caller.identity_policies)
    token = await _calling_token(ctx, token_scope.caller_store(ctx, tree))
    entry = token.entry
    if entry.num_uses and ctx.vault_api:  # Vault counts this request first, and reports the last use as -1
        entry = msgspec.structs.replace(entry, num_uses=entry.num_uses - 1 or -1)
    return _to_response(ctx, entry, ctx.caller.entity_id, ctx.caller.identity_policies)


async def _lookup_accessor(ctx: HandlerContext, tree: StorageView) -> Response:
    view = await token_scope.store_of_accessor(tree, ctx.scope, ctx.data["accessor"])
    entry = (await _token_from_accessor(ctx, view)).entry
    return _to_response(ctx, entry, *await token_scope.entity_of(ctx.scope, tree, entry))


def _apply_renewal(
    ctx: HandlerContext, view: StorageView, token: AuthenticatedToken, identity_policies: Sequence[str]
) -> Response:
    increment_s = ctx.data["increment"]
    renewed = token.entry.renewed_at(ctx.now, increment_s or (token.entry.ttl_s if ctx.vault_api else 0))
    if ctx.vault_api:  # the maximum TTL also caps each period
        renewed = msgspec.structs.replace(renewed, ttl_s=smaller(renewed.ttl_s, renewed.max_ttl_s))
    store.store(view, token, renewed)
    warnings: tuple[str, ...] = ()
    if increment_s > renewed.ttl_s:
        warnings = (f"the increment was capped at the maximum of {renewed.ttl_s} s",)
    auth = auth_of(renewed, ctx.now, "", identity_policies)
    if ctx.vault_api and renewed.initial_uses:
        auth["num_uses"] = renewed.initial_uses
    return Response(auth=auth, auth_entry=renewed, warnings=warnings)


async def _revoke_self(ctx: HandlerContext, tree: StorageView) -> Response:
    view = token_scope.caller_store(ctx, tree)
    await store.revoke(view, await _calling_token(ctx, view))
    return Response()


async def _revoke(ctx: HandlerContext, view: StorageView) -> Response:
    if (token := await _find_requested_token(ctx, view)) is None:
        hint = ". For the token of an audit entry, send the hash of its accessor to revoke-accessor"
        return _nothing_revoked(_NO_TOKEN + (hint if is_hashed(ctx.data["token"]) else ""))
    await store.revoke(view, token)
    return Response()


def _nothing_revoked(reason: str) -> Response:
    return Response(warnings=(f"{NOTHING_REVOKED}: {reason}",))


async def _revoke_orphan(ctx: HandlerContext, view: StorageView) -> Response:
    if (token := await _find_requested_token(ctx, view)) is None:
        if ctx.vault_api:  # as in Vault
            raise NotFound(_NO_TOKEN)
        return _nothing_revoked(_NO_TOKEN)
    await store.revoke_orphaning(view, token)
    return Response()


async def _scan_accessors(ctx: HandlerContext, tree: StorageView) -> AsyncGenerator[str]:
    """Yield the accessors that follow the request's cursor: this cluster's, and then the replicated ones."""
    assert isinstance(tree, Transaction)
    after = ctx.data["after"]
    accessors = functools.partial(store.accessors, now=ctx.now, mounted=ctx.auth_mounts)
    if not global_store.is_global(after):
        async for accessor in accessors(token_scope.request_store(ctx, tree), after):
            yield accessor
        after = ""
    if await global_store.is_initialized(view := global_store.view_of(tree, ctx.scope)):
        async for accessor in accessors(view, after):
            yield accessor


async def _accessors(ctx: HandlerContext, tree: StorageView) -> Response:
    """List the accessors of the valid tokens.

    They are in storage order on every protocol, and Vault does not sort them either. Sorting would require reading
    every token for each page. A page also reads the ended tokens between its keys, until the sweep deletes them:
    clients take a short page for the last one.
    """
    page = await read_page(_scan_accessors(ctx, tree), ctx.data["limit"])
    if not page.keys and not ctx.data["after"]:
        raise NotFound("there are no tokens")
    return Response(data={"keys": page.keys}, warnings=page.warnings)


async def _tidy(ctx: HandlerContext, view: StorageView) -> Response:
    removed, after = await sweep_page(view, ctx.now, mounted=ctx.auth_mounts, after=ctx.data["after"])
    if ctx.vault_api:
        return Response(
            warnings=(f"deleted {removed} expired tokens; a background task deletes any others",), status=202
        )
    return Response(data={"removed": removed, "after": after})


def is_batch(ctx: HandlerContext) -> bool:
    return isinstance(ctx.caller.token, TokenEntry) and ctx.caller.token.type == TokenType.BATCH


async def _calling_token(ctx: HandlerContext, view: StorageView) -> AuthenticatedToken:
    if is_batch(ctx):
        raise FailedPrecondition(_BATCH)
    token = await store.by_hash(view, ctx.caller.token_hash, now=ctx.now, mounted=ctx.auth_mounts)
    if token is None:
        raise Unauthenticated("the token is no longer valid: log in again and send the new token")
    return token


async def _find_requested_token(ctx: HandlerContext, view: StorageView) -> AuthenticatedToken | None:
    token = ctx.data["token"]
    if token.startswith(BATCH_PREFIX):
        raise FailedPrecondition(_BATCH)
    return await store.by_token(view, token, now=ctx.now, mounted=ctx.auth_mounts)


async def _token_from_request(ctx: HandlerContext, view: StorageView) -> AuthenticatedToken:
    if (token := await _find_requested_token(ctx, view)) is None:
        raise NotFound(_NO_TOKEN)
    return token


async def _token_from_accessor(ctx: HandlerContext, view: StorageView) -> AuthenticatedToken:
    token = await store.by_accessor(view, ctx.data["accessor"], now=ctx.now, mounted=ctx.auth_mounts)
    if token is None:
        raise NotFound(_NO_ACCESSOR)
    return token


def _to_response(ctx: HandlerContext, entry: TokenEntry, entity_id: str, identity_policies: Sequence[str]) -> Response:
    data: dict[str, Any] = {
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
        "last_renewal_time": None if entry.renewed is None else int(entry.renewed.timestamp()),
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
    if ctx.vault_api:
        data["bound_cidrs"] = [without_host_prefix(block) for block in entry.bound_cidrs]
        data = {name: value for name, value in data.items() if value or name not in _OMITTED_IF_EMPTY}
        if identity_policies:
            data["external_namespace_policies"] = {}
    return Response(data=data)
