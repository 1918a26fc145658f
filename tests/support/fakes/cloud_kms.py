"""A fake Google Cloud KMS over TLS on loopback, with symmetric Encrypt and Decrypt from the published gRPC definitions.

Google's fakekms has neither call, so the responses follow our reading of the documentation. Google's own client
validates them.
"""

import contextlib
import json
import os
from collections.abc import Iterator
from concurrent import futures
from dataclasses import dataclass, field
from pathlib import Path

import grpc
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from google.cloud.kms_v1 import types

from holdfast.client.local.node import LOOPBACK
from holdfast.server.certificates.pki import create_ca, issue_node

SERVICE = "google.cloud.kms.v1.KeyManagementService"


@dataclass
class CloudKms:
    """keys: by full resource name."""

    address: str = ""
    ca_file: Path = Path()
    credentials_file: Path = Path()
    keys: dict[str, bytes] = field(default_factory=dict)
    was_rotated: bool = False

    def encrypt(self, request: types.EncryptRequest, context: grpc.ServicerContext) -> types.EncryptResponse:
        nonce = os.urandom(12)
        sealed = self._key(request.name, context).encrypt(
            nonce, request.plaintext, request.additional_authenticated_data
        )
        return types.EncryptResponse(name=f"{request.name}/cryptoKeyVersions/1", ciphertext=nonce + sealed)

    def decrypt(self, request: types.DecryptRequest, context: grpc.ServicerContext) -> types.DecryptResponse:
        key, sealed = self._key(request.name, context), request.ciphertext
        try:
            return types.DecryptResponse(
                plaintext=key.decrypt(sealed[:12], sealed[12:], request.additional_authenticated_data),
                used_primary=not self.was_rotated,
            )
        except InvalidTag:
            context.abort(grpc.StatusCode.INVALID_ARGUMENT, "Decryption failed: verify that 'name' refers to the key.")

    def _key(self, name: str, context: grpc.ServicerContext) -> AESGCM:
        if not dict(context.invocation_metadata()).get("authorization", "").startswith("Bearer "):
            context.abort(grpc.StatusCode.UNAUTHENTICATED, "no credentials")
        if name not in self.keys:
            context.abort(grpc.StatusCode.NOT_FOUND, "no such key")
        return AESGCM(self.keys[name])


@contextlib.contextmanager
def cloud_kms(folder: Path) -> Iterator[CloudKms]:
    """Run a server without keys. folder: holds its certificate and the key file of a fictitious service account."""
    folder.chmod(0o700)
    ca = create_ca(folder, "cloud-kms")
    files = issue_node(folder, "cloud-kms", ["localhost"], [LOOPBACK], 30)
    kms = CloudKms(ca_file=ca.cert_file, credentials_file=_service_account(folder))
    handlers = {
        name: grpc.unary_unary_rpc_method_handler(
            serve, request_deserializer=asked.deserialize, response_serializer=answered.serialize
        )
        for name, serve, asked, answered in (
            ("Encrypt", kms.encrypt, types.EncryptRequest, types.EncryptResponse),
            ("Decrypt", kms.decrypt, types.DecryptRequest, types.DecryptResponse),
        )
    }
    server = grpc.server(futures.ThreadPoolExecutor(2))
    server.add_generic_rpc_handlers((grpc.method_handlers_generic_handler(SERVICE, handlers),))
    credentials = grpc.ssl_server_credentials([(files.key_file.read_bytes(), files.cert_file.read_bytes())])
    kms.address = f"https://{LOOPBACK}:{server.add_secure_port(f'{LOOPBACK}:0', credentials)}"
    server.start()
    try:
        yield kms
    finally:
        server.stop(None).wait()


def _service_account(folder: Path) -> Path:
    """The client self-signs its tokens and never requests one. token_uri points to a closed port."""
    key = rsa.generate_private_key(65537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    found = {
        "type": "service_account",
        "project_id": "shop",
        "private_key_id": "1",
        "private_key": key.decode(),
        "client_email": "node@shop.invalid",
        "token_uri": f"https://{LOOPBACK}:1/token",
    }
    file = folder / "service-account.json"
    file.write_text(json.dumps(found))
    file.chmod(0o600)
    return file
