"""Batch tokens: all that is known of one is in its own text, encrypted. Nothing of them is stored.

token       "hfb.", an envelope (storage/envelope.py) in base64url and, but for the root namespace, "." and its id
plaintext   msgpack of the members below

The envelope is made under the active key term. A token opens while the keyring has its term: rotating the key ends
none, dropping an old term (after its records were encrypted anew) ends those that were made under it, early.
Revoking a secondary or rotating the root key invalidates all existing batch tokens.
A token that was made with another ends with that one, and one that came of a login with the auth method's mount: both
are looked at with every use. It cannot be renewed or revoked, makes no tokens and has no accessor.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Callable, Container
from datetime import datetime

import msgspec

from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import Known, end_of
from holdfast.proto.errors import Corruption, FailedPrecondition
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Precondition
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.envelope import term_of
from holdfast.storage.keyring import UnknownTerm

BATCH_PREFIX = "hfb."

BATCH_CHARS_MAX = 4096
"""How long a batch token may be, so that it travels in a header."""

_PURPOSE = "batch-token:"
"""What the envelope's associated data begins with; the namespace's uuid follows. No physical key begins so."""

_FORMAT = 1


class _Sealed(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    format: int
    created: datetime
    ttl_s: int
    policies: tuple[str, ...]
    parent: str
    orphan: bool
    mount: str
    path: str
    display_name: str
    metadata: dict[str, str]
    bound_cidrs: tuple[str, ...]
    role: str
    entity_id: str


_MEMBERS = tuple(name for name in _Sealed.__struct_fields__ if name != "format")


class BatchTokens:
    """See the module. barrier: the open barrier; raises Sealed."""

    def __init__(self, barrier: Callable[[], Barrier]) -> None:
        self._barrier = barrier

    @property
    def fence(self) -> Precondition | None:
        """Names the keyring that opens batch tokens now. Raises Sealed."""
        return self._barrier().fence

    def seal(self, entry: TokenEntry, scope: Scope) -> str:
        """The token of an entry, of a namespace. Raises FailedPrecondition when it would be too long for a header."""
        plain = msgspec.msgpack.encode(_Sealed(_FORMAT, *(getattr(entry, name) for name in _MEMBERS)))
        token = BATCH_PREFIX + _text(self._barrier().encrypt(_purpose(scope), plain)) + _suffix(scope)
        if len(token) > BATCH_CHARS_MAX:
            raise FailedPrecondition(
                f"a batch token holds its policies, metadata and networks, and these would make it {len(token)} "
                f"characters long, over {BATCH_CHARS_MAX}: use fewer of them, or a service token"
            )
        return token

    async def recognised(self, view: StorageView, token: str, *, mounted: Container[str], scope: Scope) -> Known | None:
        """As `store.recognised`, for a batch token: what is in it."""
        entry = await self._open(token, scope)
        return None if entry is None else Known("", entry, scope, ends=await end_of(view, entry, mounted))

    async def known(
        self, view: StorageView, token: str, *, now: datetime, mounted: Container[str], scope: Scope
    ) -> Known | None:
        """What is in a token of a namespace; None when it is none, or has ended."""
        known = await self.recognised(view, token, mounted=mounted, scope=scope)
        return None if known is None or known.ends <= now else known

    async def _open(self, token: str, scope: Scope) -> TokenEntry | None:
        if len(token) > BATCH_CHARS_MAX:
            return None
        if not token.endswith(_suffix(scope)):
            return None
        text = token.removeprefix(BATCH_PREFIX).removesuffix(_suffix(scope)).encode(errors="replace")
        try:
            envelope = base64.b64decode(text + b"=" * (-len(text) % 4), altchars=b"-_", validate=True)
        except (binascii.Error, ValueError):
            return None
        if _text(envelope).encode() != text:  # one token has one text, so that its hash names it in the audit log
            return None
        try:
            try:
                plain = self._barrier().decrypt_current(_purpose(scope), envelope)
            except UnknownTerm:  # made after a rotation that this node has not met yet, or under a dropped term
                if not await self._barrier().refresh():
                    return None
                plain = self._barrier().decrypt_current(_purpose(scope), envelope)
            if term_of(envelope) < self._barrier().keyring.oldest_token_term:
                return None
        except Corruption:  # what an unauthenticated client sends is no record of ours
            return None
        try:
            sealed = msgspec.msgpack.decode(plain, type=_Sealed)
        except MALFORMED:
            return None
        if sealed.format != _FORMAT:
            return None
        return TokenEntry(
            accessor="",
            type="batch",
            creation_ttl_s=sealed.ttl_s,
            **{name: getattr(sealed, name) for name in _MEMBERS},
        )


def _purpose(scope: Scope) -> bytes:
    return (_PURPOSE + (scope.uuid or scope.id)).encode()


def _suffix(scope: Scope) -> str:
    return "" if scope.is_root else f".{scope.id}"


def _text(raw: bytes) -> str:
    return base64.urlsafe_b64encode(raw).decode().rstrip("=")
