"""HMAC-SHA-256 for many short messages under one key."""

from __future__ import annotations

import hashlib
from importlib import import_module
from typing import Any

_BLOCK_BYTES = 64
_INNER = bytes(byte ^ 0x36 for byte in range(256))
_OUTER = bytes(byte ^ 0x5C for byte in range(256))


def _for_short_messages() -> Any:
    """SHA-256 as the interpreter has it built in. OpenSSL's is faster for long messages, and slower to begin, to copy
    and to end, which is most of the work for a short one."""
    for name in ("_sha2", "_sha256"):  # as Python 3.12 calls it, and 3.11
        try:
            return import_module(name).sha256
        except ImportError:  # an interpreter that was built without
            continue
    return hashlib.sha256


_sha256 = _for_short_messages()


class KeyedHash:
    """HMAC-SHA-256 (RFC 2104) under a key of at most 64 bytes, which is worked in once: half the cost of each hash."""

    __slots__ = ("_inner", "_outer")

    def __init__(self, key: bytes) -> None:
        assert len(key) <= _BLOCK_BYTES, "a longer key is hashed first, which is not done here"
        padded = key.ljust(_BLOCK_BYTES, b"\0")
        self._inner = _sha256(padded.translate(_INNER))
        self._outer = _sha256(padded.translate(_OUTER))

    def hex(self, message: bytes) -> str:
        """The hash of a message, as hex digits."""
        inner = self._inner.copy()
        inner.update(message)
        outer = self._outer.copy()
        outer.update(inner.digest())
        digest: str = outer.hexdigest()
        return digest
