"""The `gcpckms` provider: a symmetric Google Cloud KMS key, through Google's SDK.

The cluster id and the provider's type and name are sent as additional authenticated data. The ciphertext identifies its
key version.
"""

import importlib
import json
import re
from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

import grpc

from holdfast.cluster.seal.providers.contract import (
    SOCKET_TIMEOUT_S,
    Binding,
    Health,
    Parameter,
    ProviderError,
    ProviderType,
)
from holdfast.cluster.seal.providers.credentials import GcpCkmsCredentials, read_private
from holdfast.cluster.seal.providers.urls import check_https
from holdfast.common.default_roots import default_roots
from holdfast.common.google_credentials import parse_credentials
from holdfast.common.network.libraries import grpc_target
from holdfast.common.proxy import node_proxy
from holdfast.common.tls import describe_failure, requests_session

_PART = re.compile(r"[0-9A-Za-z_.:-]{1,63}")
_HEALTH = {
    "UNAUTHENTICATED": Health.REJECTED,
    "PERMISSION_DENIED": Health.REJECTED,
    "NOT_FOUND": Health.MISCONFIGURED,
    "INVALID_ARGUMENT": Health.MISCONFIGURED,
}

_ADVICE = {
    Health.REJECTED: "rejected this node's credentials; check its role on the key"
    " (cloudkms.cryptoKeyVersions.useToEncrypt and useToDecrypt)",
    Health.MISCONFIGURED: "cannot use the key for this operation; check project, region, key_ring and crypto_key",
    Health.WRONG_KEY: "reports that the wrapped key does not match this key and cluster",
    Health.UNREACHABLE: "cannot serve the request now; check the network, the key's state and quotas",
}


class GcpCkmsProvider:
    """Wraps keys with one Cloud KMS key. `key` is its resource name; `endpoint` is HOST:PORT, or empty for Google's."""

    def __init__(self, *, key: str, endpoint: str, credentials_file: str) -> None:
        self._key = key
        self._endpoint = endpoint
        self._credentials_file = credentials_file

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        return bytes(self._call("encrypt", binding.aad, plaintext=key).ciphertext)

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        return bytes(self._call("decrypt", binding.aad, ciphertext=blob).plaintext)

    def is_outdated(self, blob: bytes, binding: Binding) -> bool:
        """Return whether another version is the primary one."""
        return not self._call("decrypt", binding.aad, ciphertext=blob).used_primary

    def unwrap_vault_key(self, ciphertext: bytes, key_id: str) -> bytes:
        """Decrypt what Vault's seal encrypted with the same key."""
        del key_id
        return bytes(self._call("decrypt", b"", ciphertext=ciphertext).plaintext)

    def _call(self, operation: str, associated_data: bytes, **data: bytes) -> Any:
        try:
            from google.api_core import exceptions
            from google.auth import exceptions as auth_exceptions
            from google.auth.transport.requests import Request
            from google.cloud import kms_v1
        except ImportError:
            raise ProviderError(
                Health.MISCONFIGURED, "this node lacks Google's SDK: pip install 'holdfast-secrets[gcp]'"
            ) from None
        request = {"name": self._key, "additional_authenticated_data": associated_data, **data}
        options = {"api_endpoint": self._endpoint} if self._endpoint else None
        session = requests_session(adds_system_cas=True)
        try:
            transport: Any = kms_v1.KeyManagementServiceClient.get_transport_class("grpc")
            token_request = Request(session)
            client = kms_v1.KeyManagementServiceClient(
                credentials=self._credentials(transport.AUTH_SCOPES, token_request),
                client_options=options,
                transport=partial(transport, channel=partial(_open_channel, transport, token_request)),
            )
            with client:
                # Disable the SDK's retries, which would use up the deadline of the whole call.
                return getattr(client, operation)(request=request, retry=None, timeout=SOCKET_TIMEOUT_S)
        except exceptions.GoogleAPICallError as error:
            code = getattr(error.grpc_status_code, "name", "UNKNOWN")
            raise _error_of(code, unwraps=operation == "decrypt") from None
        except auth_exceptions.TransportError as error:
            raise ProviderError(
                Health.UNREACHABLE,
                f"Google's login service cannot be reached ({describe_failure(error)}); check the network",
            ) from None
        except auth_exceptions.GoogleAuthError as error:
            raise ProviderError(
                Health.MISCONFIGURED,
                f"this node has no usable Google credentials ({type(error).__name__}); check credentials_file",
            ) from None
        finally:
            session.close()

    def _credentials(self, scopes: Sequence[str], token_request: Any) -> Any:
        """Return the credentials in the configured file, or else the Application Default Credentials."""
        if not self._credentials_file:
            import google.auth

            return google.auth.default(default_scopes=scopes, request=token_request)[0]
        try:
            text = read_private(self._credentials_file)
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error)) from None
        try:
            return parse_credentials(json.loads(text))
        except ValueError, TypeError, KeyError, AttributeError:
            raise ProviderError(
                Health.MISCONFIGURED,
                f"{self._credentials_file} is not a Google credentials file of the type service_account,"
                " external_account, impersonated_service_account or authorized_user",
            ) from None


def _open_channel(
    transport: Any,
    token_request: Any,
    address: str,
    *,
    credentials: Any,
    ssl_credentials: grpc.ChannelCredentials | None,
    options: list[tuple[str, Any]],
    **_unset: Any,
) -> grpc.Channel:
    """Create the channel. The SDK's own would fetch tokens with urllib3's TLS settings, which reject some CAs."""
    add_scopes = importlib.import_module("google.auth.credentials").with_scopes_if_required
    plugin_class = importlib.import_module("google.auth.transport.grpc").AuthMetadataPlugin
    scoped = add_scopes(credentials, scopes=None, default_scopes=transport.AUTH_SCOPES)
    tokens = grpc.metadata_call_credentials(plugin_class(scoped, token_request, transport.DEFAULT_HOST))
    trust = ssl_credentials or grpc.ssl_channel_credentials("\n".join(default_roots()).encode() or None)
    combined = grpc.composite_channel_credentials(trust, tokens)
    target, routing = _resolve(address)
    return grpc.secure_channel(target, combined, [*options, *routing.items()])


def _resolve(address: str) -> tuple[str, dict[str, Any]]:
    """Return a channel's target and options. gRPC would resolve within the call's timeout, and remember nothing."""
    proxy = node_proxy()
    if proxy is not None and proxy.server_for("https", address.rpartition(":")[0].strip("[]")):
        return address, {}
    try:
        target, naming = grpc_target(address, SOCKET_TIMEOUT_S)
    except (OSError, ValueError) as error:
        problem = f"Cloud KMS cannot be reached ({describe_failure(error)}); check the network"
        raise ProviderError(Health.UNREACHABLE, problem) from None
    return target, {**naming, "grpc.enable_http_proxy": 0}


def _error_of(code: str, *, unwraps: bool) -> ProviderError:
    """Map a gRPC status to a ProviderError."""
    health = _HEALTH.get(code, Health.UNREACHABLE)
    if unwraps and code == "INVALID_ARGUMENT":
        health = Health.WRONG_KEY
    return ProviderError(health, f"Cloud KMS {_ADVICE[health]} ({code})")


def _check_part(text: str) -> None:
    if not _PART.fullmatch(text):
        raise ValueError("must be the short name, without slashes, and not the full resource name")


def _open(parameters: Mapping[str, str], credentials: GcpCkmsCredentials, spent: str) -> GcpCkmsProvider:
    del spent
    key = (
        f"projects/{parameters['project']}/locations/{parameters['region']}"
        f"/keyRings/{parameters['key_ring']}/cryptoKeys/{parameters['crypto_key']}"
    )
    endpoint = parameters.get("endpoint", "").removeprefix("https://").rstrip("/")
    return GcpCkmsProvider(key=key, endpoint=endpoint, credentials_file=credentials.credentials_file)


GCPCKMS = ProviderType(
    name="gcpckms",
    help="a symmetric key of Google Cloud KMS",
    parameters=(
        Parameter("project", "the project's id", required=True, check=_check_part),
        Parameter("region", "the location of the key ring, such as europe-west3", required=True, check=_check_part),
        Parameter("key_ring", "the key ring's name", required=True, check=_check_part),
        Parameter("crypto_key", "the key's name", required=True, check=_check_part),
        Parameter("endpoint", "a custom Cloud KMS endpoint, https://HOST[:PORT]", check=check_https),
    ),
    credentials=GcpCkmsCredentials,
    open=_open,
    versioned=True,
)
