"""The `transit` auto-unseal provider: a key in another cluster's transit engine, used through Vault's HTTP API.

    POST /v1/<mount>/encrypt/<key>  {"plaintext": base64, "associated_data": base64}  -> {"data": {"ciphertext": text}}
    POST /v1/<mount>/decrypt/<key>  {"ciphertext": text, "associated_data": base64}   -> {"data": {"plaintext": base64}}

Any server with this API works (https://developer.hashicorp.com/vault/api-docs/secret/transit). The token file is read
on every call, so that an agent can renew the token. Redirects are not followed, because they would leak the token.
"""

import base64
import binascii
import json
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from typing import Any
from urllib.parse import quote, urlsplit

from holdfast.cluster.seal.providers.contract import (
    CALL_TIMEOUT_S,
    PROBE,
    SOCKET_TIMEOUT_S,
    Binding,
    Health,
    Parameter,
    ProviderError,
    ProviderType,
)
from holdfast.cluster.seal.providers.credentials import TransitCredentials, read_secret
from holdfast.cluster.seal.providers.urls import check_endpoint
from holdfast.common import http
from holdfast.common.padded_base64 import decode_padded
from holdfast.common.proxy import node_proxy
from holdfast.common.tls import client_context

_ANSWER_BYTES_MAX = 64 * 1024
_PORT = 8200
_SEGMENT = re.compile(r"[A-Za-z0-9_.-]{1,128}")
_HEADER_VALUE = re.compile(r"[\x21-\x7e]+")


class TransitProvider:
    """Wraps and unwraps with one transit key."""

    def __init__(self, *, address: str, mount: str, key: str, namespace: str, credentials: TransitCredentials) -> None:
        self._address = credentials.address or address
        self._stored_address = address
        self._mount = mount
        self._key = key
        self._namespace = namespace
        self._credentials = credentials

    def wrap(self, key: bytes, binding: Binding) -> bytes:
        text = self._send("encrypt", {"plaintext": _base64(key), "associated_data": _base64(binding.aad)}, "ciphertext")
        if not text.isascii() or not text:
            raise _unexpected_response()
        return text.encode()

    def unwrap(self, blob: bytes, binding: Binding) -> bytes:
        return self._decrypt(blob, {"associated_data": _base64(binding.aad)})

    def is_outdated(self, blob: bytes, binding: Binding) -> bool:
        """Compare the prefixes, such as `vault:v2`, of this ciphertext and a new one."""
        return self.wrap(PROBE, binding).rpartition(b":")[0] != blob.rpartition(b":")[0]

    def unwrap_vault_key(self, ciphertext: bytes, key_id: str) -> bytes:
        """Decrypt what Vault's seal encrypted with the same key."""
        del key_id
        return self._decrypt(ciphertext, {})

    def _decrypt(self, blob: bytes, parameters: Mapping[str, str]) -> bytes:
        try:
            ciphertext = blob.decode("ascii")
        except UnicodeDecodeError:
            raise ProviderError(Health.WRONG_KEY, "the stored wrapped key is not a transit ciphertext") from None
        text = self._send("decrypt", {"ciphertext": ciphertext, **parameters}, "plaintext")
        if self._credentials.renew_token:
            with suppress(ProviderError):  # the key is unwrapped, and the next health check renews again
                self._post("/v1/auth/token/renew-self", {})
        try:
            return decode_padded(text)
        except binascii.Error, ValueError:
            raise _unexpected_response() from None

    def _send(self, operation: str, body: dict[str, str], wanted: str) -> str:
        status, answer = self._post(f"/v1/{self._mount}/{operation}/{quote(self._key, safe='')}", body)
        if status != 200:
            raise _error_of(status, operation)
        try:
            value: Any = json.loads(answer)["data"][wanted]
        except ValueError, KeyError, TypeError, RecursionError:
            raise _unexpected_response() from None
        if not isinstance(value, str):
            raise _unexpected_response()
        return value

    def _post(self, path: str, body: dict[str, str]) -> tuple[int, bytes]:
        if self._address == f"{self._stored_address}:80":
            # vault.hcl names no port, which means 80, but the key was wrapped at the default port of this provider.
            with suppress(ProviderError):  # the server may have moved to port 80 since
                return self._post_to(self._stored_address, path, body)
        return self._post_to(self._address, path, body)

    def _post_to(self, server: str, path: str, body: dict[str, str]) -> tuple[int, bytes]:
        headers = {"X-Vault-Token": self._token(), "X-Vault-Request": "true", "Content-Type": "application/json"}
        if self._namespace:
            headers["X-Vault-Namespace"] = self._namespace
        address = urlsplit(server)
        if address.scheme != "https" and not self._credentials.address:  # a replicated address must not bypass ca_file
            raise ProviderError(
                Health.MISCONFIGURED,
                "the transit server's address uses plain HTTP, which is allowed only if node.yaml also names the"
                " address",
            )
        host = address.netloc if address.port else f"{address.netloc.rstrip(':')}:{_PORT}"
        url = f"{address.scheme}://{host}{path}"
        limits = http.Limits(CALL_TIMEOUT_S, _ANSWER_BYTES_MAX, SOCKET_TIMEOUT_S, truncate=True)
        try:
            response = http.request(
                "POST",
                url,
                limits=limits,
                body=json.dumps(body).encode(),
                headers=headers,
                tls=self._tls(),
                proxy=node_proxy(),
            )
        except http.UntrustedCertificate as error:
            raise ProviderError(
                Health.MISCONFIGURED,
                f"the transit server's certificate is not trusted ({error}); check ca_file and address",
            ) from None
        except http.TimedOut as error:
            raise ProviderError(Health.TIMEOUT, f"the transit server did not respond in time ({error})") from None
        except http.HttpError as error:
            raise ProviderError(Health.UNREACHABLE, f"the transit server cannot be reached ({error})") from None
        return response.status, response.body

    def _token(self) -> str:
        entry = self._credentials
        try:
            token = entry.token or read_secret(file=entry.token_file, variable=entry.token_env)
        except ValueError as error:
            raise ProviderError(Health.MISCONFIGURED, str(error)) from None
        if not _HEADER_VALUE.fullmatch(token):
            raise ProviderError(
                Health.MISCONFIGURED, f"{entry.token_file or entry.token_env or 'token'} does not contain a token"
            )
        return token

    def _tls(self) -> ssl.SSLContext:
        ca_file = self._credentials.ca_file
        try:
            context = client_context(cafile=ca_file or None)
        except OSError, ssl.SSLError:
            raise ProviderError(Health.MISCONFIGURED, f"ca_file {ca_file} is not a readable PEM file") from None
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        if self._credentials.tls_skip_verify:
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        return context


def _error_of(status: int, operation: str) -> ProviderError:
    """Map an HTTP status to an error (developer.hashicorp.com/vault/api-docs#http-status-codes)."""
    if status == 400 and operation == "decrypt":
        message = "the transit server cannot decrypt the wrapped key (400): the key or key version no longer exists"
        return ProviderError(Health.WRONG_KEY, message)
    if status in (401, 403):
        return ProviderError(
            Health.REJECTED,
            f"the transit server rejected the token ({status}); renew it and check that it may encrypt and decrypt",
        )
    if status in (400, 404, 405):
        return ProviderError(
            Health.MISCONFIGURED,
            f"the transit server has no such key or mount, or the key cannot {operation} ({status})",
        )
    if status == 503:
        return ProviderError(Health.UNREACHABLE, "the transit server is sealed or in maintenance (503)")
    if 300 <= status < 400:
        return ProviderError(
            Health.MISCONFIGURED,
            f"the transit server redirects ({status}), which is not followed; use the active node's address",
        )
    return ProviderError(Health.UNREACHABLE, f"the transit server is unavailable ({status})")


def _unexpected_response() -> ProviderError:
    return ProviderError(Health.FAILED, "the response is not from Vault's transit API; check address and mount")


def _base64(data: bytes) -> str:
    return base64.b64encode(data).decode("ascii")


def _check_path(text: str) -> None:
    if not all(_SEGMENT.fullmatch(segment) and segment.strip(".") for segment in text.split("/")):
        raise ValueError("must consist of letters, digits, '_', '.', '-', and '/' between segments")


def _check_segment(text: str) -> None:
    if "/" in text:
        raise ValueError("must be a single name without '/'")
    _check_path(text)


def _open(parameters: Mapping[str, str], credentials: TransitCredentials, spent: str) -> TransitProvider:
    del spent
    return TransitProvider(
        address=parameters["address"],
        mount=parameters["mount"],
        key=parameters["key"],
        namespace=parameters.get("namespace", ""),
        credentials=credentials,
    )


TRANSIT = ProviderType(
    name="transit",
    help="a key in another cluster's transit engine (Vault's API)",
    parameters=(
        Parameter("address", "https://HOST[:PORT]; the default port is 8200", required=True, check=check_endpoint),
        Parameter("key", "the name of an AEAD key, such as aes256-gcm96", required=True, check=_check_segment),
        Parameter("mount", "the mount path of the transit engine", default="transit", check=_check_path),
        Parameter("namespace", "the namespace of the mount", check=_check_path),
    ),
    credentials=TransitCredentials,
    open=_open,
    versioned=True,
)
