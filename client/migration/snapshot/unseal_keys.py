"""Parses unseal keys as operators keep them: one per line, or as the text or JSON that `vault operator init` prints."""

import json
import re

from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.common.padded_base64 import decode_padded

KEY_BYTES = 32

_LABELLED_KEY = re.compile(r"\s*(?P<kind>unseal |recovery )?key \d+\s*:\s*(?P<key>\S+)\s*", re.IGNORECASE)
_JSON_FIELDS = ("unseal_keys_b64", "unseal_keys_hex", "keys_base64", "keys")


def parse_keys(text: str, source: str) -> list[bytes]:
    """Return the unseal keys in a text, or raise SnapshotError. `source` names the text in errors."""
    if text.lstrip().startswith("{"):
        keys = _parse_json(text, source)
        return [parse_key(key, f"key {number} in {source}") for number, key in enumerate(keys, 1)]
    lines = dict(enumerate(text.splitlines(), 1))
    labelled = {number: match for number, line in lines.items() if (match := _LABELLED_KEY.fullmatch(line))}
    if any((match["kind"] or "").lower() == "recovery " for match in labelled.values()):
        raise _recovery_keys_error(source)
    if labelled:  # the other lines are Vault's explanations and the root token
        lines = {number: match["key"] for number, match in labelled.items()}
    return [
        parse_key(line, f"line {number} of {source}")
        for number, line in lines.items()
        if line.strip() and not line.lstrip().startswith("#")
    ]


def parse_key(text: str, source: str) -> bytes:
    """Decode one unseal key in hexadecimal or base64, or raise SnapshotError. `source` names the key in errors."""
    text = text.strip()
    try:
        key = bytes.fromhex(text) if len(text) >= 2 * KEY_BYTES else decode_padded(text)
    except ValueError:
        key = b""
    if len(key) not in (KEY_BYTES, KEY_BYTES + 1):
        raise SnapshotError(
            f"{source} is not an unseal key: expected 44 base64 characters, or 64 or 66 hexadecimal digits."
            " Decrypt a PGP-encrypted key first."
        )
    return key


def _parse_json(text: str, source: str) -> list[str]:
    try:
        document = json.loads(text)
    except ValueError, RecursionError:
        raise SnapshotError(f"{source} is not valid JSON.") from None
    for name in _JSON_FIELDS:
        if (keys := document.get(name)) and isinstance(keys, list):
            return [str(key) for key in keys]
    if any(value for name, value in document.items() if name.startswith("recovery_keys")):
        raise _recovery_keys_error(source)
    raise SnapshotError(f"{source} has no unseal keys: expected the output of `vault operator init -format=json`.")


def _recovery_keys_error(source: str) -> SnapshotError:
    return SnapshotError(
        f"{source} has recovery keys, which cannot decrypt a snapshot. This snapshot needs the unseal keys that were"
        " valid when it was taken."
    )
