"""Vault's barrier: the keyring, and the envelope in which it encrypts each record."""

import base64
import json
import re
from collections.abc import Callable, Mapping
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.client.migration.snapshot.archive import Archive
from holdfast.client.migration.snapshot.errors import DECODING_ERRORS, MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.raft_file import RaftFile
from holdfast.client.migration.snapshot.seals import WRONG_KEYS, DecryptionFailed, Seal, ShamirSeal

_STORED_KEYS, _KEYRING = "core/hsm/barrier-unseal-keys", "core/keyring"

OUTSIDE_BARRIER = frozenset(
    {
        _STORED_KEYS,
        _KEYRING,
        "core/cluster/local/name",
        "core/lock",
        "core/initialize-lock",
        "core/migration",
        "core/recovery-config",
        "core/recovery-key",
        "core/recovery-keys-backup",
        "core/seal-config",
        "core/seal-gen-info",
        "core/unseal-keys-backup",
        "sys/uiconfig_plaintext",
    }
)
"""The records that the keyring does not encrypt. They describe the source's seal and nodes, and are not imported."""

_NAMESPACE_SEAL = re.compile(r"namespaces/[^/]+/core/(keyring|seal-config)")

_HEADER_BYTES, _NONCE_END, _TAG_BYTES = 5, 17, 16


class Barrier:
    """Decrypts the records of a snapshot."""

    def __init__(self, archive: Archive, seal: Seal) -> None:
        """Decrypt the keyring and authenticate a snapshot that Vault wrote, or raise SnapshotError."""
        self.archive = archive
        sealed_file = archive.sealed_file
        has_stored_keys = archive.find(_STORED_KEYS) is not None
        if isinstance(seal, ShamirSeal) and not has_stored_keys:
            if sealed_file is not None:
                seal.decrypt(sealed_file.sealed_sums)  # so that wrong keys are not reported as an altered file
            root_key = seal.cipher  # unseal keys from before Vault 1.3 are shares of the root key itself
        else:
            root_key = _parse_root_key(seal.decrypt(self._read_required(_STORED_KEYS)))
        if sealed_file is not None and not _is_authentic(sealed_file, seal):
            raise SnapshotError("the snapshot was altered after Vault wrote it: its sealed checksums do not match.")
        envelope = self._read_required(_KEYRING)
        try:
            keyring = json.loads(_decrypt(_KEYRING, envelope, {int.from_bytes(envelope[:4]): root_key}))
            self.keys = {int(key["Term"]): AESGCM(base64.b64decode(key["Value"])) for key in keyring["Keys"]}
            self.rotation_config: Mapping[str, Any] = dict(keyring.get("RotationConfig") or {})
        except DECODING_ERRORS:
            if _is_seal_wrapped(envelope):
                raise _seal_wrap_error() from None
            if sealed_file is None and not has_stored_keys:
                raise DecryptionFailed(WRONG_KEYS) from None
            raise SnapshotError("the snapshot's keyring has an unknown format.") from None

    def decrypt(self, position: int) -> bytes:
        """Return the plaintext of the record at a position in the archive."""
        return self.decrypt_value(self.archive.names[position], self.archive.value(position))

    def decrypt_value(self, name: str, envelope: bytes) -> bytes:
        """Return the plaintext of a stored value. Raises MalformedRecord."""
        return _decrypt(name, envelope, self.keys)

    def verify(self, progress: Callable[[int, int], None]) -> None:
        """Raise SnapshotError if another key than the keyring's protects some of the records."""
        names = self.archive.names
        if any(_NAMESPACE_SEAL.fullmatch(names[position]) for position in self.archive.find_prefix("namespaces/")):
            raise SnapshotError(
                "the snapshot has an OpenBao namespace with its own seal, which is not supported. Copy that namespace"
                " with `holdfast migrate vault`, and import a snapshot without it."
            )
        for position, name in enumerate(names):
            try:
                self.decrypt(position)
            except MalformedRecord:  # the translator that needs the record, or else the runner, reports it
                if name not in OUTSIDE_BARRIER and _is_seal_wrapped(self.archive.value(position)):
                    raise _seal_wrap_error() from None
            if position % 1000 == 0:
                progress(position, len(names))

    def _read_required(self, name: str) -> bytes:
        position = self.archive.find(name)
        if position is None:
            raise SnapshotError(f"the snapshot is incomplete or was altered: it has no {name}.")
        return self.archive.value(position)


def _is_authentic(file: RaftFile, seal: Seal) -> bool:
    try:
        return file.matches(seal.decrypt(file.sealed_sums))
    except DecryptionFailed:
        return False


def _parse_root_key(stored_keys: bytes) -> AESGCM:
    try:
        return AESGCM(base64.b64decode(json.loads(stored_keys)[0]))
    except DECODING_ERRORS:
        raise SnapshotError("the snapshot's root key has an unknown format.") from None


def _decrypt(name: str, envelope: bytes, keys: Mapping[int, AESGCM]) -> bytes:
    """Decrypt an envelope: a 4-byte key term, a version byte, a 12-byte nonce, the ciphertext and the tag."""
    key = keys.get(int.from_bytes(envelope[:4]))
    if len(envelope) < _NONCE_END + _TAG_BYTES:
        problem = "is truncated"
    elif key is None:
        problem = "is encrypted with a key that is not in the keyring"
    elif (version := envelope[4]) not in (1, 2):
        problem = f"has the unknown format version {version}"
    else:
        try:
            nonce = envelope[_HEADER_BYTES:_NONCE_END]
            return key.decrypt(nonce, envelope[_NONCE_END:], name.encode() if version == 2 else None)
        except InvalidTag:
            problem = "does not decrypt"
    raise MalformedRecord(f"the record {problem}")


def _seal_wrap_error() -> SnapshotError:
    return SnapshotError(
        "the snapshot uses Vault Enterprise seal wrapping, which is not supported. Set `disable_sealwrap = true`"
        " in Vault's configuration, let Vault rewrite the wrapped entries, and take a new snapshot."
    )


def _is_seal_wrapped(value: bytes) -> bool:
    """Return whether a value is a protobuf message followed by "s", which is how Vault marks a seal-wrapped entry."""
    try:
        return value.endswith(b"s") and 1 in Message(value[:-1])
    except MalformedRecord:
        return False
