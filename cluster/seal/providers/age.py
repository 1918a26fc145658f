"""The `age` provider: the key is a file on the node. For development only, since the node's files suffice to unseal.

Uses X25519 (age-encryption.org/v1) through pyrage. age has no associated data, so only the outer encryption in
`envelope.py` binds the stored root key to this cluster and provider.
"""

import re
from collections.abc import Mapping
from typing import Any

from holdfast.cluster.seal.providers.contract import Binding, Health, Parameter, ProviderError, ProviderType
from holdfast.cluster.seal.providers.credentials import AgeCredentials, read_private

_RECIPIENT = re.compile(r"age1[0-9a-z]{58}")


class AgeProvider:
    """Wraps keys with an age identity file. An empty `recipient` selects the file's first identity."""

    def __init__(self, *, recipient: str, identity_file: str) -> None:
        self._recipient = recipient
        self._identity_file = identity_file

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        del binding
        pyrage = _pyrage()
        if self._recipient:
            try:
                recipient = pyrage.x25519.Recipient.from_str(self._recipient)
            except pyrage.RecipientError:
                raise ProviderError(Health.MISCONFIGURED, "the recipient is not an age X25519 recipient") from None
        else:
            recipient = self._identities(pyrage)[0].to_public()
        return bytes(pyrage.encrypt(key, [recipient]))

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        del binding
        pyrage = _pyrage()
        try:
            return bytes(pyrage.decrypt(blob, self._identities(pyrage)))
        except pyrage.DecryptError:
            raise ProviderError(
                Health.WRONG_KEY,
                f"no identity in {self._identity_file} decrypts the wrapped key; restore the correct identity file",
            ) from None

    def _identities(self, pyrage: Any) -> list[Any]:
        try:
            lines = read_private(self._identity_file).splitlines()
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error)) from None
        try:
            identities = [
                pyrage.x25519.Identity.from_str(line.strip()) for line in lines if line.strip() and line[0] != "#"
            ]
        except pyrage.IdentityError:
            identities = []
        if not identities:
            raise ProviderError(
                Health.MISCONFIGURED, f"{self._identity_file} contains no age X25519 identity (AGE-SECRET-KEY-1...)"
            )
        return identities


def _pyrage() -> Any:
    try:
        import pyrage
    except ImportError:
        raise ProviderError(
            Health.MISCONFIGURED, "this node lacks pyrage: pip install 'holdfast-secrets[age]'"
        ) from None
    return pyrage


def _check_recipient(text: str) -> None:
    if not _RECIPIENT.fullmatch(text):
        raise ValueError("not an age X25519 recipient (age1...)")


def _open(parameters: Mapping[str, str], credentials: AgeCredentials, spent: str) -> AgeProvider:
    del spent
    return AgeProvider(recipient=parameters.get("recipient", ""), identity_file=credentials.identity_file)


AGE = ProviderType(
    name="age",
    help="an age identity file on each node; for development only",
    parameters=(
        Parameter(
            "recipient",
            "the age1... recipient to encrypt to; defaults to the identity file's recipient",
            check=_check_recipient,
        ),
    ),
    credentials=AgeCredentials,
    open=_open,
    development=True,
)
