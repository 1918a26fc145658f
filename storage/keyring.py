"""The keyring: one AES-256 data key per key term, the name key and the request key. It is only stored wrapped.

The active term encrypts new values, and older terms still decrypt old ones. The name key is never rotated, because it
determines each record's storage key. The request key hides request ids. `installed_ms` records when each term was
created (Unix time in milliseconds, on the creating node's clock), for display and for rotation by age.
`key_wrapping.py` defines the stored format.

A cluster may hold records whose keys its primary has dropped or never had. Those keys come from retained keyrings
(`cluster/seal/retained_keyrings.py`); they only decrypt, and are never wrapped with the others. Two clusters may use
the same term number for different keys, so a term only narrows the search: a record's key is the one that authenticates
it.

Wiping memory is best effort. `close` drops all references to ciphers and keys, and CPython frees them immediately, but
neither it nor the cryptography library overwrites every copy, so a core dump or a swapped page may contain keys. Run
nodes with core dumps disabled, and with swap disabled or encrypted.
"""

import hmac
import secrets
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Never

import msgspec
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, AESSIV

from holdfast.proto.errors import Corruption, FailedPrecondition, Sealed
from holdfast.storage import key_wrapping
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.key_wrapping import KEY_BYTES, Wrapping, link, split_link
from holdfast.storage.names import NAME_KEY_BYTES
from holdfast.storage.redacted import Redacted

__all__ = ["KEY_BYTES", "REQUEST_KEY_BYTES", "TERMS_MAX", "Keyring", "UnknownTerm", "link", "split_link"]

REQUEST_KEY_BYTES = 16
"""The length in bytes of the keyed hash under which a request id is stored to deduplicate retries."""

TERMS_MAX = 1000
"""How many key terms a keyring may hold."""

_UNDER_ROOT_KEY = Wrapping()


class _Keys(Redacted, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The encoded keyring. Batch tokens of terms below `oldest_token_term` are invalid; that field is omitted
    if 0.
    """

    active: int
    terms: Mapping[int, bytes]
    name_key: bytes
    request_key: bytes
    installed_ms: Mapping[int, int] = {}
    oldest_token_term: int = 0

    def encode(self) -> bytes:
        fields = msgspec.structs.astuple(self)
        return msgspec.msgpack.encode(fields if self.oldest_token_term else fields[:-1])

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
    """The cluster's data keys and their ciphers. After `close`, every use raises Sealed.

    The creator closes it, except that a Barrier closes the keyring that it was given.
    """

    __slots__ = ("_ciphers", "_keys", "_names", "_retained", "_retained_wrapping_keys", "_wrapping")

    def __init__(self, keys: _Keys, wrapping: Wrapping = _UNDER_ROOT_KEY) -> None:
        """Create a keyring from its keys. Callers use `generate`, `rotated` or `unwrap` instead."""
        assert keys.well_formed()
        self._wrapping = wrapping
        self._retained_wrapping_keys: set[bytes] = set()
        self._keys: _Keys | None = keys
        self._ciphers: dict[int, AESGCM] = {}
        self._retained: dict[int, dict[bytes, AESGCM]] = {}
        self._names: AESSIV | None = AESSIV(keys.name_key)

    @classmethod
    def generate(cls, random_bytes: Callable[[int], bytes], *, now_ms: int = 0) -> Keyring:
        """Generate a keyring with key term 1. `random_bytes` must be cryptographically secure; `now_ms` may be 0."""
        return cls(
            _Keys(
                active=1,
                terms={1: random_bytes(KEY_BYTES)},
                name_key=random_bytes(NAME_KEY_BYTES),
                request_key=random_bytes(KEY_BYTES),
                installed_ms=_stamp(1, now_ms),
            )
        )

    def rotated(
        self, random_bytes: Callable[[int], bytes], *, now_ms: int = 0, revoke_batch_tokens: bool = False
    ) -> Keyring:
        """Return a copy with a new active term. Raise FailedPrecondition at TERMS_MAX terms.

        revoke_batch_tokens: invalidate the batch tokens of all earlier terms.
        """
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
                oldest_token_term=active if revoke_batch_tokens else keys.oldest_token_term,
            ),
            self._wrapping,
        )

    def without(self, terms: Collection[int]) -> Keyring:
        """Return a copy without these inactive terms. The caller must know that no record uses them."""
        keys = self._open()
        assert keys.active not in terms, "the active term is never dropped"
        return Keyring(
            msgspec.structs.replace(
                keys,
                terms={term: key for term, key in keys.terms.items() if term not in terms},
                installed_ms={term: at for term, at in keys.installed_ms.items() if term not in terms},
            ),
            self._wrapping,
        )

    @property
    def link(self) -> bytes:
        """The prefix of the stored keyring that holds its wrapping key, encrypted under this cluster's root key.

        Empty if the keyring is wrapped under the root key itself.
        """
        return self._wrapping.link

    @property
    def linked_keys(self) -> tuple[bytes, ...]:
        """The keys stored in front of the keyring under this cluster's root key: wrapping keys and former root keys."""
        self._open()
        return self._wrapping.secrets

    def shared_key(self, root_key: bytes) -> bytes:
        """Return the wrapping key that all replicating clusters share, given this cluster's root key."""
        self._open()
        return self._wrapping.key or root_key

    def export_keys(self, root_key: bytes, random_bytes: Callable[[int], bytes]) -> bytes:
        """Return the further keys that a new secondary needs, encrypted under the keyring's wrapping key
        (`shared_key`).

        They are the secret that authenticates new wrapping keys (the origin), and the wrapping keys of replaced
        keyrings that records still need. Empty if the root key was never rotated.
        """
        shared_key = self.shared_key(root_key)
        if not self._wrapping.origin:
            return b""
        keys = (self._wrapping.origin, *(key or root_key for key in self._retained_wrapping_keys))
        return key_wrapping.link_secrets(shared_key, keys, b"", random_bytes)

    def wrap(self, root_key: bytes, random_bytes: Callable[[int], bytes] = secrets.token_bytes) -> bytes:
        """Return the keyring's stored form for the cluster with this 32-byte root key."""
        return self._wrapping.wrap(self._open().encode(), root_key, random_bytes)

    def wrap_earlier(self, earlier: Keyring, root_key: bytes, random_bytes: Callable[[int], bytes]) -> bytes:
        """Return the stored form of `earlier` under this keyring's wrapping key."""
        self._open()
        return self._wrapping.wrap(earlier._open().encode(), root_key, random_bytes)

    def rewrap(
        self, root_key: bytes, new_root_key: bytes, recipients: Iterable[bytes], random_bytes: Callable[[int], bytes]
    ) -> bytes:
        """Return the keyring's stored form after a root key rotation (see `Wrapping.rotated`)."""
        plaintext = self._open().encode()
        wrapping = self._wrapping.rotated(root_key, new_root_key, recipients, random_bytes)
        return wrapping.wrap(plaintext, new_root_key, random_bytes)

    @classmethod
    def unwrap(
        cls, blob: bytes, root_key: bytes, retained: Iterable[bytes] = (), known: Sequence[bytes] = ()
    ) -> Keyring:
        """Decrypt the keyring in `blob`.

        Raise Corruption on failure. AES-GCM cannot distinguish a changed blob from a wrong root key, so the message
        names both.

        retained: earlier encrypted keyrings, whose keys are added so that older records stay readable. One that cannot
            be decrypted, or belongs to other data, adds no key; a record that needs it is reported when it is read.
        known: wrapping keys and former root keys (`linked_keys`), for a `blob` from before a root key rotation.
        """
        keyring = cls._unwrap(blob, root_key, known)
        for wrapped in retained:
            try:
                earlier = cls._unwrap(wrapped, root_key, (*keyring.linked_keys, *known))
            except Corruption:
                continue
            if keyring.succeeds(earlier):
                keyring._retain(earlier)  # noqa: SLF001 - an instance of this class
            earlier.close()
        return keyring

    def export_data_keys(self) -> bytes:
        """Return the keys that encrypt records, in plaintext, for a worker process. No wrapping key is included."""
        retained = {term: list(keys) for term, keys in self._retained.items()}
        return msgspec.msgpack.encode((self._open().encode(), retained))

    @classmethod
    def from_data_keys(cls, exported: bytes) -> Keyring:
        """Return a keyring with the keys from `export_data_keys`. It must not be wrapped or stored."""
        encoded, retained = msgspec.msgpack.decode(exported, type=tuple[bytes, dict[int, list[bytes]]])
        keyring = cls(msgspec.msgpack.decode(encoded, type=_Keys))
        keyring._retained = {term: {key: AESGCM(key) for key in keys} for term, keys in retained.items()}
        return keyring

    def _retain(self, earlier: Keyring) -> None:
        self._retained_wrapping_keys.add(earlier._wrapping.key)
        for term, key in earlier._open().terms.items():
            if not self._has(term, key):
                self._retained.setdefault(term, {})[key] = AESGCM(key)

    def _has(self, term: int, key: bytes) -> bool:
        return hmac.compare_digest(self._open().terms.get(term, b""), key) or key in self._retained.get(term, ())

    @classmethod
    def _unwrap(cls, blob: bytes, root_key: bytes, known: Sequence[bytes]) -> Keyring:
        plaintext, wrapping = key_wrapping.unwrap(blob, root_key, known)
        try:
            keys = msgspec.msgpack.decode(plaintext, type=_Keys)
        except MALFORMED:
            keys = None
        if keys is None or not keys.well_formed():
            raise Corruption("the decrypted keyring record is not a valid keyring: run the version that wrote it")
        return cls(keys, wrapping)

    @property
    def active_term(self) -> int:
        """The term that encrypts new values."""
        return self._open().active

    @property
    def oldest_token_term(self) -> int:
        """The oldest key term whose batch tokens are accepted.

        A revoked secondary may know the keys of earlier terms, and could forge batch tokens with them.
        """
        return self._open().oldest_token_term

    @property
    def terms(self) -> tuple[int, ...]:
        """All terms, in ascending order."""
        return tuple(sorted(self._open().terms))

    def installed_ms(self, term: int) -> int:
        """Return when a term was created, as Unix time in milliseconds, or 0 if that is unknown."""
        return self._open().installed_ms.get(term, 0)

    def succeeds(self, earlier: Keyring) -> bool:
        """Return whether this keyring can replace `earlier`: both have the same name key and request key."""
        ours, theirs = self._open(), earlier._open()
        return hmac.compare_digest(ours.name_key, theirs.name_key) and hmac.compare_digest(
            ours.request_key, theirs.request_key
        )

    def covers(self, earlier: Keyring) -> bool:
        """Return whether this keyring decrypts everything that `earlier` decrypts."""
        needed = [*earlier._open().terms.items()]
        needed += [(term, key) for term, keys in earlier._retained.items() for key in keys]
        return self.succeeds(earlier) and all(self._has(term, key) for term, key in needed)

    def retained_ciphers(self, term: int) -> Iterable[AESGCM]:
        """Return the ciphers for a key term from replaced keyrings, which older records may still need.

        Do not store them: `close` must be able to release them.
        """
        self._open()
        return self._retained.get(term, {}).values()

    def cipher(self, term: int) -> AESGCM:
        """Return a term's value cipher. Do not retain it: `close` must be able to release it.

        Raise UnknownTerm if the keyring has no such term.
        """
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
        """Return the cipher for names. Do not retain it: `close` must be able to release it."""
        if self._names is None:
            raise _sealed()
        return self._names

    def request_key(self, material: bytes) -> bytes:
        """Return the keyed hash (HMAC-SHA-256, truncated to 16 bytes) of a request id, for the state machine."""
        return hmac.digest(self._open().request_key, material, "sha256")[:REQUEST_KEY_BYTES]

    def derive_keys(self, path: str) -> list[bytes]:
        """Return keys for a path that earlier snapshots also yield. The first encrypts, and all decrypt.

        They derive from the request key, which never changes, until a secondary is revoked or the root key is rotated.
        From then on, the first derives from a term that no former holder of the keyring knows. The keys that such a
        holder can derive are dropped with the old terms.
        """
        keys = self._open()
        sources = [keys.request_key] if not keys.oldest_token_term or 1 in keys.terms else []
        if keys.oldest_token_term:
            terms = sorted(keys.terms, key=lambda term: (term < keys.oldest_token_term, term))
            sources = [*(keys.terms[term] for term in terms), *sources]
        return [hmac.digest(source, b"derived-key:" + path.encode(), "sha512")[:KEY_BYTES] for source in sources]

    def close(self) -> None:
        """Drop the keys and the ciphers. Idempotent."""
        self._keys = None
        self._names = None
        self._wrapping = Wrapping(link=self._wrapping.link)
        self._retained_wrapping_keys.clear()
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


def _sealed() -> Sealed:
    return Sealed("this node is sealed: unseal it, or use another node")
