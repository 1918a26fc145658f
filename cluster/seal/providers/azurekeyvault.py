"""The `azurekeyvault` provider: an RSA key in Azure Key Vault, through the Azure SDK.

The vault wraps with the newest key version, and the wrap records that version. Unsealing survives a key rotation as
long as the older version exists.
"""

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.cluster.seal.providers.contract import (
    PROBE,
    SOCKET_TIMEOUT_S,
    Binding,
    Health,
    Parameter,
    ProviderError,
    ProviderType,
)
from holdfast.cluster.seal.providers.credentials import AzureKeyVaultCredentials, read_secret
from holdfast.cluster.seal.providers.urls import check_https
from holdfast.common.tls import describe_failure, requests_session, tls_reason
from holdfast.common.unpadded_base64 import decode_unpadded
from holdfast.storage.decoding import MALFORMED

_NAME = re.compile(r"[0-9A-Za-z][0-9A-Za-z-]{1,22}[0-9A-Za-z]")
_BASE64URL = re.compile(rb"[\w-]+")
_KEY = re.compile(r"[0-9A-Za-z-]{1,127}")


class _Wrap(msgspec.Struct, frozen=True, array_like=True):
    """A wrapped key. `key` is the versioned key id, and `sealed` the RSA-OAEP (SHA-256) ciphertext."""

    key: str
    sealed: bytes


class AzureKeyVaultProvider:
    """Wraps keys with one Key Vault key. `vault` is the vault's URL."""

    def __init__(self, *, vault: str, key: str, credentials: AzureKeyVaultCredentials) -> None:
        self._vault = vault
        self._key = key
        self._credentials = credentials

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        """Wrap a key. The binding to the cluster and provider is not sent; the caller's envelope encryption enforces
        it.
        """
        del binding
        done = self._call(f"{self._vault}/keys/{self._key}", "wrap_key", key)
        return msgspec.msgpack.encode(_Wrap(done.key_id, done.encrypted_key))

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        """Unwrap a key. Only the version is taken from the stored key id, so only the configured vault is contacted."""
        del binding
        wrap = _decode(blob)
        return self._unwrap(wrap.sealed, wrap.key)

    def is_outdated(self, blob: bytes, binding: Binding) -> bool:
        """Compare the key versions of this wrap and a new one."""
        current = _decode(self.wrap(PROBE, binding))
        return current.key.rpartition("/")[2] != _decode(blob).key.rpartition("/")[2]

    def unwrap_vault_key(self, ciphertext: bytes, key_id: str) -> bytes:
        """Decrypt what Vault's seal encrypted with the same key. Older Vault releases stored it in base64url."""
        if _BASE64URL.fullmatch(ciphertext) and len(ciphertext) % 4 != 1:
            ciphertext = decode_unpadded(ciphertext.decode(), strict=False)
        return self._unwrap(ciphertext, key_id)

    def _unwrap(self, ciphertext: bytes, key_id: str) -> bytes:
        version = key_id.rpartition("/")[2]
        return bytes(self._call(f"{self._vault}/keys/{self._key}/{version}", "unwrap_key", ciphertext).key)

    def _call(self, key_id: str, operation: str, data: bytes) -> Any:
        try:
            from azure.core import exceptions
            from azure.keyvault.keys.crypto import CryptographyClient, KeyWrapAlgorithm
        except ImportError:
            raise _sdk_missing() from None
        ca_file = self._credentials.ca_file
        options: dict[str, Any] = {"connection_verify": ca_file} if ca_file else {}
        options |= {"connection_timeout": SOCKET_TIMEOUT_S, "read_timeout": SOCKET_TIMEOUT_S, "retry_total": 1}
        options["session"] = requests_session()
        try:
            with self._identity(options) as identity, CryptographyClient(key_id, identity, **options) as client:
                return getattr(client, operation)(KeyWrapAlgorithm.rsa_oaep_256, data)
        except exceptions.ClientAuthenticationError as error:
            if reason := tls_reason(error):
                raise ProviderError(
                    Health.UNREACHABLE, f"Azure's login service cannot be reached (TLS: {reason}); check ca_file"
                ) from None
            if isinstance(error.__cause__, exceptions.ServiceRequestError | exceptions.ServiceResponseError):
                reason = describe_failure(error.__cause__)
                raise ProviderError(
                    Health.UNREACHABLE, f"Azure's login service cannot be reached ({reason}); check the network"
                ) from None
            raise ProviderError(
                Health.REJECTED, "Azure rejected this node's identity; check tenant_id, client_id and the client secret"
            ) from None
        except exceptions.HttpResponseError as error:
            raise _error_of(error.status_code or 0, unwraps=operation == "unwrap_key") from None
        except exceptions.AzureError as error:
            raise ProviderError(
                Health.UNREACHABLE, f"the vault cannot be reached ({describe_failure(error)}); check the network"
            ) from None
        except ValueError as error:  # such as a challenge for another domain; its text may quote a response
            raise ProviderError(
                Health.MISCONFIGURED, f"the Azure client cannot be used ({type(error).__name__}); check vault and key"
            ) from None

    def _identity(self, options: dict[str, Any]) -> Any:
        """Return the credential from node.yaml, or else Azure's default credential chain."""
        try:
            from azure import identity
        except ImportError:
            raise _sdk_missing() from None
        credentials = self._credentials
        if not credentials.client_id:
            return identity.DefaultAzureCredential(exclude_interactive_browser_credential=True, **options)
        if not (credentials.secret_file or credentials.client_secret):
            return identity.ManagedIdentityCredential(client_id=credentials.client_id, **options)
        try:
            secret = credentials.client_secret or read_secret(file=credentials.secret_file)
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error)) from None
        if credentials.authority:  # do not send a custom authority to Microsoft for discovery
            options = {**options, "authority": credentials.authority, "disable_instance_discovery": True}
        return identity.ClientSecretCredential(credentials.tenant_id, credentials.client_id, secret, **options)


def _decode(blob: bytes) -> _Wrap:
    try:
        return msgspec.msgpack.decode(blob, type=_Wrap)
    except MALFORMED:
        raise ProviderError(Health.WRONG_KEY, "the stored wrapped key is not an Azure Key Vault ciphertext") from None


def _sdk_missing() -> ProviderError:
    return ProviderError(Health.MISCONFIGURED, "this node lacks Azure's SDK: pip install 'holdfast-secrets[azure]'")


def _error_of(status: int, *, unwraps: bool) -> ProviderError:
    """Map an HTTP status to a ProviderError."""
    if status == 400 and unwraps:
        return ProviderError(Health.WRONG_KEY, "the vault reports that the wrapped key does not match this key")
    if status == 404 and unwraps:
        return ProviderError(
            Health.WRONG_KEY, "the vault lacks the key version that the wrapped key needs: restore that version"
        )
    if status in (401, 403):
        return ProviderError(
            Health.REJECTED,
            f"the vault denied the request ({status}); check the identity's permissions and the key's state",
        )
    if status in (400, 404, 405, 501):
        return ProviderError(
            Health.MISCONFIGURED, f"the vault cannot use this key for this operation ({status}); check vault and key"
        )
    return ProviderError(Health.UNREACHABLE, f"the vault cannot serve the request now ({status})")


def _check_vault(text: str) -> None:
    if "://" in text:
        check_https(text)
    elif not _NAME.fullmatch(text):
        raise ValueError("must be the vault's name, or https://HOST[:PORT]")


def _check_key(text: str) -> None:
    if not _KEY.fullmatch(text):
        raise ValueError("must be the key's name: letters, digits and hyphens")


def _open(parameters: Mapping[str, str], credentials: AzureKeyVaultCredentials, spent: str) -> AzureKeyVaultProvider:
    del spent
    vault = parameters["vault"]
    url = vault.rstrip("/") if "://" in vault else f"https://{vault}.vault.azure.net"
    return AzureKeyVaultProvider(vault=url, key=parameters["key"], credentials=credentials)


AZUREKEYVAULT = ProviderType(
    name="azurekeyvault",
    help="an RSA key of Azure Key Vault",
    parameters=(
        Parameter("vault", "the vault's name, or its address https://HOST[:PORT]", required=True, check=_check_vault),
        Parameter("key", "the key's name", required=True, check=_check_key),
    ),
    credentials=AzureKeyVaultCredentials,
    open=_open,
    versioned=True,
)
