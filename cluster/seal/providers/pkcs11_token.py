"""Finding a PKCS#11 token and logging in without locking it.

Tokens lock after a few wrong PINs. A node therefore never resends a rejected PIN, even after a restart
(`RejectedCredentials`), and sends no PIN if the token reports one remaining attempt, which is left for an operator.
Error messages include only the names of PKCS#11 return codes from the library.
"""

import hashlib
from typing import Any

from holdfast.cluster.seal.providers.contract import Health, ProviderError
from holdfast.cluster.seal.providers.credentials import Pkcs11Credentials, read_secret

_PIN = frozenset({"PinIncorrect", "PinInvalid", "PinLenRange"})
_REJECTED = frozenset(
    {
        "PinLocked",
        "PinExpired",
        "UserPinNotInitialized",
        "UserTooManyTypes",
        "UserNotLoggedIn",
        "FunctionRejected",
    }
)
_CIPHERTEXT = frozenset({"EncryptedDataInvalid", "EncryptedDataLenRange", "SignatureInvalid", "DataInvalid"})
_KEY = frozenset(
    {
        "MechanismInvalid",
        "MechanismParamInvalid",
        "KeyTypeInconsistent",
        "KeySizeRange",
        "FunctionNotSupported",
        "ArgumentsBad",
        "KeyFunctionNotPermitted",
    }
)


class Pkcs11Token:
    """One PKCS#11 token. `spent` is the digest of a rejected PIN."""

    def __init__(self, *, token: str, credentials: Pkcs11Credentials, spent: str) -> None:
        self._token = token
        self._credentials = credentials
        self._spent = spent

    def session(self, library: Any, *, writes: bool = False) -> Any:
        """Return a logged-in session, which is a context manager. Raises ProviderError."""
        pin = self._pin()
        token = self._find_token(library)
        if library.TokenFlag.USER_PIN_FINAL_TRY in token.flags:
            raise ProviderError(
                Health.REJECTED,
                "the token locks at the next wrong PIN, so nodes do not log in: check that each node has the"
                " correct PIN, then log in once with the token's own tools",
            )
        try:
            return token.open(user_pin=pin, rw=writes)
        except library.PKCS11Error as error:
            if type(error).__name__ in _PIN:
                raise ProviderError(
                    Health.REJECTED, f"the token refused the PIN ({type(error).__name__})", spent=self._digest(pin)
                ) from None
            raise error_of(error, "log in") from None

    def _pin(self) -> str:
        try:
            entry = self._credentials
            pin = entry.pin or read_secret(file=entry.pin_file, variable=entry.pin_env)
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error), spent=self._spent) from None
        if self._spent and self._digest(pin) == self._spent:
            message = (
                "the token refused this PIN earlier, so it is not sent again, to avoid locking the token; correct"
                " the PIN. If the token now has this PIN, stop the node, delete refused-*.json in its data directory,"
                " and start it"
            )
            raise ProviderError(Health.REJECTED, message, spent=self._spent)
        return pin

    def _digest(self, pin: str) -> str:
        """Return the digest that identifies a rejected PIN. It is stored on disk, so a slow hash is used."""
        salt = f"holdfast/pkcs11/{self._token}".encode()
        return hashlib.scrypt(pin.encode(), salt=salt, n=2**14, r=8, p=1, dklen=32).hex()

    def _find_token(self, library: Any) -> Any:
        try:
            return library.lib(self._credentials.module).get_token(token_label=self._token)
        except library.NoSuchToken:
            message = "no token with that label is present; check that the HSM is connected"
            raise ProviderError(Health.UNREACHABLE, message) from None
        except library.MultipleTokensReturned:
            message = "several tokens have that label; give them distinct labels"
            raise ProviderError(Health.MISCONFIGURED, message) from None
        except library.PKCS11Error as error:
            if type(error) is library.PKCS11Error:  # raised by python-pkcs11 itself, for a library that does not load
                message = "the module cannot be loaded as a PKCS#11 library; check `module` in node.yaml"
                raise ProviderError(Health.MISCONFIGURED, message) from None
            raise error_of(error, "find the token") from None


def load_library() -> Any:
    """Import python-pkcs11. Raise ProviderError if it is not installed."""
    try:
        import pkcs11
    except ImportError:
        message = "this node lacks python-pkcs11: pip install 'holdfast-secrets[pkcs11]'"
        raise ProviderError(Health.MISCONFIGURED, message) from None
    return pkcs11


def error_of(error: Exception, doing: str) -> ProviderError:
    """Map a PKCS#11 return code to a ProviderError."""
    name = type(error).__name__
    if name in _REJECTED or name in _PIN:
        return ProviderError(Health.REJECTED, f"the token refused to {doing} ({name})")
    if name in _CIPHERTEXT and doing == "unwrap":
        return ProviderError(Health.WRONG_KEY, f"the key in the token does not decrypt the wrapped key ({name})")
    if name in _KEY:
        return ProviderError(Health.MISCONFIGURED, f"the token cannot use CKM_AES_GCM with this key ({name})")
    return ProviderError(Health.UNREACHABLE, f"the token failed to {doing} ({name})")
