"""The keys of a cluster's data: one AES-256 key per key term, the name key, the request key. All of it travels and is
stored only wrapped under the root key.

The active term encrypts new values; the others still decrypt old ones. The name key is never rotated: it decides where
a record is, so a new one would move every record. The request key hides request ids. `installed_ms` says when a
term came (Unix time in milliseconds, by the clock of the node that made it), for display and for rotation by age.

    wrapped = format (1 byte, 1) nonce (12 bytes) AES-256-GCM(root key, msgpack of the keys) with its tag
    associated data = "holdfast/keyring", format, nonce

Clusters that replicate to one another have one keyring, under the root key of the first. The others have that key in
front, under their own root key, so that each opens with its own shares:

    linked  = format (1 byte, 2) nonce (12 bytes) AES-256-GCM(root key, the first cluster's root key) with its tag
              wrapped, as in the first cluster
    associated data = "holdfast/keyring/link", format, nonce

A cluster may hold records whose keys its primary has dropped, or never had. Those keys come from retained keyrings
(`cluster/seal/retained_keyrings.py`); they only decrypt, and are never wrapped with the others. Two clusters may give
one term number to different keys, so a term only narrows the search: the key of a record is the one that authenticates
it.

Wiping memory is best effort. `close` drops the cipher objects and the key bytes, after which nothing here refers to
them; CPython frees them at once, but neither it nor the cryptography library overwrites every copy, and a core dump or
a swapped page may hold some. Nodes should run with swap off or encrypted and core dumps off.
"""

from __future__ import annotations

import hmac
import secrets
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Never

import msgspec
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, AESSIV

from holdfast.proto.errors import Corruption, FailedPrecondition, Sealed
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.names import NAME_KEY_BYTES
from holdfast.storage.redacted import Redacted

KEY_BYTES = 32
"""The length of a root key, of each term's key and of the request key."""

REQUEST_KEY_BYTES = 16
"""The length of a request's key in the state machine."""

TERMS_MAX = 1000
"""How many key terms a keyring may hold."""

_FORMAT = 1
_LINKED_FORMAT = 2
_NONCE_BYTES = 12
_HEADER_BYTES = 1 + _NONCE_BYTES
_LINK_BYTES = _HEADER_BYTES + KEY_BYTES + 16
_PURPOSE = b"holdfast/keyring"
_LINK_PURPOSE = b"holdfast/keyring/link"


def link(root_key: bytes, shared_key: bytes, random_bytes: Callable[[int], bytes]) -> bytes:
    """What stands in front of a keyring that is wrapped under another cluster's root key."""
    header = bytes((_LINKED_FORMAT,)) + random_bytes(_NONCE_BYTES)
    return header + _root_cipher(root_key).encrypt(header[1:], shared_key, _LINK_PURPOSE + header)


def split_link(blob: bytes) -> tuple[bytes, bytes]:
    """The link of a stored keyring, empty where it has none, and the keyring as all clusters have it."""
    return (blob[:_LINK_BYTES], blob[_LINK_BYTES:]) if blob[:1] == bytes((_LINKED_FORMAT,)) else (b"", blob)


def _linked_key(found: bytes, root_key: bytes) -> bytes:
    header = found[:_HEADER_BYTES]
    try:
        return _root_cipher(root_key).decrypt(header[1:], found[_HEADER_BYTES:], _LINK_PURPOSE + header)
    except InvalidTag:
        raise _does_not_open() from None


class _Keys(Redacted, frozen=True, array_like=True, forbid_unknown_fields=True):
    active: int
    terms: Mapping[int, bytes]
    name_key: bytes
    request_key: bytes
    installed_ms: Mapping[int, int] = {}

    def well_formed(self) -> bool:
        return (
            0 < len(self.terms) <= TERMS_MAX
            and self.active == max(self.terms)
            and min(self.terms) >= 1
            and self.active < 2**32
            and all(len(key) == KEY_BYTES for key in self.terms.values())
            and len(self.name_key) == NAME_KEY_BYTES
            and len(self.request_key) == KEY_BYTES
            and self.installed_ms.keys() <= self.terms.keys()
        )


class UnknownTerm(Corruption):
    """This keyring has no key of a value's term that decrypts the value. A newer keyring may have one: load it and read
    the value again. The value is damaged only if that fails too."""


class Keyring:
    """The keys of the cluster's data, and the ciphers made of them. After `close` every use raises Sealed.

    Whoever made it closes it; a Barrier closes the keyring it was given.
    """

    __slots__ = ("_ciphers", "_keys", "_link", "_names", "_retained", "_shared_key")

    def __init__(self, keys: _Keys, link: bytes = b"", shared_key: bytes = b"") -> None:
        """Use `generate`, `rotated` or `unwrap`."""
        assert keys.well_formed()
        self._link, self._shared_key = link, shared_key
        self._keys: _Keys | None = keys
        self._ciphers: dict[int, AESGCM] = {}
        self._retained: dict[int, dict[bytes, AESGCM]] = {}
        self._names: AESSIV | None = AESSIV(keys.name_key)

    @classmethod
    def generate(cls, random_bytes: Callable[[int], bytes], *, now_ms: int = 0) -> Keyring:
        """A new keyring with key term 1. `random_bytes` must be cryptographically secure. now_ms: 0 when not known."""
        return cls(
            _Keys(
                active=1,
                terms={1: random_bytes(KEY_BYTES)},
                name_key=random_bytes(NAME_KEY_BYTES),
                request_key=random_bytes(KEY_BYTES),
                installed_ms=_stamp(1, now_ms),
            )
        )

    def rotated(self, random_bytes: Callable[[int], bytes], *, now_ms: int = 0) -> Keyring:
        """A keyring with one more term, which is active. This one stays as it is.

        Raises FailedPrecondition at TERMS_MAX terms."""
        keys = self._open()
        if len(keys.terms) >= TERMS_MAX:
            raise FailedPrecondition(f"the keyring holds {TERMS_MAX} key terms, the most allowed: re-encrypt old data")
        active = keys.active + 1
        return Keyring(
            _Keys(
                active=active,
                terms={**keys.terms, active: random_bytes(KEY_BYTES)},
                name_key=keys.name_key,
                request_key=keys.request_key,
                installed_ms={**keys.installed_ms, **_stamp(active, now_ms)},
            ),
            self._link,
            self._shared_key,
        )

    def without(self, terms: Collection[int]) -> Keyring:
        """A keyring that lacks these terms; never the active one. This one stays as it is. Whoever drops a term must
        know that nothing is encrypted under it any more."""
        keys = self._open()
        assert keys.active not in terms, "the active term is never dropped"
        return Keyring(
            msgspec.structs.replace(
                keys,
                terms={term: key for term, key in keys.terms.items() if term not in terms},
                installed_ms={term: at for term, at in keys.installed_ms.items() if term not in terms},
            ),
            self._link,
            self._shared_key,
        )

    @property
    def link(self) -> bytes:
        """What stands in front of it where it is stored; empty in the cluster that it was made in."""
        return self._link

    def shared_key(self, root_key: bytes) -> bytes:
        """The root key that it is wrapped under in every cluster that has it; `root_key` is this one's."""
        self._open()
        return self._shared_key or root_key

    def wrap(self, root_key: bytes, random_bytes: Callable[[int], bytes] = secrets.token_bytes) -> bytes:
        """The keyring encrypted under a root key of 32 bytes."""
        header = bytes((_FORMAT,)) + random_bytes(_NONCE_BYTES)
        assert len(header) == _HEADER_BYTES, "the source of randomness gave too few bytes"
        plaintext = msgspec.msgpack.encode(self._open())
        wrapped = _root_cipher(self._shared_key or root_key).encrypt(header[1:], plaintext, _PURPOSE + header)
        return self._link + header + wrapped

    @classmethod
    def unwrap(cls, blob: bytes, root_key: bytes, retained: Iterable[bytes] = ()) -> Keyring:
        """The keyring in `blob`. Raises Corruption when it does not open: AES-GCM cannot distinguish a changed blob
        from a wrong root key, and the message says both.

        retained: wrapped keyrings whose keys also decrypt. One that does not open, or belongs to other data, adds no
        key; a record that needed it is reported when it is read."""
        keyring = cls._unwrap(blob, root_key)
        for wrapped in retained:
            try:
                earlier = cls._unwrap(wrapped, root_key)
            except Corruption:
                continue
            if keyring.succeeds(earlier):
                keyring._retain(earlier)  # noqa: SLF001 - an instance of this class
            earlier.close()
        return keyring

    def _retain(self, earlier: Keyring) -> None:
        for term, key in earlier._open().terms.items():
            if not self._has(term, key):
                self._retained.setdefault(term, {})[key] = AESGCM(key)

    def _has(self, term: int, key: bytes) -> bool:
        return hmac.compare_digest(self._open().terms.get(term, b""), key) or key in self._retained.get(term, ())

    @classmethod
    def _unwrap(cls, blob: bytes, root_key: bytes) -> Keyring:
        found, blob = split_link(blob)
        shared_key = _linked_key(found, root_key) if found else b""
        header = blob[:_HEADER_BYTES]
        if len(blob) < _HEADER_BYTES + 16:
            raise Corruption(
                f"the stored keyring is cut short at {len(blob)} bytes: restore it from a peer or a snapshot"
            )
        if header[0] != _FORMAT:
            raise Corruption(f"the stored keyring has the unknown format {header[0]}: run a version that knows it")
        try:
            cipher = _root_cipher(shared_key or root_key)
            plaintext = cipher.decrypt(header[1:], blob[_HEADER_BYTES:], _PURPOSE + header)
        except InvalidTag:
            raise _does_not_open() from None
        try:
            keys = msgspec.msgpack.decode(plaintext, type=_Keys)
        except MALFORMED:
            keys = None
        if keys is None or not keys.well_formed():
            raise Corruption("the stored keyring opens and is not a keyring: run the version that wrote it")
        return cls(keys, found, shared_key)

    @property
    def active_term(self) -> int:
        """The term that encrypts new values."""
        return self._open().active

    @property
    def terms(self) -> tuple[int, ...]:
        """All terms, in ascending order."""
        return tuple(sorted(self._open().terms))

    def installed_ms(self, term: int) -> int:
        """When a term came, as Unix time in milliseconds; 0 when that is not known."""
        return self._open().installed_ms.get(term, 0)

    def succeeds(self, earlier: Keyring) -> bool:
        """Whether this keyring can take the place of `earlier` under one tree of names."""
        ours, theirs = self._open(), earlier._open()
        return hmac.compare_digest(ours.name_key, theirs.name_key) and hmac.compare_digest(
            ours.request_key, theirs.request_key
        )

    def covers(self, earlier: Keyring) -> bool:
        """Whether this keyring opens everything that `earlier` opens."""
        needed = [*earlier._open().terms.items()]
        needed += [(term, key) for term, keys in earlier._retained.items() for key in keys]
        return self.succeeds(earlier) and all(self._has(term, key) for term, key in needed)

    def retained_ciphers(self, term: int) -> Iterable[AESGCM]:
        """The ciphers of a term's retained keys. Do not keep them: `close` must be able to release them."""
        self._open()
        return self._retained.get(term, {}).values()

    def cipher(self, term: int) -> AESGCM:
        """The value cipher of a term. Do not keep it: `close` must be able to release it.

        Raises UnknownTerm when the keyring has no such term."""
        cipher = self._ciphers.get(term)
        if cipher is None:
            key = self._open().terms.get(term)
            if key is None:
                raise UnknownTerm(
                    f"a record was encrypted under key term {term} and the newest here is {self.active_term}: this"
                    " node's keyring is older than its data, or the record was changed; unseal the node again"
                )
            cipher = self._ciphers[term] = AESGCM(key)
        return cipher

    def name_cipher(self) -> AESSIV:
        """The cipher of names. Do not keep it: `close` must be able to release it."""
        if self._names is None:
            raise _sealed()
        return self._names

    def request_key(self, material: bytes) -> bytes:
        """A keyed hash (HMAC-SHA-256, cut to 16 bytes) that stands for a request id in the state machine."""
        return hmac.digest(self._open().request_key, material, "sha256")[:REQUEST_KEY_BYTES]

    def close(self) -> None:
        """Drop the keys and the ciphers. May be called again."""
        self._keys = None
        self._names = None
        self._shared_key = b""
        self._ciphers.clear()
        self._retained.clear()

    def _open(self) -> _Keys:
        if self._keys is None:
            raise _sealed()
        return self._keys

    def __repr__(self) -> str:
        if self._keys is None:
            return "<Keyring closed>"
        return f"<Keyring terms={len(self._keys.terms)} active={self._keys.active}>"

    def __reduce__(self) -> Never:
        raise TypeError("a keyring is never copied or serialised; wrap it")


def _stamp(term: int, now_ms: int) -> dict[int, int]:
    return {term: now_ms} if now_ms else {}


def _does_not_open() -> Corruption:
    return Corruption(
        "the stored keyring does not open: either the root key is another one (check that the shares belong to"
        " this cluster) or the stored bytes were changed (restore them from a peer or a snapshot)"
    )


def _sealed() -> Sealed:
    return Sealed("this node holds no keys: unseal it, or ask another node")


def _root_cipher(root_key: bytes) -> AESGCM:
    if len(root_key) != KEY_BYTES:
        raise ValueError(f"a root key has {KEY_BYTES} bytes, not {len(root_key)}")
    return AESGCM(root_key)
