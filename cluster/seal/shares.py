"""The text encoding of a key share, as operators store and enter it.

    text     = "hfs1." base64url(payload), 61 characters
    payload  = set id (4 bytes) threshold (1) y (32) x (1) checksum (4), 42 bytes, so that base64 needs no padding
    checksum = the first 4 bytes of SHA-256("holdfast/seal/share/1" and the payload before it)

Vault's API returns the bare payload in hexadecimal and in standard base64. `decode` accepts both.

The prefix carries the format version. The checksum detects a mistyped share, and the set id a share of another set (an
older one, or another cluster's), both before the threshold is reached. Neither proves that a share is genuine: only the
key check value of the whole set does. The set id and the threshold are public.
"""

import base64
import hashlib
import re
from dataclasses import dataclass
from typing import Never

from holdfast.proto.errors import ShareRejected

SET_ID_BYTES = 4
"""The length of a set id. It detects accidental mix-ups, not attacks."""

SECRET_BYTES = 32
"""The length of the key that is split."""

CORE_BYTES = SECRET_BYTES + 1
"""The length of the raw share: y and x, as in Vault."""

PREFIX = "hfs1."
"""The prefix of every share in this format."""

_FAMILY = "hfs"
_PURPOSE = b"holdfast/seal/share/1"
_CHECKSUM_BYTES = 4
_PAYLOAD_BYTES = SET_ID_BYTES + 1 + CORE_BYTES + _CHECKSUM_BYTES
_ENCODED_CHARS = _PAYLOAD_BYTES * 8 // 6
_HEXADECIMAL = re.compile(f"[0-9a-fA-F]{{{2 * _PAYLOAD_BYTES}}}")
_BASE64 = re.compile(f"[A-Za-z0-9+/]{{{_ENCODED_CHARS}}}")
_WORD = re.compile(r"hfs[0-9]+\.[\w-]+|[A-Za-z0-9+/]+")
_LABEL = re.compile(r"\A(?:unseal |recovery )?key(?: [0-9]+)?:\s*", re.IGNORECASE)
_CHECK_YOURS = "compare it with the original, character by character"

assert _PAYLOAD_BYTES % 3 == 0, "base64 of the payload has neither padding nor spare bits"


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Share:
    """One share of one set. `core` is y (32 bytes) and x (1 byte)."""

    set_id: bytes
    threshold: int
    core: bytes

    def __post_init__(self) -> None:
        assert len(self.set_id) == SET_ID_BYTES
        assert len(self.core) == CORE_BYTES
        assert 1 <= self.threshold <= 255
        assert self.x != 0

    @property
    def x(self) -> int:
        """The share's number within its set, 1 to 255."""
        return self.core[-1]

    def encode(self) -> str:
        """Encode the share as one line of printable ASCII. No other method reveals its content as text."""
        body = self.set_id + bytes((self.threshold,)) + self.core
        return PREFIX + base64.urlsafe_b64encode(body + _checksum(body)).decode("ascii")

    def __repr__(self) -> str:
        return f"<Share {self.x} of set {self.set_id.hex()}>"

    def __reduce__(self) -> Never:
        raise TypeError("a share is never copied or serialised; encode it")


@dataclass(frozen=True, slots=True, eq=False, repr=False)
class Shares:
    """The encoded shares that an initialization or a rekey returns once, ordered by share number."""

    set_id: bytes
    threshold: int
    texts: tuple[str, ...]

    def __repr__(self) -> str:
        return f"<Shares {len(self.texts)}, threshold {self.threshold}, set {self.set_id.hex()}>"

    def __reduce__(self) -> Never:
        raise TypeError("shares are never copied or serialised")


def decode(text: str) -> Share:
    """Decode a share, ignoring surrounding whitespace and a label such as "Unseal Key 1:".

    Raise ShareRejected with details["kind"] set to "not_a_share", "unknown_version" or "mistyped" (the prefix is
    correct, but the length, a character or the checksum is wrong).
    """
    text = _with_prefix(_LABEL.sub("", text.strip()))
    if not text.startswith(PREFIX):
        raise _malformed_share_error(text)
    encoded = text[len(PREFIX) :]
    if len(encoded) != _ENCODED_CHARS:
        raise rejected(
            "mistyped",
            f"the share is mistyped: it has {len(text)} characters instead of {len(PREFIX) + _ENCODED_CHARS};"
            f" {_CHECK_YOURS}",
        )
    try:
        payload = base64.b64decode(encoded, altchars=b"-_", validate=True)
    except ValueError:  # characters outside the alphabet, or non-ASCII
        payload = b""
    body, checksum = payload[:-_CHECKSUM_BYTES], payload[-_CHECKSUM_BYTES:]
    # The payload is too short if the text contained "=". Some versions of b64decode also accept "+" and "/", so reject
    # those explicitly.
    if len(payload) != _PAYLOAD_BYTES or checksum != _checksum(body) or "+" in encoded or "/" in encoded:
        raise rejected("mistyped", f"the share is mistyped: its checksum does not match; {_CHECK_YOURS}")
    threshold, core = body[SET_ID_BYTES], body[SET_ID_BYTES + 1 :]
    if threshold == 0 or core[-1] == 0:
        raise rejected(
            "not_a_share", "this is not a share: its checksum matches, but its threshold or share number is 0"
        )
    return Share(set_id=body[:SET_ID_BYTES], threshold=threshold, core=core)


def find_all(document: str) -> list[str]:
    """Return the shares in a command's output or an API response, in any form that `decode` accepts."""
    words = _WORD.findall(document.replace("\\/", "/"))  # JSON may escape a slash
    return [word for word in map(_with_prefix, words) if "." in word]


def payload_of(text: str) -> bytes | None:
    """Return the payload of an encoded share; None for any other text, such as an encrypted share."""
    return base64.urlsafe_b64decode(text.removeprefix(PREFIX)) if text.startswith(PREFIX) else None


def _with_prefix(text: str) -> str:
    """Convert a bare payload in hexadecimal or base64 to the usual encoding. Return any other text unchanged."""
    if _HEXADECIMAL.fullmatch(text):
        payload = bytes.fromhex(text)
    elif _BASE64.fullmatch(text):
        payload = base64.b64decode(text)
    else:
        return text
    return PREFIX + base64.urlsafe_b64encode(payload).decode("ascii")


def rejected(kind: str, message: str) -> ShareRejected:
    """Return a share error with a machine-readable kind. The message must not contain any secret part of a share."""
    return ShareRejected(message, details={"kind": kind})


def _malformed_share_error(text: str) -> ShareRejected:
    if text.startswith(_FAMILY) and text[len(_FAMILY) : text.find(".")].isdigit():
        return rejected(
            "unknown_version",
            f"the share has a different format than this version supports ({PREFIX[:-1]}): unseal with the"
            " version of Holdfast that generated the shares, or a newer one",
        )
    return rejected(
        "not_a_share",
        f'this is not a share: a share begins with "{PREFIX}" and has {len(PREFIX) + _ENCODED_CHARS} characters,'
        f" or has {_ENCODED_CHARS} in base64 or {2 * _PAYLOAD_BYTES} in hexadecimal",
    )


def _checksum(body: bytes) -> bytes:
    return hashlib.sha256(_PURPOSE + body).digest()[:_CHECKSUM_BYTES]
