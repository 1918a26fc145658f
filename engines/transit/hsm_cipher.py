"""Encryption with a key in an HSM, using the ciphertext formats of `ciphers.py`."""

from collections.abc import Callable

from holdfast.core.plugin import Compute
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, label_of
from holdfast.engines.transit.ciphers import NONCE_BYTES, PKCS1, Cipher, cipher, reject_padding
from holdfast.engines.transit.keyring import Key, Material
from holdfast.proto.errors import InvalidArgument

_GCM = {"aes128-gcm96": "A128GCM", "aes256-gcm96": "A256GCM"}


class HsmCipher:
    """A Cipher that performs public-key operations locally and all other operations in the HSM."""

    def __init__(
        self, hsm: Hsm, key: Key, version: int, random_bytes: Callable[[int], bytes], compute: Compute
    ) -> None:
        self._hsm = hsm
        self._place = label_of(key.id), key.versions[version].hsm, key.type
        self._algorithm = _GCM.get(key.type, "")
        self._random_bytes = random_bytes
        no_material = Material(key=b"", hmac_key=b"")
        self._public: Cipher | None = None
        if not self._algorithm:
            self._public = cipher(key, version, no_material, random_bytes, compute)

    async def encrypt(self, plaintext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        if self._public is not None:
            ciphertext = await self._public.encrypt(plaintext, context=context, associated=associated, padded=padded)
            await self._hsm.check_decryption(*self._place, _rsa_algorithm(padded), ciphertext)
            return ciphertext
        reject_padding(padded)
        nonce = self._random_bytes(NONCE_BYTES)
        arguments = (*self._place, "encrypt", self._algorithm, plaintext)
        return nonce + await self._hsm.use(*arguments, iv=nonce, aad=associated)

    async def decrypt(self, ciphertext: bytes, *, context: bytes, associated: bytes, padded: str) -> bytes:
        if not self._algorithm:
            if context or associated:
                raise InvalidArgument(
                    "RSA keys in the HSM support neither context nor associated_data", field="context"
                )
            return await self._hsm.use(*self._place, "decrypt", _rsa_algorithm(padded), ciphertext)
        reject_padding(padded)
        arguments = (*self._place, "decrypt", self._algorithm, ciphertext[NONCE_BYTES:])
        return await self._hsm.use(*arguments, iv=ciphertext[:NONCE_BYTES], aad=associated)


def _rsa_algorithm(padded: str) -> str:
    return "RSA1_5" if padded == PKCS1 else "RSA-OAEP-256"
