"""`azurekeyvault`: an RSA key of Azure Key Vault, by its SDK.

The vault wraps with the key's newest version, and the wrap says which one it was: a rotation locks nobody out as long
as the older version is there.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.cluster.seal.providers.contract import (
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
from holdfast.storage.decoding import MALFORMED

_NAME = re.compile(r"[0-9A-Za-z][0-9A-Za-z-]{1,22}[0-9A-Za-z]")
_KEY = re.compile(r"[0-9A-Za-z-]{1,127}")


class _Wrap(msgspec.Struct, frozen=True, array_like=True):
    """key: its id with its version. sealed: by RSA-OAEP with SHA-256."""

    key: str
    sealed: bytes


class AzureKeyVaultProvider:
    """One key. vault: its address."""

    def __init__(self, *, vault: str, key: str, credentials: AzureKeyVaultCredentials) -> None:
        self._vault = vault
        self._key = key
        self._credentials = credentials

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        """See Provider. The envelope holds the binding."""
        del binding
        done = self._ask(f"{self._vault}/keys/{self._key}", "wrap_key", key)
        return msgspec.msgpack.encode(_Wrap(done.key_id, done.encrypted_key))

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        """See Provider. What a wrap says of its key counts for the version alone: nothing else is asked than what was
        set up."""
        del binding
        try:
            wrap = msgspec.msgpack.decode(blob, type=_Wrap)
        except MALFORMED:
            raise ProviderError(Health.WRONG_KEY, "the wrap is none of Azure Key Vault's") from None
        version = wrap.key.rpartition("/")[2]
        return bytes(self._ask(f"{self._vault}/keys/{self._key}/{version}", "unwrap_key", wrap.sealed).key)

    def _ask(self, key_id: str, operation: str, data: bytes) -> Any:
        try:
            from azure.core import exceptions
            from azure.keyvault.keys.crypto import CryptographyClient, KeyWrapAlgorithm
        except ImportError:
            raise _lacking() from None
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
                    Health.UNREACHABLE, f"Azure's login service cannot be reached (TLS: {reason}); see ca_file"
                ) from None
            raise ProviderError(
                Health.REFUSED, "Azure refuses this node's identity; see tenant_id, client_id and its secret"
            ) from None
        except exceptions.HttpResponseError as error:
            raise _error_of(error.status_code or 0, unwraps=operation == "unwrap_key") from None
        except exceptions.AzureError as error:
            raise ProviderError(
                Health.UNREACHABLE, f"the vault cannot be reached ({describe_failure(error)}); see the network"
            ) from None
        except ValueError as error:  # such as a challenge for another domain; its text may quote an answer
            raise ProviderError(
                Health.MISCONFIGURED, f"the Azure client cannot be used ({type(error).__name__}); see vault and key"
            ) from None

    def _identity(self, options: dict[str, Any]) -> Any:
        """The node's identity: what its entry says, else what Azure's own chain finds."""
        try:
            from azure import identity
        except ImportError:
            raise _lacking() from None
        given = self._credentials
        if not given.client_id:
            return identity.DefaultAzureCredential(exclude_interactive_browser_credential=True, **options)
        try:
            secret = read_secret(file=given.secret_file)
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error)) from None
        if given.authority:  # one that is not Microsoft's is nobody's business there
            options = {**options, "authority": given.authority, "disable_instance_discovery": True}
        return identity.ClientSecretCredential(given.tenant_id, given.client_id, secret, **options)


def _lacking() -> ProviderError:
    return ProviderError(Health.MISCONFIGURED, "this node lacks Azure's SDK: pip install 'holdfast-secrets[azure]'")


def _error_of(status: int, *, unwraps: bool) -> ProviderError:
    """The error that the status of an answer stands for."""
    if status == 400 and unwraps:
        return ProviderError(Health.WRONG_KEY, "the vault says that the wrap is not of this key")
    if status == 404 and unwraps:
        return ProviderError(Health.WRONG_KEY, "the vault lacks the version of the key that the wrap is of: restore it")
    if status in (401, 403):
        return ProviderError(
            Health.REFUSED, f"the vault refuses this ({status}); see the identity's permissions and the key's state"
        )
    if status in (400, 404, 405, 501):
        return ProviderError(Health.MISCONFIGURED, f"the vault cannot use this key so ({status}); see vault and key")
    return ProviderError(Health.UNREACHABLE, f"the vault does not serve this now ({status})")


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
)
