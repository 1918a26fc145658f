"""Passwords as they are stored: Argon2id (RFC 9106), with its parameters beside every hash.

    stored = msgpack of: format, memory (KiB), iterations, lanes, salt, hash

The parameters in force are those that OWASP's Password Storage Cheat Sheet recommends (19 MiB, 2 iterations, 1 lane):
what a login costs a node is what an unauthenticated client can have it spend. Raising them here changes no stored hash;
each is made anew when its password is next given.
"""

from __future__ import annotations

import hmac
import unicodedata

from cryptography.hazmat.primitives.kdf.argon2 import Argon2id

from holdfast.core.plugin import Redacted

MEMORY_KIB = 19 * 1024
ITERATIONS = 2
LANES = 1
SALT_BYTES = 16
HASH_BYTES = 32

_MEMORY_KIB_MAX = 4 * 1024 * 1024

_FORMAT = 1


class PasswordHash(Redacted, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One stored hash. Its repr shows none of it."""

    format: int
    memory_kib: int
    iterations: int
    lanes: int
    salt: bytes
    hash: bytes

    @property
    def current(self) -> bool:
        """Whether it was made with the parameters in force."""
        return (self.memory_kib, self.iterations, self.lanes) == (MEMORY_KIB, ITERATIONS, LANES)

    def well_formed(self) -> bool:
        """Whether it can have been made here."""
        return (
            self.format == _FORMAT
            and 8 * self.lanes <= self.memory_kib <= _MEMORY_KIB_MAX
            and 1 <= self.iterations <= 100
            and 1 <= self.lanes <= 64
            and len(self.salt) == SALT_BYTES
            and len(self.hash) == HASH_BYTES
        )


UNKNOWN = PasswordHash(_FORMAT, MEMORY_KIB, ITERATIONS, LANES, bytes(SALT_BYTES), bytes(HASH_BYTES))
"""Stands for the hash of whoever is not known, so that they are refused after the same work. No password matches it:
none that could be found gives 32 zero bytes."""


def make(password: str, salt: bytes) -> PasswordHash:
    """The hash of a password. salt: 16 fresh random bytes. Takes tens of milliseconds: for `compute`."""
    made = _derive(unicodedata.normalize("NFC", password), salt, MEMORY_KIB, ITERATIONS, LANES)
    return PasswordHash(_FORMAT, MEMORY_KIB, ITERATIONS, LANES, salt, made)


def matches(password: str, stored: PasswordHash) -> bool:
    """Whether a password is the one of a hash. Takes as long as `make`; twice as long for one whose accents stand apart
    from their letters, as some keyboards have it (NFD)."""
    ways = dict.fromkeys((unicodedata.normalize("NFC", password), password))  # hashes of before are of what was sent
    parameters = stored.salt, stored.memory_kib, stored.iterations, stored.lanes
    return any(hmac.compare_digest(_derive(one, *parameters), stored.hash) for one in ways)


def _derive(password: str, salt: bytes, memory_kib: int, iterations: int, lanes: int) -> bytes:
    kdf = Argon2id(salt=salt, length=HASH_BYTES, iterations=iterations, lanes=lanes, memory_cost=memory_kib)
    return kdf.derive(password.encode(errors="surrogatepass"))
