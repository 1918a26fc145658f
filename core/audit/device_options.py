"""Applies `hmac_accessor` and `elide_list_responses`, which make one device's lines differ from another's.

An entry is encoded once for all devices. While any device shows accessors, each accessor is encoded both ways, with the
plaintext between two control characters that JSON never contains. Every device removes either the characters or the
whole span.
"""

import re
from typing import Any, NamedTuple

import msgspec

_MARK = 1
_MARKS = b"\x01\x02"
_PLAINTEXT = re.compile(b"\x01[^\x02]*\x02")


def both_ways(name: str, accessor: str, hashed: str) -> msgspec.Raw:
    """Encode the value of the member `name`. A device that shows it has the hash in NAME_hmac, for audit search."""
    encode = msgspec.json.encode
    return msgspec.Raw(b'\x01%b,"%b_hmac":\x02%b' % (encode(accessor), name.encode(), encode(hashed)))


class LineOptions(NamedTuple):
    """The options of a device that change its lines."""

    shows_accessors: bool = False
    elides_lists: bool = False

    def apply(self, entries: list[bytes]) -> list[bytes]:
        """Return the entries as this device records them."""
        if self.shows_accessors:
            entries = [entry.translate(None, _MARKS) for entry in entries]
        else:
            entries = [_PLAINTEXT.sub(b"", entry) if _MARK in entry else entry for entry in entries]
        if self.elides_lists:
            entries = [_elide(entry) if b'"operation":"list"' in entry else entry for entry in entries]
        return entries


def _elide(entry: bytes) -> bytes:
    """Replace `keys` and `key_info` in the response to a list request with their lengths."""
    fields: dict[str, Any] = msgspec.json.decode(entry)
    data = fields.get("response", {}).get("data")
    if not isinstance(data, dict) or fields["request"]["operation"] != "list":
        return entry
    data.update((name, len(data[name])) for name in ("keys", "key_info") if isinstance(data.get(name), list | dict))
    return msgspec.json.encode(fields)
