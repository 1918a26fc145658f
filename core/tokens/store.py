"""The token store: creates, authenticates and revokes service tokens.

A token cannot be recovered from storage, unless it has an access key.

token                    "hfs." + 32 random bytes in base64url; outside the root namespace also "." + its ID
salt                     32 random bytes, generated once
id/<hash>                the token's entry; <hash> = HMAC-SHA-256(salt, "id:" token)
accessor/<hash>          the token's hash; <hash> = HMAC-SHA-256(salt, "accessor:" accessor)
child/<hash>/<hash>      the second token is a child of the first; empty, or the child's namespace ID if that differs
vault-key                the key that verifies tokens imported from Vault (`vault_tokens.py`)
access-key/<name>        the token's access key (`access_keys.py`)
revoked-prefixes         the creation paths whose tokens are revoked and await deletion (`revoked_prefixes.py`)
ended/<hash>             empty: the token was revoked and awaits cleanup (`leases/ended_tokens.py`)
expired/<hash>           the same for a token that expired

All records are under `local/token/` (see `mounts/scope.py` for other namespaces), because a token belongs to one
cluster and one namespace. An accessor identifies a token for lookup or revocation but cannot authenticate.

A token is valid while it and all its ancestors exist, have not expired, are under no revoked prefix, and belong to no
deleted user (`users.py`). Revoking a token therefore invalidates all its descendants immediately; their records are
swept later.
"""

import base64
import enum
from collections.abc import AsyncGenerator, Callable, Container
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from holdfast.common.random_text import random_text
from holdfast.common.unpadded_base64 import encode_unpadded
from holdfast.core.mounts.scope import LOCAL_NAMESPACES, ROOT, Scope
from holdfast.core.plugin import Caller, StorageView
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.core.plugin.internal.endings import Ending, note_ending
from holdfast.core.plugin.names import scan
from holdfast.core.tokens import revoked_prefixes, users, vault_tokens
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry, decode, encode
from holdfast.proto.errors import FailedPrecondition, Unauthenticated, Unavailable
from holdfast.storage.bad_records import MissingRecord, UndecodableRecord
from holdfast.storage.view import View, transaction_of

if TYPE_CHECKING:
    from holdfast.core.identity_templates import EntityPolicies

TOKEN_PREFIX = "hfs."  # noqa: S105  (what every token begins with, not a token)

TOKEN_BYTES = 32

TOKEN_CHARS = len(TOKEN_PREFIX) + 43
"""The length of a token: 32 bytes are 43 base64url characters."""

ACCESSOR_CHARS = 24

SALT_BYTES = 32

TOKEN_CHARS_MAX = 512
"""The maximum token length. A longer token is treated as empty, so that a client cannot make a node hash a huge one."""

DEPTH_MAX = 32
"""The maximum number of ancestors of a token."""

ACCESS_KEY_PATH = "auth/token/access-key"
"""The prefix of the paths that create tokens with an access key."""

ACCESS_KEY_NAME_CHARS = 24

NEVER = datetime.max.replace(tzinfo=UTC)

LONG_AGO = datetime.min.replace(tzinfo=UTC)

INVALID_TOKEN_MESSAGE = "the token is missing or not valid: log in again and send the new token"  # noqa: S105


def tokens_prefix(scope: Scope) -> str:
    """Return the storage prefix of a namespace's tokens."""
    return scope.local("token")


@dataclass(frozen=True, eq=False)
class AuthenticatedToken:
    """An authenticated token, with its storage hash and its namespace.

    identity: the policies from its entity; None if it has no entity or they were not loaded.
    expires_at: the earliest expiration of the token and its ancestors.
    ceilings: a stand-in for each creator in `entry.ceilings`, loaded with `identity`. A request needs access for all.
    """

    hash: str
    entry: TokenEntry
    scope: Scope = ROOT
    identity: EntityPolicies | None = None
    expires_at: datetime = NEVER
    ceilings: tuple[AuthenticatedToken, ...] = ()

    @cached_property
    def policies(self) -> tuple[str, ...]:
        """The names of the token's policies, including those from its entity and groups."""
        if self.identity is None:
            return self.entry.policies
        return tuple(sorted({*self.entry.policies, *self.identity.policies}))

    @cached_property
    def client(self) -> str:
        """Identifies the client in fair shares. All tokens of an entity are one client."""
        if self.entry.entity_id:
            return f"entity:{self.entry.entity_id}"
        if self.entry.accessor:
            return f"accessor:{self.entry.accessor}"
        return "" if self is NOBODY else "batch"

    @cached_property
    def caller(self) -> Caller:
        """The caller information that engines receive."""
        token, identity = self.entry, self.identity
        return Caller(
            accessor=token.accessor,
            display_name=token.display_name,
            policies=self.policies,
            scope=self.scope,
            entity_id="" if identity is None else identity.entity_id,
            token_policies=token.policies,
            identity_policies=() if identity is None else identity.policies,
            token=token,
            facts=None if identity is None else identity.subject,
            token_hash=self.hash,
            ceilings=self.ceilings,
        )


NOBODY = AuthenticatedToken("", TokenEntry(accessor="", policies=(), created=datetime.fromtimestamp(0, UTC)))
"""The placeholder for the caller of an unauthenticated path."""


def create_salt(view: StorageView, random_bytes: Callable[[int], bytes]) -> None:
    """Generate a namespace's token salt. Call this once, before the first token is created."""
    view.put("salt", random_bytes(SALT_BYTES))


async def create_root(view: StorageView, *, now: datetime, random_bytes: Callable[[int], bytes]) -> str:
    """Store and return a non-expiring root token. It cannot be retrieved later."""
    entry = TokenEntry(
        accessor=new_accessor(random_bytes),
        policies=(ROOT_POLICY,),
        created=now,
        display_name="root",
        path="auth/token/root",
    )
    return await create(view, entry, random_bytes)


async def create(
    view: StorageView, entry: TokenEntry, random_bytes: Callable[[int], bytes], scope: Scope = ROOT, chosen: str = ""
) -> str:
    """Store a new token's entry and return the token, which cannot be retrieved later.

    chosen: a custom token to use instead of a random one.
    """
    suffix = "" if scope.is_root else f".{scope.id}"
    token = chosen or TOKEN_PREFIX + encode_unpadded(random_bytes(TOKEN_BYTES)) + suffix
    if await _awaits_salt(view):
        create_salt(view, random_bytes)
    hashes = await _hashes(view)
    token_hash = hashes.token(token)
    if generation := (await revoked_prefixes.load(view)).generation:
        entry = msgspec.structs.replace(entry, generation=generation)
    if entry.num_uses > 1:
        entry = msgspec.structs.replace(entry, initial_uses=entry.num_uses)
    view.put(f"id/{token_hash}", encode(entry))
    view.put(f"accessor/{hashes.accessor(entry.accessor)}", token_hash.encode())
    if not entry.orphan:
        view.put(f"child/{entry.parent}/{token_hash}", b"")
    return token


async def hash_of(view: StorageView, token: str) -> str:
    """Return the hash under which a token is stored. A long Vault token is stored under the hash of the ID in it."""
    if token.startswith(vault_tokens.PREFIX) and len(token) <= TOKEN_CHARS_MAX:
        key = await view.get(vault_tokens.KEY_NAME)
        token = (key and vault_tokens.short_id(token, key)) or token
    return (await _hashes(view)).token(token)


async def exists(view: StorageView, token: str) -> bool:
    """Return whether a token is stored, valid or not."""
    return await view.get(f"id/{await hash_of(view, token)}") is not None


async def has_accessor(view: StorageView, accessor: str) -> bool:
    """Return whether a token with an accessor is stored, valid or not. A store without a salt has none yet."""
    hashes = await view.parsed("salt", _Hashes.load)
    return hashes is not None and await view.get(f"accessor/{hashes.accessor(accessor)}") is not None


async def lookup(
    view: StorageView,
    token: str,
    *,
    now: datetime,
    remote_address: str = "",
    mounted: Container[str] = (),
    scope: Scope = ROOT,
) -> AuthenticatedToken:
    """Authenticate a token of a namespace, at a time and from an address. Raises Unauthenticated."""
    return check(await authenticate(view, token, mounted=mounted, scope=scope), now=now, remote_address=remote_address)


def check(token: AuthenticatedToken | None, *, now: datetime, remote_address: str) -> AuthenticatedToken:
    """Return the token if it is valid now and from the address. Otherwise raise Unauthenticated, with one message for
    all causes.

    remote_address: "host:port", or "" if unknown, which matches no bound CIDR.
    """
    if token is None or token.expires_at <= now or not address_allowed(token.entry, remote_address):
        raise Unauthenticated(INVALID_TOKEN_MESSAGE)
    return token


async def authenticate(
    view: StorageView, token: str, *, mounted: Container[str], scope: Scope
) -> AuthenticatedToken | None:
    """Return a namespace's stored token, expired or not, or None if there is none.

    A missing, malformed or unknown token costs one hash and two reads, and a MAC and a third read if it has Vault's
    prefix. The hash is keyed, so neither the stored data nor the timing can confirm a guess.

    mounted: the UUIDs of the auth methods that are enabled in the namespace.
    """
    token_hash = await hash_of(view, token)
    record = await view.get(f"id/{token_hash}")
    if record is None:
        return None
    entry = decode(record)
    return AuthenticatedToken(token_hash, entry, scope, expires_at=await effective_expiration(view, entry, mounted))


async def by_accessor(
    view: StorageView, accessor: str, *, now: datetime, mounted: Container[str] = ()
) -> AuthenticatedToken | None:
    """Return the valid token with an accessor, or None."""
    token_hash = await view.get(f"accessor/{(await _hashes(view)).accessor(accessor)}")
    return None if token_hash is None else await by_hash(view, token_hash.decode(), now=now, mounted=mounted)


async def by_hash(
    view: StorageView, token_hash: str, *, now: datetime, mounted: Container[str] = ()
) -> AuthenticatedToken | None:
    """Return the valid token that is stored under a hash, or None."""
    entry = await entry_at(view, token_hash)
    if entry is None or not await is_valid(view, entry, now, mounted):
        return None
    return AuthenticatedToken(token_hash, entry)


async def by_token(
    view: StorageView, token: str, *, now: datetime, mounted: Container[str] = ()
) -> AuthenticatedToken | None:
    """Look up a token other than the caller's. Return None if it is not valid."""
    return await by_hash(view, await hash_of(view, token), now=now, mounted=mounted)


async def load_ancestors(view: StorageView, entry: TokenEntry) -> list[TokenEntry]:
    """Return a token's ancestors, beginning with its parent."""
    ancestors: list[TokenEntry] = []
    while not entry.orphan and len(ancestors) < DEPTH_MAX:
        record = await view.get(f"id/{entry.parent}")
        if record is None:
            break
        entry = decode(record)
        ancestors.append(entry)
    return ancestors


class Cleanup(enum.StrEnum):
    """The folders in which deleted tokens await their cleanup."""

    REVOKED = "ended"
    EXPIRED = "expired"

    @property
    def ending(self) -> Ending:
        """How the children of such a token end."""
        return Ending.EXPIRY if self is Cleanup.EXPIRED else Ending.REVOCATION


async def revoke(view: StorageView, token: AuthenticatedToken, ending: Ending = Ending.REVOCATION) -> None:
    """Revoke a token, which also invalidates all its descendants."""
    view.delete(f"id/{token.hash}")
    view.delete(f"accessor/{(await _hashes(view)).accessor(token.entry.accessor)}")
    if not token.entry.orphan:
        view.delete(f"child/{token.entry.parent}/{token.hash}")
    if token.entry.path.startswith(ACCESS_KEY_PATH):
        view.delete(f"access-key/{access_key_name(token)}")
    view.put(f"{Cleanup.EXPIRED if ending is Ending.EXPIRY else Cleanup.REVOKED}/{token.hash}", b"")
    note_ending(view, f"id/{token.hash}", ending)


async def classify_ending(view: StorageView, entry: TokenEntry, mounted: Container[str]) -> Ending:
    """Return why a stored token is invalid. A deleted ancestor stays in its queue as long as it has children."""
    if await effective_expiration(view, entry, mounted) != LONG_AGO:
        return Ending.EXPIRY
    oldest = (entry, *await load_ancestors(view, entry))[-1]
    is_expired = not oldest.orphan and await view.get(f"{Cleanup.EXPIRED}/{oldest.parent}") is not None
    return Ending.EXPIRY if is_expired else Ending.REVOCATION


def access_key_name(token: AuthenticatedToken) -> str:
    """Return the name of a token's access key, in uppercase letters and digits. It reveals nothing about the token."""
    return base64.b32encode(bytes.fromhex(token.hash)[: ACCESS_KEY_NAME_CHARS * 5 // 8]).decode()


async def revoke_orphaning(view: StorageView, token: AuthenticatedToken, *, children_max: int = 500) -> None:
    """Revoke a token and make its children orphans. Raises FailedPrecondition if it has too many children."""
    children = await view.list(f"child/{token.hash}", limit=children_max + 1)
    if len(children) > children_max:
        raise FailedPrecondition(
            f"the token has over {children_max} children, too many to orphan in one request: revoke it"
            " together with them"
        )
    for child in children:
        record = await view.get(f"id/{child}")
        if record is not None:
            view.put(f"id/{child}", encode(msgspec.structs.replace(decode(record), parent="", orphan=True)))
        view.delete(f"child/{token.hash}/{child}")
    await revoke(view, token, Ending.ORPHANING)


async def entry_at(view: StorageView, token_hash: str) -> TokenEntry | None:
    """Return the entry stored under a hash, expired or not."""
    record = await view.get(f"id/{token_hash}")
    return None if record is None else decode(record)


async def accessors(view: StorageView, after: str, *, now: datetime, mounted: Container[str]) -> AsyncGenerator[str]:
    """Yield the accessors that `by_accessor` finds, in storage order from `after`, whose token may have ended since."""
    async for name in scan(view, "accessor", (await _hashes(view)).accessor(after) if after else ""):
        token_hash = await view.get(f"accessor/{name}")
        if token_hash is not None and (token := await by_hash(view, token_hash.decode(), now=now, mounted=mounted)):
            yield token.entry.accessor


async def use(view: StorageView, token: AuthenticatedToken) -> None:
    """Consume one use of a use-limited token. The last use revokes it.

    Reads the entry again, because the request itself may have renewed or revoked the token.
    """
    record = await view.get(f"id/{token.hash}")
    if record is None:
        return
    entry = decode(record)
    assert entry.num_uses > 0
    if entry.num_uses == 1:
        await revoke(view, AuthenticatedToken(token.hash, entry))
    else:
        store(view, token, msgspec.structs.replace(entry, num_uses=entry.num_uses - 1, pending_use=msgspec.UNSET))


def store(view: StorageView, token: AuthenticatedToken, entry: TokenEntry) -> None:
    """Replace the entry of a token."""
    view.put(f"id/{token.hash}", encode(entry))


def new_accessor(random_bytes: Callable[[int], bytes]) -> str:
    """Generate an accessor."""
    return random_text(ACCESSOR_CHARS, random_bytes)


async def is_valid(view: StorageView, entry: TokenEntry, now: datetime, mounted: Container[str] = ()) -> bool:
    """Return whether a token and all its ancestors exist, have not expired, and come from enabled auth methods."""
    return await effective_expiration(view, entry, mounted) > now


async def effective_expiration(view: StorageView, entry: TokenEntry, mounted: Container[str]) -> datetime:
    """Return the earliest expiration of a token and its ancestors; LONG_AGO if one is revoked or its method is gone.

    The reads become preconditions, so a write conflicts with the revocation of any ancestor.
    """
    expires_at = NEVER
    for _ in range(DEPTH_MAX + 1):
        if entry.mount and entry.mount not in mounted:
            return LONG_AGO
        if revoked_prefixes.is_revocable(entry) and (await revoked_prefixes.load(view)).covers(entry):
            return LONG_AGO
        if entry.mount and users.USERNAME in entry.metadata and await _is_of_deleted_user(view, entry):
            return LONG_AGO
        expires_at = min(expires_at, entry.expires or NEVER)
        if entry.orphan:
            return expires_at
        record = await view.get(f"id/{entry.parent}")
        if record is None:
            return LONG_AGO
        entry = decode(record)
    return LONG_AGO


async def _is_of_deleted_user(view: StorageView, entry: TokenEntry) -> bool:
    assert isinstance(view, View), "a token store is part of a transaction"
    txn = transaction_of(view)
    user = await users.find_user(txn, view.prefix, entry)
    return user is not None and await users.is_deleted(txn, view.prefix, entry.mount, user)


def address_allowed(entry: TokenEntry, remote_address: str) -> bool:
    """Return whether a token may be used from an address."""
    return contained(remote_address, entry.bound_cidrs)


def _is_in_namespace(view: StorageView) -> bool:
    return getattr(view, "prefix", "").startswith(f"{LOCAL_NAMESPACES}/")


async def _awaits_salt(view: StorageView) -> bool:
    """Return whether a namespace has just arrived from the primary. A store with tokens has lost its salt instead."""
    if not _is_in_namespace(view) or await view.parsed("salt", _Hashes.load) is not None:
        return False
    return not await view.list("id", limit=1)


async def _hashes(view: StorageView) -> _Hashes:
    hashes = await view.parsed("salt", _Hashes.load)
    if hashes is not None:
        return hashes
    if _is_in_namespace(view):  # see server/replication/
        raise Unavailable("this cluster has not initialized its token store for this namespace yet: retry shortly")
    raise MissingRecord("the token salt is missing")


class _Hashes:
    """Keyed hashes under the salt of a namespace."""

    __slots__ = ("_keyed",)

    def __init__(self, salt: bytes) -> None:
        self._keyed = KeyedHash(salt)

    @classmethod
    def load(cls, salt: bytes | None) -> _Hashes | None:
        """Return the hasher for a stored salt, or None if there is no salt."""
        if salt is not None and len(salt) != SALT_BYTES:
            raise UndecodableRecord("the token salt is damaged", salt)
        return None if salt is None else cls(salt)

    def token(self, token: str) -> str:
        """Return the storage key of a token's entry. An overlong token is treated as empty."""
        return self._hash("id", token if len(token) <= TOKEN_CHARS_MAX else "")

    def accessor(self, accessor: str) -> str:
        """Return the storage key of an accessor's index entry."""
        return self._hash("accessor", accessor)

    def _hash(self, purpose: str, text: str) -> str:
        return self._keyed.hex(f"{purpose}:{text}".encode(errors="surrogatepass"))
