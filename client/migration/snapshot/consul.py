"""Finds Vault's records in the output of `consul snapshot save` and `consul kv export`.

These files also have Consul's tokens and other applications' keys, in plaintext. Only Vault's keys are retained.
"""

import codecs
import hashlib
import io
import json
import re
from collections.abc import Iterable, Iterator
from typing import IO, Any

from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.streams import RETAKE, Entry, Limits, limit_error, read_chunks
from holdfast.common.padded_base64 import decode_padded

STATE_PREFIX = b"\x81\xa9LastIndex"
"""The start of the header of Consul's `state.bin`."""

_KV_TYPE = b"\x02"
_SEAL_CONFIG = b"core/seal-config"
_PATHS_MAX = 20
_NOT_SPACE = re.compile(r"[^ \t\r\n]")
_DECODE = json.JSONDecoder().raw_decode

Pair = tuple[bytes, bytes]
"""A key of Consul and its value."""


class Selection:
    """Selects the keys below the `path` of Vault's storage stanza. Without a path, it only looks for Vaults."""

    def __init__(self, path: str | None) -> None:
        self.path = None if path is None else f"{path.removesuffix('/')}/".removeprefix("/")
        self.digest = hashlib.sha256()
        self._found: list[str] = []

    def select(self, pairs: Iterable[Pair]) -> Iterator[Entry]:
        """Yield Vault's records. Raises MalformedRecord."""
        prefix = None if self.path is None else self.path.encode(errors="surrogateescape")
        for key, value in pairs:
            if key.endswith(_SEAL_CONFIG) and value.startswith(b"{"):  # a secret of that name would be encrypted
                path = key.removesuffix(_SEAL_CONFIG).decode(errors="surrogateescape")
                if path[-1:] in ("", "/") and (path == self.path or len(self._found) < _PATHS_MAX):
                    self._found.append(path)
            is_folder = not value and key.endswith(b"/")  # Consul's UI creates these
            if prefix is None or is_folder or not key.startswith(prefix):
                continue
            self.digest.update(b"%d %d %b%b" % (len(key), len(value), key, value))
            try:
                yield key.removeprefix(prefix).decode(), value
            except UnicodeDecodeError:
                raise MalformedRecord("the name of a record is not UTF-8") from None

    def resolve_path(self) -> str:
        """After `select`, return the requested path, or else that of the only Vault. Raises SnapshotError."""
        if not self._found:
            raise SnapshotError(
                "Consul's data contains no initialized Vault. Check the datacenter, the exported prefix, and that"
                " the Consul token can read all keys below the `path` of Vault's storage stanza."
            )
        if self.path is None and len(self._found) == 1:
            return self._found[0]
        if self.path is not None and self.path in self._found:
            return self.path
        problem = "several Vaults" if self.path is None else f"no Vault at {self.path!r}"
        paths = ", ".join(repr(path or "/") for path in self._found)
        raise SnapshotError(f"Consul's data contains {problem}: pass -consul-path with one of {paths}.")


def read_state(stream: IO[bytes], limits: Limits) -> Iterator[Pair]:
    """Yield the keys in `state.bin`: a header, and then MessagePack values that each follow a type byte."""
    try:
        import msgpack
    except ImportError:
        raise SnapshotError(
            "reading a Consul snapshot requires msgpack: install Holdfast with the extra vault-snapshot."
        ) from None
    # Consul writes binary values as strings. A key's entry has no array, whose declared size would be allocated.
    unpacker = msgpack.Unpacker(stream, raw=True, max_buffer_size=limits.record_bytes, max_array_len=16)
    try:
        unpacker.skip()
        while kind := unpacker.read_bytes(1):
            if kind != _KV_TYPE:
                unpacker.skip()
                continue
            entry = unpacker.unpack()
            key = entry[b"Key"]
            value = entry[b"Value"] or b""
            if not (isinstance(key, bytes) and isinstance(value, bytes)):
                raise TypeError
            yield key, value
    except msgpack.OutOfData:
        raise MalformedRecord("the last record is truncated") from None
    except msgpack.BufferFull:
        raise limit_error("a record has too many bytes", limits.record_bytes) from None
    except DECODING_ERRORS:
        raise MalformedRecord("a record of Consul has an unknown format") from None


def is_export(start: bytes) -> bool:
    """Return whether a file begins like a JSON array."""
    return start.removeprefix(codecs.BOM_UTF8).lstrip().startswith(b"[") and b"\0" not in start[:2]


def read_export(stream: io.BufferedReader, limits: Limits) -> Iterator[Pair]:
    """Yield the keys in an export, or in the response of Consul's KV API, which capitalizes the field names."""
    for number, entry in enumerate(_JsonArray(stream, limits), 1):
        try:
            fields = {name.lower(): value for name, value in entry.items()}
            yield fields["key"].encode(), decode_padded(fields["value"] or "")
        except DECODING_ERRORS:
            raise SnapshotError(
                f"entry {number:,} of the export lacks a key or a value in base64. Pass the unchanged output of"
                " `consul kv export`."
            ) from None


class _JsonArray:
    """Iterates over a JSON array of objects, with about one chunk of it in memory."""

    def __init__(self, stream: io.BufferedReader, limits: Limits) -> None:
        self._decoder = codecs.getincrementaldecoder("utf-8-sig")()
        self._chunks = read_chunks(stream)
        self._limits = limits
        self._size = 0
        self._text = ""
        self._offset = 0

    def __iter__(self) -> Iterator[Any]:
        self._take("[")
        if self._peek() == "]":
            self._take("]")
        else:
            yield self._take_value()
            while self._take(",]") == ",":
                yield self._take_value()
        if self._peek():
            raise MalformedRecord("data follows the end of the export")

    def _peek(self) -> str:
        """Skip white space, and return the next character, or "" at the end."""
        while not (found := _NOT_SPACE.search(self._text, self._offset)):
            self._offset = len(self._text)
            if not self._read_more():
                return ""
        self._offset = found.start()
        return found[0]

    def _take(self, expected: str) -> str:
        character = self._peek()
        if not character or character not in expected:
            raise _syntax_error()
        self._offset += 1
        return character

    def _take_value(self) -> Any:
        self._peek()
        while True:
            try:
                value, self._offset = _DECODE(self._text, self._offset)
            except ValueError, RecursionError:
                if len(self._text) - self._offset > self._limits.record_bytes:
                    raise limit_error("an entry has too many bytes", self._limits.record_bytes) from None
                if not self._read_more():
                    raise _syntax_error() from None
            else:
                return value

    def _read_more(self) -> bool:
        chunk = next(self._chunks, b"")
        self._size += len(chunk)
        if self._size > self._limits.state_bytes:
            raise limit_error("the export has too many bytes", self._limits.state_bytes)
        try:
            self._text = self._text[self._offset :] + self._decoder.decode(chunk)
        except UnicodeError:
            raise SnapshotError("the export is not UTF-8 text. Save it as UTF-8.") from None
        self._offset = 0
        return bool(chunk)


def _syntax_error() -> SnapshotError:
    return SnapshotError(f"the export is truncated, or is not valid JSON. {RETAKE}")
