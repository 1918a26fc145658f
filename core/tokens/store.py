"""The token store: how tokens are made, recognised and revoked. Nothing stored gives a token back, but for one
that has an access key.

token                    "hfs." and 32 random bytes in base64url; outside the root namespace also "." and its id
salt                     32 random bytes, made once with the cluster
id/<hash>                the token's entry; <hash> = HMAC-SHA-256(salt, "id:" token)
accessor/<hash>          the <hash> of the token; <hash> = HMAC-SHA-256(salt, "accessor:" accessor)
child/<hash>/<hash>      empty: the second token was made with the first, and ends with it
access-key/<name>        what signs requests in place of the token (`access_keys.py`)
ended/<hash>             empty: the token was revoked, and what it left is to be cleared away (`leases/ended_tokens.py`)

All of it under `local/token/` (see `mounts/scope.py` for other namespaces): tokens belong to one cluster and one
namespace. An accessor names a token, to look it up or revoke it, and cannot be used in its place. A token is valid
while it and every token above it are there and have not ended. Revoking one therefore ends all below it at once,
however many there are; what is left of them is swept up later.
"""

from __future__ import annotations

import base64
from collections.abc import AsyncGenerator, Callable, Container
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from holdfast.core.mounts.scope import LOCAL_NAMESPACES, ROOT, Scope
from holdfast.core.plugin import Caller, StorageView
from holdfast.core.plugin.forms import contained
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.core.plugin.names import scan
from holdfast.core.tokens.entries import ROOT_POLICY, TokenEntry, decode, encode
from holdfast.proto.errors import Corruption, FailedPrecondition, Unauthenticated, Unavailable

if TYPE_CHECKING:
    from holdfast.core.policy.templates import EntityPolicies

TOKEN_PREFIX = "hfs."  # noqa: S105  (what every token begins with, not a token)

TOKEN_BYTES = 32

TOKEN_CHARS = len(TOKEN_PREFIX) + 43
"""How long a token is: 32 bytes in base64url are 43 characters."""

ACCESSOR_BYTES = 18

SALT_BYTES = 32

TOKEN_CHARS_MAX = 512
"""A longer token is treated as an empty one, so that no caller decides how much is hashed."""

DEPTH_MAX = 32
"""How many tokens may stand above one."""

ACCESS_KEY_PATH = "auth/token/access-key"
"""The path that makes tokens with an access key, or what such a path begins with."""

ACCESS_KEY_NAME_CHARS = 24

NEVER = datetime.max.replace(tzinfo=UTC)

LONG_AGO = datetime.min.replace(tzinfo=UTC)

REFUSED = "the token is missing or not valid (any more): log in again and send the new token"


def tokens_prefix(scope: Scope) -> str:
    """Where the tokens of a namespace are."""
    return scope.local("token")


@dataclass(frozen=True, eq=False)
class Known:
    """A token that was recognised, the hash that it is stored under, and the namespace that it belongs to. identity:
    what its entity gives; None without one, and where nobody has asked for it. ends: when it will end as things stand,
    itself or by one above it."""

    hash: str
    entry: TokenEntry
    scope: Scope = ROOT
    identity: EntityPolicies | None = None
    ends: datetime = NEVER

    @cached_property
    def policies(self) -> tuple[str, ...]:
        """The names of its policies, those of its entity and its groups included."""
        if self.identity is None:
            return self.entry.policies
        return tuple(sorted({*self.entry.policies, *self.identity.policies}))

    @cached_property
    def caller(self) -> Caller:
        """What an engine may know of who has it."""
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
        )


NOBODY = Known("", TokenEntry(accessor="", policies=(), created=datetime.fromtimestamp(0, UTC)))
"""Stands for whoever asks for what needs no token."""


def create_salt(view: StorageView, random_bytes: Callable[[int], bytes]) -> None:
    """Make the cluster's salt. Once, with the first token."""
    view.put("salt", random_bytes(SALT_BYTES))


async def create_root(view: StorageView, *, now: datetime, random_bytes: Callable[[int], bytes]) -> str:
    """Store a token that may do everything and does not expire; returns it. It is in this answer and nowhere else."""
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
    """Store the entry of a new token of a namespace; returns the token, which is nowhere else. chosen: the token, where
    it is not to be a random one."""
    token = chosen or TOKEN_PREFIX + _text(random_bytes(TOKEN_BYTES)) + ("" if scope.is_root else f".{scope.id}")
    hashes = await _hashes(view)
    token_hash = hashes.token(token)
    view.put(f"id/{token_hash}", encode(entry))
    view.put(f"accessor/{hashes.accessor(entry.accessor)}", token_hash.encode())
    if not entry.orphan:
        view.put(f"child/{entry.parent}/{token_hash}", b"")
    return token


async def exists(view: StorageView, token: str) -> bool:
    """Whether a token is stored, valid or not."""
    return await view.get(f"id/{(await _hashes(view)).token(token)}") is not None


async def lookup(
    view: StorageView,
    token: str,
    *,
    now: datetime,
    remote_address: str = "",
    mounted: Container[str] = (),
    scope: Scope = ROOT,
) -> Known:
    """Recognise a token of a namespace that may be used now, from an address. See `recognised` and `check`."""
    return check(await recognised(view, token, mounted=mounted, scope=scope), now=now, remote_address=remote_address)


def check(known: Known | None, *, now: datetime, remote_address: str) -> Known:
    """The token, unless it may not be used now, or from an address: "host:port", empty where it is not known, which no
    bound network contains. Raises Unauthenticated, the same for everything that may be wrong with a token."""
    if known is None or known.ends <= now or not from_bound(known.entry, remote_address):
        raise Unauthenticated(REFUSED)
    return known


async def recognised(view: StorageView, token: str, *, mounted: Container[str], scope: Scope) -> Known | None:
    """The stored token of a namespace, ended or not; None where there is none. mounted: the ids of the auth methods
    that are enabled in the namespace.

    One that is missing, malformed or unknown takes the same work: one hash and two reads. The hash is keyed, so that
    what is stored answers no guess (and no timing does)."""
    token_hash = (await _hashes(view)).token(token)
    record = await view.get(f"id/{token_hash}")
    if record is None:
        return None
    entry = decode(record)
    return Known(token_hash, entry, scope, ends=await end_of(view, entry, mounted))


async def named(view: StorageView, accessor: str, *, now: datetime, mounted: Container[str] = ()) -> Known | None:
    """The token that an accessor names; None when there is none that is valid."""
    token_hash = await view.get(f"accessor/{(await _hashes(view)).accessor(accessor)}")
    if token_hash is None:
        return None
    record = await view.get(f"id/{token_hash.decode()}")
    entry = None if record is None else decode(record)
    if entry is None or not await upheld(view, entry, now, mounted):
        return None
    return Known(token_hash.decode(), entry)


async def by_token(view: StorageView, token: str, *, now: datetime, mounted: Container[str] = ()) -> Known | None:
    """The token itself, asked about by another; None when there is none that is valid."""
    token_hash = (await _hashes(view)).token(token)
    record = await view.get(f"id/{token_hash}")
    entry = None if record is None else decode(record)
    if entry is None or not await upheld(view, entry, now, mounted):
        return None
    return Known(token_hash, entry)


async def depth(view: StorageView, entry: TokenEntry) -> int:
    """How many tokens stand above one."""
    count = 0
    while not entry.orphan and count < DEPTH_MAX:
        record = await view.get(f"id/{entry.parent}")
        if record is None:
            break
        entry, count = decode(record), count + 1
    return count


async def revoke(view: StorageView, known: Known) -> None:
    """End a token, and with it all below it."""
    view.delete(f"id/{known.hash}")
    view.delete(f"accessor/{(await _hashes(view)).accessor(known.entry.accessor)}")
    if not known.entry.orphan:
        view.delete(f"child/{known.entry.parent}/{known.hash}")
    if known.entry.path.startswith(ACCESS_KEY_PATH):
        view.delete(f"access-key/{access_key_name(known)}")
    view.put(f"ended/{known.hash}", b"")


def access_key_name(known: Known) -> str:
    """The name of a token's access key, in upper-case letters and digits. It gives away nothing of the token."""
    return base64.b32encode(bytes.fromhex(known.hash)[: ACCESS_KEY_NAME_CHARS * 5 // 8]).decode()


async def revoke_orphaning(view: StorageView, known: Known, *, children_max: int = 500) -> None:
    """End a token and leave those made with it, as orphans. Raises FailedPrecondition when they are too many."""
    children = await view.list(f"child/{known.hash}", limit=children_max + 1)
    if len(children) > children_max:
        raise FailedPrecondition(
            f"over {children_max} tokens were made with this one, too many to be orphaned at once: revoke it with them"
        )
    for child in children:
        record = await view.get(f"id/{child}")
        if record is not None:
            view.put(f"id/{child}", encode(msgspec.structs.replace(decode(record), parent="", orphan=True)))
        view.delete(f"child/{known.hash}/{child}")
    await revoke(view, known)


async def entry_at(view: StorageView, token_hash: str) -> TokenEntry | None:
    """The entry stored under a hash, ended or not."""
    record = await view.get(f"id/{token_hash}")
    return None if record is None else decode(record)


async def accessors(view: StorageView, after: str) -> AsyncGenerator[str, None]:
    """Yield the accessors that follow `after` in storage order. The token of `after` may have been revoked since."""
    async for name in scan(view, "accessor", (await _hashes(view)).accessor(after) if after else ""):
        token_hash = await view.get(f"accessor/{name}")
        if token_hash is not None and (entry := await entry_at(view, token_hash.decode())) is not None:
            yield entry.accessor


async def use(view: StorageView, known: Known) -> None:
    """Count one use of a token with a limited number of them. The last one ends it.

    Reads the entry again, for the request itself may have renewed the token or ended it."""
    record = await view.get(f"id/{known.hash}")
    if record is None:
        return
    entry = decode(record)
    assert entry.num_uses > 0
    if entry.num_uses == 1:
        await revoke(view, Known(known.hash, entry))
    else:
        store(view, known, msgspec.structs.replace(entry, num_uses=entry.num_uses - 1, pending_use=msgspec.UNSET))


def store(view: StorageView, known: Known, entry: TokenEntry) -> None:
    """Replace the entry of a token."""
    view.put(f"id/{known.hash}", encode(entry))


def new_accessor(random_bytes: Callable[[int], bytes]) -> str:
    """A new accessor."""
    return _text(random_bytes(ACCESSOR_BYTES))


async def upheld(view: StorageView, entry: TokenEntry, now: datetime, mounted: Container[str] = ()) -> bool:
    """Whether a token and every one above it are there and have not ended, and the auth methods that they came of are
    enabled."""
    return await end_of(view, entry, mounted) > now


async def end_of(view: StorageView, entry: TokenEntry, mounted: Container[str]) -> datetime:
    """When a token ends as things stand, itself or by one above it; LONG_AGO where one of those is gone, or an auth
    method that they came of. What is read becomes a precondition, so that a write does not outlive a revocation
    anywhere above."""
    ends = NEVER
    for _ in range(DEPTH_MAX + 1):
        if entry.mount and entry.mount not in mounted:
            return LONG_AGO
        ends = min(ends, entry.expires or NEVER)
        if entry.orphan:
            return ends
        record = await view.get(f"id/{entry.parent}")
        if record is None:
            return LONG_AGO
        entry = decode(record)
    return LONG_AGO


def from_bound(entry: TokenEntry, remote_address: str) -> bool:
    """Whether a token may be used from an address."""
    return contained(remote_address, entry.bound_cidrs)


async def _hashes(view: StorageView) -> _Hashes:
    found = await view.parsed("salt", _Hashes.load)
    if found is not None:
        return found
    if getattr(view, "prefix", "").startswith(f"{LOCAL_NAMESPACES}/"):  # see server/replication/
        raise Unavailable("this cluster does not have tokens of its own for this namespace yet: try again in a moment")
    raise _damaged()


class _Hashes:
    """Keyed hashes under the salt of a namespace."""

    __slots__ = ("_keyed",)

    def __init__(self, salt: bytes) -> None:
        self._keyed = KeyedHash(salt)

    @classmethod
    def load(cls, salt: bytes | None) -> _Hashes | None:
        """Of the stored salt."""
        if salt is not None and len(salt) != SALT_BYTES:
            raise _damaged()
        return None if salt is None else cls(salt)

    def token(self, token: str) -> str:
        """What a token's entry stands under. A token that is too long counts as an empty one."""
        return self._hash("id", token if len(token) <= TOKEN_CHARS_MAX else "")

    def accessor(self, accessor: str) -> str:
        """What leads from an accessor to its token."""
        return self._hash("accessor", accessor)

    def _hash(self, purpose: str, text: str) -> str:
        return self._keyed.hex(f"{purpose}:{text}".encode(errors="surrogatepass"))


def _damaged() -> Corruption:
    return Corruption("the token salt is missing or damaged: restore this cluster from a snapshot")


def _text(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")
