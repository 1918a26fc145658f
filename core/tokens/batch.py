"""Batch tokens: self-contained encrypted tokens that need no storage.

token       "hfb." + a base64url envelope (storage/envelope.py); outside the root namespace also "." + its ID
plaintext   the msgpack of `_Payload`

The envelope is encrypted under the active key term, and the token is valid while the keyring has that term. Key
rotation does not invalidate tokens, but dropping an old term after re-encryption does. Revoking a secondary or rotating
the root key invalidates all existing batch tokens.

Every use checks that the parent token, if any, is valid and that the issuing auth method and its user still exist.
A batch token has no accessor, cannot be renewed or revoked, and cannot create tokens.

It also has no use limit, period or cubbyhole. Its namespace is in the envelope's associated data. `operator
rotate-config -keep-terms` keeps old terms, and so their tokens.
"""

from collections.abc import Callable, Container
from datetime import datetime
from operator import attrgetter

import msgspec

from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded
from holdfast.core.identity_templates import EntityPolicies
from holdfast.core.mounts.scope import Scope
from holdfast.core.plugin import StorageView
from holdfast.core.token_origins import Ceiling, LoginAlias
from holdfast.core.tokens import batch_creators
from holdfast.core.tokens.entries import TokenEntry
from holdfast.core.tokens.store import AuthenticatedToken, effective_expiration
from holdfast.proto.errors import Corruption, FailedPrecondition, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import Precondition
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.envelope import term_of
from holdfast.storage.keyring import UnknownTerm
from holdfast.storage.view import View, transaction_of

BATCH_PREFIX = "hfb."

BATCH_CHARS_MAX = 4096
"""The maximum length of a batch token, so that it fits in an HTTP header."""

_PURPOSE = "batch-token:"
"""The prefix of the envelope's associated data, followed by the namespace UUID. No physical key has this prefix."""

_FORMAT = 1


class _Payload(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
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


class _PayloadWithIdentity(_Payload, frozen=True):
    """The payload of a token whose entity is not stored (`core/logins/fenced.py`)."""

    identity: EntityPolicies | None = None


class _OptionalFields(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The fields of `TokenEntry` that are unset below feature level 9, whose nodes reject a payload with them."""

    ceilings: tuple[Ceiling, ...] | msgspec.UnsetType = msgspec.UNSET
    login_alias: LoginAlias | msgspec.UnsetType = msgspec.UNSET
    renewal_data: dict[str, str] = {}
    """Only the ID of the token's user (`users.py`)."""
    creators: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """Only for an orphan (`batch_creators.py`)."""


_NO_OPTIONAL_FIELDS = _OptionalFields()


class _FullPayload(_PayloadWithIdentity, frozen=True):
    """Decodes every token, but encodes only one that has an optional field."""

    optional: _OptionalFields = _NO_OPTIONAL_FIELDS


_FIELDS = tuple(name for name in _Payload.__struct_fields__ if name != "format")

_get_optional_fields = attrgetter(*_OptionalFields.__struct_fields__)


class BatchTokens:
    """Encrypts and decrypts batch tokens. barrier: returns the open barrier; raises Sealed."""

    def __init__(self, barrier: Callable[[], Barrier]) -> None:
        self._barrier = barrier

    @property
    def fence(self) -> Precondition | None:
        """Identifies the keyring that currently decrypts batch tokens. Raises Sealed."""
        return self._barrier().fence

    def seal(self, entry: TokenEntry, scope: Scope, identity: EntityPolicies | None = None) -> str:
        """Return the batch token for an entry. Raises FailedPrecondition if it is too long for a header.

        identity: replaces the stored entity for as long as the token is valid.
        """
        fields = {name: getattr(entry, name) for name in _FIELDS}
        payload = _Payload(_FORMAT, **fields)
        optional = _OptionalFields(*_get_optional_fields(entry))
        if optional != _NO_OPTIONAL_FIELDS:
            payload = _FullPayload(_FORMAT, **fields, identity=identity, optional=optional)
        elif identity is not None:
            payload = _PayloadWithIdentity(_FORMAT, **fields, identity=identity)
        plain = msgspec.msgpack.encode(payload)
        token = BATCH_PREFIX + encode_unpadded(self._barrier().encrypt(_purpose(scope), plain)) + _suffix(scope)
        if len(token) > BATCH_CHARS_MAX and identity is not None:
            raise Unavailable(
                "this primary is fenced, and the login has too many groups or too much metadata to be served without"
                " storing its entity: retry when writes resume"
            )
        if len(token) > BATCH_CHARS_MAX:
            raise FailedPrecondition(
                f"the policies, metadata and CIDRs would make this batch token {len(token)} characters long,"
                f" over the limit of {BATCH_CHARS_MAX}: use fewer of them, or a service token"
            )
        return token

    async def authenticate(
        self, view: StorageView, token: str, *, mounted: Container[str], scope: Scope
    ) -> AuthenticatedToken | None:
        """Decrypt a batch token, whether or not it has expired. Return None if it is forged or revoked."""
        payload = await self._decrypt(token, scope)
        if payload is None:
            return None
        fields = {name: getattr(payload, name) for name in _FIELDS} | msgspec.structs.asdict(payload.optional)
        entry = TokenEntry(accessor="", type="batch", creation_ttl_s=payload.ttl_s, **fields)
        if entry.creators:
            assert isinstance(view, View), "only a node creates such a token"
            if await batch_creators.is_revoked(transaction_of(view), entry.creators, entry.created):
                return None
        expires_at = await effective_expiration(view, entry, mounted)
        return AuthenticatedToken("", entry, scope, identity=payload.identity, expires_at=expires_at)

    async def lookup(
        self, view: StorageView, token: str, *, now: datetime, mounted: Container[str], scope: Scope
    ) -> AuthenticatedToken | None:
        """Return a valid batch token of a namespace, or None if it is invalid or has expired."""
        lookup = await self.authenticate(view, token, mounted=mounted, scope=scope)
        return None if lookup is None or lookup.expires_at <= now else lookup

    async def _decrypt(self, token: str, scope: Scope) -> _FullPayload | None:
        if len(token) > BATCH_CHARS_MAX:
            return None
        if not token.endswith(_suffix(scope)):
            return None
        text = token.removeprefix(BATCH_PREFIX).removesuffix(_suffix(scope))
        try:
            envelope = decode_unpadded(text)
        except ValueError:
            return None
        if encode_unpadded(envelope) != text:  # only the canonical encoding, so that its audit hash is unique
            return None
        try:
            try:
                plain = self._barrier().decrypt_current(_purpose(scope), envelope)
            except UnknownTerm:  # issued after a rotation that this node has not loaded, or under a dropped term
                if not await self._barrier().refresh():
                    return None
                plain = self._barrier().decrypt_current(_purpose(scope), envelope)
            if term_of(envelope) < self._barrier().keyring.oldest_token_term:
                return None
        except Corruption:  # invalid client input, not storage corruption
            return None
        try:
            payload = msgspec.msgpack.decode(plain, type=_FullPayload)
        except MALFORMED:
            return None
        return payload if payload.format == _FORMAT else None


def _purpose(scope: Scope) -> bytes:
    return (_PURPOSE + (scope.uuid or scope.id)).encode()


def _suffix(scope: Scope) -> str:
    return "" if scope.is_root else f".{scope.id}"
