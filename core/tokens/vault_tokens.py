"""Verifies the long form of Vault's service tokens, which clients still hold after a snapshot import.

Vault stores a token under a short ID, but gives the client that ID inside a signed protobuf message:

    token     "hvs." + unpadded base64url of {1: version 1, 2: MAC, 3: payload}
    payload   {1: the short ID, ...}
    MAC       HMAC-SHA-256 of the payload, under a key of the Vault cluster

Only the exact bytes that Vault issued are accepted, so that a token has no other spelling with another audit hash.
"""

import hmac

from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded

PREFIX = "hvs."

KEY_NAME = "vault-key"
"""The name of the imported MAC key in a token store."""

_HEADER = b"\x08\x01\x12\x20"
"""Field 1 with the value 1, then the tag and the length of field 2."""

_MAC_BYTES = 32
_PAYLOAD_TAG, _ID_TAG = 0x1A, 0x0A


def short_id(token: str, key: bytes) -> str | None:
    """Return the ID inside a long Vault token, or None if the token has another form or an invalid MAC."""
    text = token.removeprefix(PREFIX)
    try:
        signed = decode_unpadded(text)
    except ValueError:
        return None
    if not signed.startswith(_HEADER) or encode_unpadded(signed) != text:
        return None
    mac, field = signed[len(_HEADER) :][:_MAC_BYTES], signed[len(_HEADER) + _MAC_BYTES :]
    payload = field[2:]  # a payload is shorter than 128 bytes, so its length is one byte
    if tuple(field[:2]) != (_PAYLOAD_TAG, len(payload)) or len(payload) < 2 or payload[0] != _ID_TAG:
        return None
    if not hmac.compare_digest(mac, hmac.digest(key, payload, "sha256")):
        return None
    return payload[2 : 2 + payload[1]].decode(errors="replace")
