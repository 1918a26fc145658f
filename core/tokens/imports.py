"""`auth/token/import/`: stores the service tokens, wrapped responses and cubbyholes of a Vault snapshot.

Tokens imported from Vault are ordinary entries under the hash of Vault's short ID. The long `hvs.` form that clients
hold is verified with Vault's MAC key and reduced to that ID (`vault_tokens.py`); other tokens skip that step. A token
whose parent is in another namespace is stored as an orphan, with an entry in the parent's `child/` index, so the
cleanup after the parent revokes it.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.common.descriptions import DISPLAY_NAME_BYTES_MAX
from holdfast.core import response_codec
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind, Mount, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import (
    Base64,
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.forms import Networks, Objects, Policies
from holdfast.core.plugin.helpers.imported import IMPORTED, ImportedMetadata, UnixTime
from holdfast.core.plugin.helpers.json_data import encode_data
from holdfast.core.plugin.internal.accounts import ACCOUNT_ID
from holdfast.core.plugin.internal.hooks import NO_HOOKS, Hooks
from holdfast.core.plugin.names import paced, read_page, scan
from holdfast.core.tokens import store, token_scope, vault_tokens
from holdfast.core.tokens.batch import BATCH_PREFIX
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry
from holdfast.core.tokens.store import TOKEN_CHARS_MAX, AuthenticatedToken
from holdfast.core.wrapping import store as wrapping
from holdfast.proto.errors import AlreadyExists, InvalidArgument
from holdfast.storage.transaction import Transaction

_ID = Text("ID under which Vault stored the token.", bytes_max=TOKEN_CHARS_MAX, required=True, secret=True)

_RESPONSE: Mapping[str, Field] = {
    "data": Object("Data of the wrapped response.", secret=True),
    "auth": Object("Token in the wrapped response.", secret=True),
    "lease_id": Text("ID of the wrapped response's lease."),
    "lease_duration": Duration("TTL of the wrapped response's lease.", default=0),
    "renewable": Boolean("Whether the wrapped response's lease is renewable.", default=False),
    "warnings": Texts("Warnings of the wrapped response.", if_empty=IfEmpty.NOTHING),
}

_TOKEN: Mapping[str, Field] = {
    "id": _ID,
    "accessor": Text("Accessor of the token.", required=True),
    "parent": Text("ID of the parent token; empty for an orphan.", bytes_max=TOKEN_CHARS_MAX, secret=True),
    "policies": Policies("Policies of the token.", count_max=4096, if_empty=IfEmpty.NOTHING),
    "creation_time": UnixTime("When the token was created.", required=True),
    "last_renewal_time": UnixTime("When the token was last renewed."),
    "expire_time": UnixTime("When the token expires. Only a root token may omit it."),
    "creation_ttl": Duration("Initial TTL of the token.", default=0),
    "explicit_max_ttl": Duration("Hard limit on the token's lifetime.", default=0),
    "period": Duration("Period of the token, if it is periodic.", default=0),
    "num_uses": Integer("Remaining uses of the token; 0 for no limit.", default=0),
    "renewable": Boolean("Allow the token to be renewed.", default=False),
    "bound_cidrs": Networks("CIDR blocks from which the token can be used.", count_max=4096),
    "role": Text("Token role that created the token."),
    "entity_id": Text("ID of the token's entity."),
    "display_name": Text("Human-readable name of the token.", bytes_max=DISPLAY_NAME_BYTES_MAX),
    "meta": ImportedMetadata("Metadata of the token."),
    "path": Text("Path that created the token."),
    "mount_accessor": Text("Accessor of the auth method that issued the token; empty for the token auth method."),
    "login": ImportedMetadata("Facts about the login that the auth method needs at renewal."),
    "wrapped": Object("Response that the token wraps, if it is a wrapping token.", members=_RESPONSE),
}

_TOKENS: Mapping[str, Field] = {
    "tokens": Objects("Tokens to store. A parent must be stored before or with its children.", members=_TOKEN),
}
_AFTER: Mapping[str, Field] = {"after": Text("The value of `after` in the previous page.")}
_PAGE_TOKENS = 1000
_KEY: Mapping[str, Field] = {"key": Base64("Key with which Vault signed its tokens.", required=True, secret=True)}
_CUBBYHOLES: Mapping[str, Field] = {
    "secrets": Objects(
        "Secrets to store. Those of tokens that do not exist are skipped.",
        members={
            "token": _ID,
            "path": Text("Path of the secret in the cubbyhole.", required=True),
            "data": Object("Data of the secret.", required=True, secret=True),
        },
    )
}


def import_paths(methods: Mapping[str, Hooks]) -> Sequence[PathSpec]:
    """Return the paths below `auth/token/import`. methods: the auth methods, by type."""
    import_tokens = partial(_import_tokens, methods)
    operations = {
        "key": OperationSpec(_import_key, "Import the key that verifies Vault's tokens.", _KEY, imports=True),
        "tokens": OperationSpec(import_tokens, "Import service tokens.", _TOKENS, serialize=False, imports=True),
        "cubbyholes": OperationSpec(
            _import_cubbyholes, "Import cubbyhole secrets.", _CUBBYHOLES, serialize=False, imports=True
        ),
    }
    reads = {"tokens": {Operation.READ: OperationSpec(_read_tokens, "Describe all tokens.", _AFTER, imports=True)}}
    return [
        PathSpec(f"import/{name}", {Operation.UPDATE: operation, **reads.get(name, {})}, operation.help, tree=True)
        for name, operation in operations.items()
    ]


async def _import_key(ctx: HandlerContext, tree: StorageView) -> Response:
    token_scope.request_store(ctx, tree).put(vault_tokens.KEY_NAME, ctx.data["key"])
    return Response()


async def _import_tokens(methods: Mapping[str, Hooks], ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    view, namespaces = token_scope.request_store(ctx, tree), await stored_namespaces(tree)
    table = await mount_table(tree, ctx.scope)
    mounts = table.mounts.values()
    uuids = {"": "", **{mount.accessor: mount.uuid for mount in mounts if mount.kind is Kind.AUTH}}
    async for item in paced(ctx.data["tokens"]):
        token = item["id"]
        if token.startswith(BATCH_PREFIX) or namespaces.scope_of_token(token) != ctx.scope:
            raise InvalidArgument("a token's ID is not that of a service token in this namespace", field="tokens")
        if ROOT_POLICY in item["policies"] and not ctx.scope.is_root:
            raise InvalidArgument("only a token in the root namespace can have the root policy", field="tokens")
        if item["mount_accessor"] not in uuids:
            raise InvalidArgument("a token's auth method is not enabled: import the mount first", field="tokens")
        parent_scope = namespaces.scope_of_token(item["parent"]) if item["parent"] else ctx.scope
        parent = await store.hash_of(view, item["parent"]) if item["parent"] and parent_scope == ctx.scope else ""
        entry, token_hash = _entry(item, parent, uuids[item["mount_accessor"]]), await store.hash_of(view, token)
        if (mount := table.by_uuid.get(entry.mount)) is not None:
            entry = await _with_account_id(tree, ctx.scope, mount, methods.get(mount.type, NO_HOOKS), entry)
        existing = await store.entry_at(view, token_hash)
        if existing is not None and existing.accessor != entry.accessor:
            raise AlreadyExists("this cluster has another token with the ID of an imported token: revoke it first")
        await store.create(view, entry, ctx.random_bytes, ctx.scope, token)
        if parent_scope != ctx.scope:
            await _link_to_parent(tree.view(store.tokens_prefix(parent_scope)), item["parent"], token_hash, ctx.scope)
        if item["wrapped"] is not None:
            wrapping.put(tree, AuthenticatedToken(token_hash, entry, ctx.scope), await _wrapped(item["wrapped"], entry))
    return Response()


async def _with_account_id(txn: Transaction, scope: Scope, mount: Mount, hooks: Hooks, entry: TokenEntry) -> TokenEntry:
    """Bind a login's token to the user or role that has its name now, which the import has created before it."""
    if hooks.account_of_login is None:
        return entry
    account = await hooks.account_of_login({**entry.metadata, **entry.renewal_data}, txn.view(mount.records(scope)))
    if not account.id:
        return entry
    return msgspec.structs.replace(entry, renewal_data={**entry.renewal_data, ACCOUNT_ID: account.id})


async def _read_tokens(ctx: HandlerContext, tree: StorageView) -> Response:
    """Return a page of the valid tokens, for the verification of an import. `after` is empty on the last page."""
    view = token_scope.request_store(ctx, tree)
    page = await read_page(scan(view, "id", ctx.data["after"]), _PAGE_TOKENS)
    tokens = []
    async for token_hash in paced(page.keys):
        if (entry := await store.entry_at(view, token_hash)) is None:
            continue
        valid_until = await store.effective_expiration(view, entry, ctx.auth_mounts)
        if valid_until > ctx.now:
            tokens.append(
                _describe(entry) | {"valid_until": None if valid_until == store.NEVER else valid_until.timestamp()}
            )
    return Response(data={"tokens": tokens, "after": page.keys[-1] if page.more else ""})


def _describe(entry: TokenEntry) -> dict[str, Any]:
    return {
        "accessor": entry.accessor,
        "policies": list(entry.policies),
        "entity_id": entry.entity_id,
        "num_uses": entry.num_uses,
        "orphan": entry.orphan,
        "expire_time": entry.expires and entry.expires.timestamp(),
        "explicit_max_ttl": entry.explicit_max_ttl_s,
        "bound_cidrs": list(entry.bound_cidrs),
    }


async def _link_to_parent(parent_store: StorageView, parent: str, token_hash: str, scope: Scope) -> None:
    """Have the cleanup after a parent in another namespace revoke a token, which is itself stored as an orphan."""
    parent_hash = await store.hash_of(parent_store, parent)
    if await store.entry_at(parent_store, parent_hash) is None:
        raise InvalidArgument("a token's parent in another namespace does not exist: import it first", field="tokens")
    parent_store.put(f"child/{parent_hash}/{token_hash}", scope.id.encode())


def _entry(item: Mapping[str, Any], parent_hash: str, mount_uuid: str) -> TokenEntry:
    return TokenEntry(
        accessor=item["accessor"],
        policies=item["policies"],
        created=item["creation_time"],
        renewed=item["last_renewal_time"],
        ttl_s=_ttl_s(item["last_renewal_time"] or item["creation_time"], item["expire_time"], item["policies"]),
        creation_ttl_s=item["creation_ttl"],
        explicit_max_ttl_s=item["explicit_max_ttl"],
        period_s=item["period"],
        num_uses=item["num_uses"],
        parent=parent_hash,
        orphan=not parent_hash,
        renewable=item["renewable"],
        bound_cidrs=item["bound_cidrs"],
        role=item["role"],
        entity_id=item["entity_id"],
        display_name=item["display_name"],
        metadata=item["meta"] or {},
        renewal_data={**(item["login"] or {}), IMPORTED: "true"} if mount_uuid else {},
        path=item["path"],
        mount=mount_uuid,
    )


def _ttl_s(start: datetime, expires: datetime | None, policies: Sequence[str]) -> int:
    """Return a token's TTL, counted from `start`. It is 0, which means no expiration, only if that was requested."""
    if expires is None:
        if ROOT_POLICY not in policies:
            raise InvalidArgument("expire_time is missing: only a root token can be non-expiring", field="tokens")
        return 0
    if expires <= start:
        raise InvalidArgument("a token's expire_time is not after its creation and its last renewal", field="tokens")
    return int((expires - start).total_seconds())


async def _wrapped(fields: Mapping[str, Any], entry: TokenEntry) -> wrapping.Wrapped:
    response = Response(
        data=fields["data"],
        auth=fields["auth"],
        lease_id=fields["lease_id"],
        lease_duration_s=fields["lease_duration"],
        renewable=fields["renewable"],
        warnings=fields["warnings"],
    )
    return wrapping.Wrapped(
        answer=await response_codec.encode_async(response),
        path=entry.path,
        created=entry.created,
        ttl_s=entry.creation_ttl_s or entry.ttl_s,
        wrapped_accessor=wrapping.accessor_in(response),
    )


async def _import_cubbyholes(ctx: HandlerContext, tree: StorageView) -> Response:
    assert isinstance(tree, Transaction)
    view = token_scope.request_store(ctx, tree)
    async for item in paced(ctx.data["secrets"]):
        token_hash = await store.hash_of(view, item["token"])
        if await store.entry_at(view, token_hash) is not None:  # otherwise nothing would ever delete the secret
            tree.view(cubbyhole_of(ctx.scope, token_hash)).put(item["path"], await encode_data(item["data"]))
    return Response()
