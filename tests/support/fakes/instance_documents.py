"""EC2 instance identity documents, signed as AWS signs them."""

import base64
import json
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, padding, rsa
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.inputs.client_certificates import certificate_of
from support.pytest_plugins.prerequisites import require
from support.servers.moto_server import REGION

ACCOUNT = "123456789012"


class DocumentSigner:
    """A substitute for AWS's signing key. pem: its certificate."""

    def __init__(self) -> None:
        self._key = rsa.generate_private_key(65537, 2048)
        self.pem = certificate_of(self._key)

    def document(self, instance: str, **said: str) -> dict[str, str]:
        """Return login parameters with a document and its signature."""
        text = text_of(instance, **said)
        signature = self._key.sign(text, padding.PKCS1v15(), hashes.SHA256())
        return {"identity": base64.b64encode(text).decode(), "signature": base64.encodebytes(signature).decode()}

    def message(self, instance: str, **said: str) -> dict[str, str]:
        """Return login parameters with a PKCS#7 message."""
        return {"pkcs7": base64.encodebytes(message(self._key, text_of(instance, **said))).decode()}


def text_of(instance: str, **said: str) -> bytes:
    """Return an identity document."""
    about = {
        "instanceId": instance,
        "accountId": ACCOUNT,
        "region": REGION,
        "imageId": "ami-1",
        "pendingTime": "2026-01-02T03:04:05Z",
        "architecture": "arm64",
        "kernelId": None,
        **said,
    }
    return json.dumps(about, indent=2).encode()


def message(key: rsa.RSAPrivateKey | dsa.DSAPrivateKey, text: bytes, *how: str) -> bytes:
    """Sign a PKCS#7 message with OpenSSL, using indefinite lengths as AWS does."""
    with TemporaryDirectory() as folder:
        signer = Path(folder, "signer.pem")
        secret = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        signer.write_text(certificate_of(key) + secret)
        openssl = require("openssl")
        command = [openssl, "cms", "-sign", "-signer", str(signer), "-outform", "DER", "-binary", "-nodetach"]
        return subprocess.run(
            [*command, "-stream", "-nocerts", *how], input=text, capture_output=True, check=True
        ).stdout
