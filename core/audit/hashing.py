"""HMACs of the sensitive values in audit entries, and the audit key."""

from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Any, NamedTuple

from holdfast.common import json_codec
from holdfast.core.audit.device_options import both_ways
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.storage.bad_records import BadRecord

AUDIT_PREFIX = "local/audit"

KEY_PATH = f"{AUDIT_PREFIX}/key"

KEY_BYTES = 32
"""The size of the audit key. After an import, its record continues with the salt of one of Vault's audit devices. That
salt then keys the hashes of values, so that old and new logs can be searched together. It never keys the hash chain.
"""

SALT_BYTES_MAX = 64


class Detail(NamedTuple):
    """Limits on the data that an entry hashes value by value. Larger data is recorded as a single hash, so no request
    can make a node compute hundreds of thousands of hashes or write a line of megabytes.
    """

    values_max: int
    name_chars_max: int

    def covers(self, value: Any) -> bool:
        """Return whether a JSON value is within these limits."""
        return not json_codec.exceeds(value, values_max=self.values_max, name_chars_max=self.name_chars_max)


AUTHENTICATED = Detail(values_max=json_codec.MANY_VALUES, name_chars_max=128 * 1024)
UNAUTHENTICATED = Detail(values_max=128, name_chars_max=2048)
"""The limits for a request without a valid token, so that anonymous clients cannot fill the audit disk."""

AS_ONE_HASH = Detail(values_max=0, name_chars_max=0)
"""The limits for `Response.audit_as_one_hash`."""

_ONLY_STRINGS = frozenset({str})


class Hasher:
    """Computes HMACs of sensitive values. Equal values have equal hashes, and a holder of the key can check a guess.

    Encoded parts of entries are cached by hasher, so it also has the setting on which their encoding depends.
    keeps_accessors: some device records accessors in plaintext.
    """

    __slots__ = ("_keyed", "keeps_accessors")

    def __init__(self, key: bytes, *, keeps_accessors: bool = False) -> None:
        self._keyed = KeyedHash(key)
        self.keeps_accessors = keeps_accessors

    @classmethod
    def load(cls, key: bytes | None, *, keeps_accessors: bool = False) -> Hasher:
        """Return the hasher for the stored key. Raises BadRecord if the key is missing or damaged."""
        own_key, imported_salt = split_key(key)
        return cls(imported_salt or own_key, keeps_accessors=keeps_accessors)

    def hash(self, value: str) -> str:
        """Return "hmac-sha256:" and the hex digest, as Vault does, or "" for an empty value."""
        if not value:
            return ""
        return "hmac-sha256:" + self._keyed.hex(value.encode(errors="surrogatepass"))

    def accessor(self, name: str, value: str) -> Any:
        """Return the value of an entry's member `name`, which holds an accessor."""
        return both_ways(name, value, self.hash(value)) if self.keeps_accessors and value else self.hash(value)

    def scrub(self, value: Any, detail: Detail = AUTHENTICATED) -> Any:
        """Return a JSON value with every string and number hashed. Keys, booleans and null are unchanged.

        A value that exceeds `detail` becomes a single hash of its canonical JSON (sorted keys, no spaces).
        """
        if detail.covers(value):
            return self._scrub(value)
        return self.hash(json_codec.canonical(value))

    def _scrub(self, value: Any) -> Any:
        if isinstance(value, str):
            return self.hash(value)
        if isinstance(value, dict):
            hashes = dict(value)
            for name, item in value.items():
                if type(item) is str:  # most values, so `hash` is inlined
                    hashes[name] = item and "hmac-sha256:" + self._keyed.hex(item.encode("utf-8", "surrogatepass"))
                elif item is not None and type(item) is not bool:
                    hashes[name] = self._scrub(item)
            return hashes
        if isinstance(value, list | tuple):
            return self._hashes(value) if _ONLY_STRINGS.issuperset(map(type, value)) else list(map(self._scrub, value))
        return value if value is None or isinstance(value, bool) else self.hash(str(value))

    def _hashes(self, values: Sequence[str]) -> list[str]:
        """Hash each string. This is a fast path for long lists of keys."""
        keyed = self._keyed.hex
        return ["hmac-sha256:" + keyed(value.encode("utf-8", "surrogatepass")) if value else "" for value in values]


@cache
def hasher_loader(*, keeps_accessors: bool) -> Callable[[bytes | None], Hasher]:
    """Return `Hasher.load` with this setting. It is the same object each time, because it names a cached value."""
    return partial(Hasher.load, keeps_accessors=keeps_accessors)


def split_key(record: bytes | None) -> tuple[bytes, bytes]:
    """Return the audit key and the imported salt, which is usually empty. Raises BadRecord."""
    if record is None or not KEY_BYTES <= len(record) <= KEY_BYTES + SALT_BYTES_MAX:
        raise BadRecord("the audit key is missing or damaged", record)
    return record[:KEY_BYTES], record[KEY_BYTES:]


def create_key(view: StorageView, random_bytes: Callable[[int], bytes]) -> None:
    """Generate the cluster's audit key. Called once, at bootstrap."""
    view.put("key", random_bytes(KEY_BYTES))
