"""The digest by which a rollback recognizes a value that an import read from Vault."""

from __future__ import annotations

import hashlib
import json
from typing import Any

from holdfast.common import json_codec


def content_digest(value: Any) -> str:
    """Return the SHA-256 of JSON data, regardless of the order of keys. Numbers are doubles, as Vault returns them."""
    rounded = json.loads(json_codec.dumps(value), parse_int=float)
    return hashlib.sha256(json.dumps(rounded, sort_keys=True).encode()).hexdigest()
