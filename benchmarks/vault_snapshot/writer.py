"""Writes files in the format of Vault's Raft snapshots, for the benchmark and for tests of damaged input."""

import base64
import gzip
import hashlib
import io
import json
import os
import tarfile
from collections.abc import Mapping

from cryptography.hazmat.primitives.ciphers.aead import AESGCM

FieldValue = int | str | bytes | list[bytes]


def encode_varint(number: int) -> bytes:
    """Encode an integer as protobuf does. A negative number takes ten bytes."""
    number &= (1 << 64) - 1
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    return bytes([*encoded, number])


def encode_message(fields: Mapping[int, FieldValue]) -> bytes:
    """Encode a protobuf message. A list is a repeated field."""
    parts = []
    for number, values in fields.items():
        for value in values if isinstance(values, list) else [values]:
            if isinstance(value, int):
                parts += [encode_varint(number << 3), encode_varint(value)]
            else:
                content = value.encode() if isinstance(value, str) else value
                parts += [encode_varint(number << 3 | 2), encode_varint(len(content)), content]
    return b"".join(parts)


def pack_archive(members: Mapping[str, bytes]) -> bytes:
    """Return a gzip-compressed tar archive."""
    buffer = io.BytesIO()
    with (
        gzip.GzipFile(fileobj=buffer, mode="wb", compresslevel=1) as stream,
        tarfile.open(mode="w|", fileobj=stream) as archive,
    ):
        for name, content in members.items():
            header = tarfile.TarInfo(name)
            header.size = len(content)
            archive.addfile(header, io.BytesIO(content))
    return buffer.getvalue()


class SnapshotWriter:
    """The storage of a Vault with a single unseal key. `stored` maps each record's name to its encrypted value."""

    def __init__(self) -> None:
        seal_key, root_key, data_key = (os.urandom(32) for _ in range(3))
        self.unseal_key = _base64(seal_key)
        self._seal, self._barrier = AESGCM(seal_key), AESGCM(data_key)
        keyring = json.dumps({"Keys": [{"Term": 1, "Version": 1, "Value": _base64(data_key)}]}).encode()
        self.stored = {
            "core/seal-config": b'{"type":"shamir","secret_shares":1,"secret_threshold":1}',
            "core/hsm/barrier-unseal-keys": self.seal(json.dumps([_base64(root_key)]).encode()),
            "core/keyring": _encrypt(AESGCM(root_key), "core/keyring", keyring),
        }

    def put(self, name: str, value: object) -> None:
        """Store a record. A value other than bytes is stored as JSON."""
        plaintext = value if isinstance(value, bytes) else json.dumps(value, separators=(",", ":")).encode()
        self.stored[name] = _encrypt(self._barrier, name, plaintext)

    def seal(self, plaintext: bytes) -> bytes:
        """Encrypt a value with the seal."""
        nonce = os.urandom(12)
        return encode_message({1: nonce + self._seal.encrypt(nonce, plaintext, None)})

    def members(self, *, version: int = 1, state: bytes | None = None) -> dict[str, bytes]:
        """Return the files of the archive, with valid checksums. `state` replaces the encoded records."""
        if state is None:
            entries = (encode_message({1: name, 2: self.stored[name]}) for name in sorted(self.stored))
            state = b"".join(encode_varint(len(entry)) + entry for entry in entries)
        meta = {"Version": version, "Index": len(self.stored), "Term": 1, "Size": len(state)}
        files = {"meta.json": json.dumps(meta).encode(), "state.bin": state}
        sums = "".join(f"{hashlib.sha256(content).hexdigest()}  {name}\n" for name, content in files.items()).encode()
        return {**files, "SHA256SUMS": sums, "SHA256SUMS.sealed": self.seal(sums)}

    def to_bytes(self) -> bytes:
        """Return the snapshot file."""
        return pack_archive(self.members())


def _encrypt(key: AESGCM, name: str, plaintext: bytes) -> bytes:
    nonce = os.urandom(12)
    return b"\0\0\0\1\2" + nonce + key.encrypt(nonce, plaintext, name.encode())


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode()
