"""The seal of a source with auto-unseal. `holdfastd` contacts the key service, because it has the seal providers."""

import base64
import json
import subprocess
from pathlib import Path

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.client.migration.snapshot.errors import MalformedRecord, SnapshotError
from holdfast.client.migration.snapshot.protobuf import Message
from holdfast.client.migration.snapshot.seals import DecryptionFailed

SEAL_TYPES = ("transit", "awskms", "azurekeyvault", "gcpckms")

_TIMEOUT_S = 120


class AutoUnseal:
    """Decrypts with the key service that a `seal` stanza in Vault's configuration names.

    holdfastd: the path of the program.
    """

    def __init__(self, holdfastd: str, config_file: Path, seal_type: str) -> None:
        self._command = [holdfastd, "unwrap-vault-key", f"--config={config_file}", f"--type={seal_type}"]

    def decrypt(self, blob: bytes) -> bytes:
        """Decrypt a value: 1 ciphertext, 2 nonce, and 5 key information with 3 the key ID and 5 a wrapped data key.

        Without a wrapped data key, the key service encrypted the value itself.
        """
        try:
            message = Message(blob)
            ciphertext, nonce, key_info = message.blob(1), message.blob(2), message.message(5)
            key_id, wrapped_key = key_info.string(3), key_info.blob(5)
        except MalformedRecord:
            raise DecryptionFailed("a value that the source's seal encrypted has an unknown format.") from None
        if not wrapped_key:
            return self._unwrap(ciphertext, key_id)
        data_key = self._unwrap(wrapped_key, key_id)
        try:
            return AESGCM(data_key).decrypt(nonce, ciphertext, None)
        except InvalidTag, ValueError:
            raise DecryptionFailed("the seal's key does not decrypt this snapshot. Check the seal stanza.") from None

    def _unwrap(self, ciphertext: bytes, key_id: str) -> bytes:
        request = json.dumps({"ciphertext": base64.b64encode(ciphertext).decode(), "key_id": key_id})
        try:
            result = subprocess.run(  # noqa: S603 - the program is Holdfast's own
                self._command, input=request.encode(), capture_output=True, timeout=_TIMEOUT_S, check=False
            )
        except subprocess.TimeoutExpired:
            raise SnapshotError(f"the source's key service did not respond within {_TIMEOUT_S} s.") from None
        except OSError as error:
            raise SnapshotError(f"cannot run {self._command[0]}: {error.strerror}.") from None
        if result.returncode:
            reason = result.stderr.decode(errors="replace").strip().removeprefix("holdfastd: ")
            raise SnapshotError(f"cannot decrypt the snapshot with the source's seal: {reason.rstrip('.')}.")
        return result.stdout
