"""Password hashing with Argon2id (RFC 9106). Each hash is stored with its parameters.

    stored = msgpack of: format, memory (KiB), iterations, lanes, salt, hash

The current parameters are those of OWASP's Password Storage Cheat Sheet (19 MiB, 2 iterations, 1 lane). They are not
higher because any unauthenticated client can make a node compute a hash. Raising them leaves stored hashes valid: each
password is rehashed at its next login.
"""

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
    """A stored password hash. Its repr is redacted."""

    format: int
    memory_kib: int
    iterations: int
    lanes: int
    salt: bytes
    hash: bytes

    @property
    def current(self) -> bool:
        """Whether the hash uses the current parameters."""
        return (self.memory_kib, self.iterations, self.lanes) == (MEMORY_KIB, ITERATIONS, LANES)

    def well_formed(self) -> bool:
        """Return whether the format and the parameters are within the supported range."""
        return (
            self.format == _FORMAT
            and 8 * self.lanes <= self.memory_kib <= _MEMORY_KIB_MAX
            and 1 <= self.iterations <= 100
            and 1 <= self.lanes <= 64
            and len(self.salt) == SALT_BYTES
            and len(self.hash) == HASH_BYTES
        )


UNKNOWN = PasswordHash(_FORMAT, MEMORY_KIB, ITERATIONS, LANES, bytes(SALT_BYTES), bytes(HASH_BYTES))
"""The hash used for unknown users, so that rejecting them takes the same time. Finding a password that hashes to 32
zero bytes is infeasible.
"""


def make(password: str, salt: bytes) -> PasswordHash:
    """Hash a password with 16 fresh random bytes of salt. Takes tens of milliseconds: call it through `compute`."""
    digest = _derive(unicodedata.normalize("NFC", password), salt, MEMORY_KIB, ITERATIONS, LANES)
    return PasswordHash(_FORMAT, MEMORY_KIB, ITERATIONS, LANES, salt, digest)


def matches(password: str, stored: PasswordHash) -> bool:
    """Verify a password. Takes as long as `make`, or twice as long for a password that is not NFC-normalized."""
    ways = dict.fromkeys((unicodedata.normalize("NFC", password), password))  # older hashes are not normalized
    parameters = stored.salt, stored.memory_kib, stored.iterations, stored.lanes
    return any(hmac.compare_digest(_derive(variant, *parameters), stored.hash) for variant in ways)


def _derive(password: str, salt: bytes, memory_kib: int, iterations: int, lanes: int) -> bytes:
    kdf = Argon2id(salt=salt, length=HASH_BYTES, iterations=iterations, lanes=lanes, memory_cost=memory_kib)
    return kdf.derive(password.encode(errors="surrogatepass"))
