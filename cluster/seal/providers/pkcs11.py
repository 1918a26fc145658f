"""The `pkcs11` provider: an AES key in an HSM, through python-pkcs11.

    sealed = IV (12 bytes, random) CKM_AES_GCM(key, data, binding) with its tag of 16 bytes

CKM_AES_GCM is supported by SoftHSM 2.6 and current HSMs, is authenticated, and accepts the binding as associated data.
`pkcs11_token.py` finds the token and logs in.
"""

import os
from collections.abc import Mapping
from typing import Any

from holdfast.cluster.seal.providers.contract import Binding, Health, Parameter, ProviderError, ProviderType
from holdfast.cluster.seal.providers.credentials import Pkcs11Credentials
from holdfast.cluster.seal.providers.pkcs11_token import Pkcs11Token, error_of, load_library

_IV_BYTES = 12
_TAG_BITS = 128

_AMBIGUOUS = frozenset({"GeneralError", "FunctionFailed"})
"""Errors that any HSM returns when it is broken, and that some, including SoftHSM, return for a foreign ciphertext."""


class Pkcs11Provider(Pkcs11Token):
    """Wraps keys with one key of one token. `spent` is the digest of a rejected PIN."""

    def __init__(self, *, token: str, key: str, credentials: Pkcs11Credentials, spent: str) -> None:
        super().__init__(token=token, credentials=credentials, spent=spent)
        self._key = key

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        iv = os.urandom(_IV_BYTES)
        return iv + self._crypt("wrap", key, iv, binding)

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        return self._crypt("unwrap", blob[_IV_BYTES:], blob[:_IV_BYTES], binding)

    def _crypt(self, operation: str, data: bytes, iv: bytes, binding: Binding) -> bytes:
        library = load_library()
        with self.session(library) as session:
            key = self._find_key(library, session)
            function = "encrypt" if operation == "wrap" else "decrypt"
            if not hasattr(key, function):  # python-pkcs11 gives a key only the methods that it permits
                message = f"the key may not {function}: set CKA_ENCRYPT and CKA_DECRYPT on it, or use another key"
                raise ProviderError(Health.MISCONFIGURED, message)
            gcm = {
                "mechanism": library.Mechanism.AES_GCM,
                "mechanism_param": library.GCMParams(iv, binding.aad, _TAG_BITS),
            }
            try:
                return bytes(getattr(key, function)(data, **gcm))
            except library.PKCS11Error as error:
                if operation == "unwrap" and type(error).__name__ in _AMBIGUOUS and _works(key, gcm):
                    message = f"the key in the token does not decrypt the wrapped key ({type(error).__name__})"
                    raise ProviderError(Health.WRONG_KEY, message) from None
                raise error_of(error, operation) from None

    def _find_key(self, library: Any, session: Any) -> Any:
        try:
            return session.get_key(
                object_class=library.ObjectClass.SECRET_KEY, key_type=library.KeyType.AES, label=self._key
            )
        except library.NoSuchKey:
            message = "the token holds no AES key with that label; restore the key to the token"
            raise ProviderError(Health.WRONG_KEY, message) from None
        except library.MultipleObjectsReturned:
            raise ProviderError(
                Health.MISCONFIGURED, "the token holds several AES keys with the configured key label"
            ) from None
        except library.PKCS11Error as error:
            raise error_of(error, "find the key") from None


def _works(key: Any, gcm: Mapping[str, Any]) -> bool:
    """Return whether a key can decrypt its own ciphertext."""
    probe = bytes(_IV_BYTES)
    try:
        return bytes(key.decrypt(key.encrypt(probe, **gcm), **gcm)) == probe
    except Exception:  # noqa: BLE001 - whatever it is, the token does not work
        return False


def _open(parameters: Mapping[str, str], credentials: Pkcs11Credentials, spent: str) -> Pkcs11Provider:
    return Pkcs11Provider(token=parameters["token"], key=parameters["key"], credentials=credentials, spent=spent)


PKCS11 = ProviderType(
    name="pkcs11",
    help="an AES key in a hardware security module",
    parameters=(
        Parameter("token", "the token's label", required=True),
        Parameter("key", "the label of an AES key that may encrypt and decrypt", required=True),
    ),
    credentials=Pkcs11Credentials,
    open=_open,
)
