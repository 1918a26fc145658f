"""The barrier: the only place where names and values are converted between plaintext and ciphertext.

Code above it sees paths and plaintext; code below it (log, store, snapshots, network) sees only ciphertext. It exists
while the node is unsealed, and switches to each new keyring during that time. It is not thread-safe.

The fence ties a write to the keyring that encrypted it. Every batch carries it as a precondition, so a batch encrypted
with a replaced keyring conflicts and is retried. Every record with a higher revision than the keyring's therefore uses
that keyring's active term.
"""

from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Never

from holdfast.proto.errors import Corruption, InvalidArgument
from holdfast.storage import envelope, names, paths
from holdfast.storage.batch import Precondition
from holdfast.storage.keyring import Keyring, UnknownTerm
from holdfast.storage.keys import KEY_BYTES_MAX

CACHED_PATHS_MAX = 8192
"""The maximum number of cached physical keys."""

_SEGMENT_BYTES_MIN = 2 + names.SIV_BYTES + 1

LISTED_NAMES_MAX = 16_384
"""The maximum number of decrypted names cached for listings: about 5 MB."""

_LISTED_KEY_BYTES_MAX = 512
"""The longest storage key, in bytes, whose decrypted name is cached for listings.

Without this limit, long keys could make the cache fifteen times as large.
"""

_CACHED_PATH_CHARS_MAX = 512
"""Longer paths are not cached, so that the cache stays within a few MiB."""


class Barrier:
    """Encrypts and decrypts with one keyring, which it owns. After `close`, every use raises Sealed.

    random_bytes: a cryptographically secure source of nonces.
    fence: the key and revision of the keyring record; None for a keyring that is not stored yet.
    refresh: loads the newest stored keyring and passes it to `adopt`.
    """

    __slots__ = (
        "_encryptions",
        "_fence",
        "_keyring",
        "_listed",
        "_physical",
        "_random_bytes",
        "_refresh",
        "unreported_encryptions",
    )

    def __init__(
        self,
        keyring: Keyring,
        random_bytes: Callable[[int], bytes],
        *,
        fence: Precondition | None = None,
        refresh: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._keyring = keyring
        self._fence = fence
        self._refresh = refresh
        self._random_bytes = random_bytes
        self._physical: OrderedDict[str, bytes] = OrderedDict()
        self._listed: OrderedDict[bytes, str] = OrderedDict()
        self._encryptions = 0
        self.unreported_encryptions = 0
        """This barrier's own encryptions that it has not reported to a leader with a batch."""

    @property
    def encryptions(self) -> int:
        """The number of values that this barrier has encrypted under the active term, for rotation by count."""
        return self._encryptions

    def count_encryptions(self, count: int) -> None:
        """Add the encryptions that a follower or a worker made with its copy of the keyring."""
        self._encryptions += count

    @property
    def fence(self) -> Precondition | None:
        """The keyring's revision as a precondition. Every batch carries it, so a write under a replaced keyring
        conflicts.
        """
        return self._fence

    @property
    def keyring(self) -> Keyring:
        """The current keyring, for rotation and status. Do not retain it."""
        return self._keyring

    def adopt(self, keyring: Keyring, fence: Precondition) -> None:
        """Switch to a successor of the current keyring. Raise Corruption if it belongs to another cluster's data.

        Running requests are unaffected: their reads are already decrypted, and their writes are encrypted in one step
        when the batch is built.
        """
        if not keyring.succeeds(self._keyring):
            raise Corruption("the stored keyring belongs to another cluster's data: restore this node from its peers")
        if keyring.active_term != self._keyring.active_term:
            self._encryptions = self.unreported_encryptions = 0
        earlier, self._keyring, self._fence = self._keyring, keyring, fence
        earlier.close()

    async def refresh(self) -> bool:
        """Load the newest locally stored keyring, and return whether it is newer than the current one.

        Call this for a value with an unknown term: its keyring may have been applied in the same step as the value.
        """
        before = self._keyring
        if self._refresh is not None:
            await self._refresh()
        return self._keyring is not before

    def physical(self, path: str) -> bytes:
        """Return the physical key of a logical path such as "shared/a/b". A class alone gives the root of its tree.

        Raise InvalidArgument if the path is malformed or its key would exceed KEY_BYTES_MAX.
        """
        cipher = self._keyring.name_cipher()  # first, so that a closed barrier does not serve from its cache
        cache = self._physical
        if (key := cache.get(path)) is not None:
            cache.move_to_end(path)
            return key
        if len(path) > KEY_BYTES_MAX or path.count("/") * _SEGMENT_BYTES_MIN > KEY_BYTES_MAX:
            paths.split(path)  # a malformed path is reported as such
            raise _too_long()
        ancestor = path
        while key is None and "/" in ancestor:
            ancestor = ancestor.rpartition("/")[0]
            key = cache.get(ancestor)
        if key is None:
            key = paths.split(ancestor)[0].value
        else:
            cache.move_to_end(ancestor)  # a cached path is already validated
        for name in paths.names_of(path[len(ancestor) + 1 :]) if ancestor != path else ():
            key += names.encrypt_segment(cipher, key, name)
            if len(key) > KEY_BYTES_MAX:
                raise _too_long()
            ancestor = f"{ancestor}/{name}"
            if len(ancestor) <= _CACHED_PATH_CHARS_MAX:
                cache[ancestor] = key
                if len(cache) > CACHED_PATHS_MAX:
                    cache.popitem(last=False)
        return key

    def segment(self, parent_key: bytes, name: str) -> bytes:
        """Encrypt one path component below a storage key, and return it with its length prefix. Raises
        InvalidArgument.
        """
        paths.check_name(name)
        return names.encrypt_segment(self._keyring.name_cipher(), parent_key, name)

    def open_segment(self, parent_key: bytes, segment: bytes) -> str:
        """Decrypt one length-prefixed path component below a storage key. Raises Corruption."""
        return names.decrypt_segment(self._keyring.name_cipher(), parent_key, segment)

    def open_segments(self, parent_key: bytes, segments: Sequence[bytes]) -> list[str]:
        """Decrypt the names of a listing. Name encryption is deterministic, so results are cached by ciphertext."""
        cipher, listed, decrypted = self._keyring.name_cipher(), self._listed, list[str]()
        for segment in segments:
            key = parent_key + segment
            if (name := listed.get(key)) is None:
                name = names.decrypt_segment(cipher, parent_key, segment)
                if len(key) <= _LISTED_KEY_BYTES_MAX:
                    listed[key] = name
            decrypted.append(name)
        while len(listed) > LISTED_NAMES_MAX:
            listed.popitem(last=False)
        return decrypted

    def encrypt(self, key: bytes, plaintext: bytes) -> bytes:
        """Encrypt a value under the active term, bound to the physical key `key`."""
        keyring = self._keyring
        term = keyring.active_term
        self._encryptions += 1
        self.unreported_encryptions += 1
        return envelope.encrypt(keyring.cipher(term), term, self._random_bytes(envelope.NONCE_BYTES), key, plaintext)

    def decrypt(self, key: bytes, sealed: bytes) -> bytes:
        """Decrypt the value stored at the storage key `key`, with the current keyring or a replaced one that was saved.

        Raise Corruption if the value is malformed, and UnknownTerm (see `refresh`) if no key decrypts it.
        """
        keyring = self._keyring
        keyring.name_cipher()  # raises Sealed on a closed barrier, whatever the input
        term = envelope.term_of(sealed)
        try:
            return envelope.decrypt(keyring.cipher(term), key, sealed)
        except Corruption as error:
            message = error.message
        for cipher in keyring.retained_ciphers(term):
            with suppress(Corruption):
                return envelope.decrypt(cipher, key, sealed)
        raise UnknownTerm(message)

    def decrypt_current(self, key: bytes, sealed: bytes) -> bytes:
        """Decrypt with the current keyring only, not with replaced keyrings that were saved for older records.

        Use this for client input, for which a dropped key must stay unusable. Raise Corruption if decryption fails, and
        UnknownTerm if the keyring lacks the value's key term.
        """
        self._keyring.name_cipher()  # raises Sealed on a closed barrier, whatever the input
        return envelope.decrypt(self._keyring.cipher(envelope.term_of(sealed)), key, sealed)

    def decrypt_all(self, keys: Sequence[bytes], sealed: Sequence[bytes | None]) -> list[bytes | None]:
        """Decrypt several values like `decrypt`. None is passed through."""
        self._keyring.name_cipher()
        try:
            return envelope.decrypt_all(self._keyring.cipher, keys, sealed)
        except Corruption:  # some may need retained keys
            return [
                None if value is None else self.decrypt(key, value) for key, value in zip(keys, sealed, strict=True)
            ]

    def request_key(self, material: bytes) -> bytes:
        """Return the 16-byte keyed hash that represents a request id in the state machine."""
        return self._keyring.request_key(material)

    def close(self) -> None:
        """Drop the keyring, the ciphers and all cached names. Idempotent."""
        self._keyring.close()
        self._physical.clear()
        self._listed.clear()

    def __repr__(self) -> str:
        return f"<Barrier {self._keyring!r}>"

    def __reduce__(self) -> Never:
        raise TypeError("a barrier is never copied or serialised")


def _too_long() -> InvalidArgument:
    return InvalidArgument(
        f"the path is too long or too deep: its encrypted form exceeds {KEY_BYTES_MAX} bytes", field="path"
    )
