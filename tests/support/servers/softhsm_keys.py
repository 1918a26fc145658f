"""Puts a known private key into a SoftHSM token, as an operator does with the token's own tool."""

import os
import secrets
import subprocess
import tempfile
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from support.servers.softhsm import PIN, SoftHsm


def import_key(softhsm: SoftHsm, label: str, key: Any) -> None:
    with tempfile.NamedTemporaryFile() as file:
        file.write(key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()))
        file.flush()
        names = ["--token", softhsm.token, "--label", label, "--id", secrets.token_hex(8), "--pin", PIN]
        subprocess.run(
            ["softhsm2-util", "--import", file.name, *names],
            env={**os.environ, **softhsm.environment},
            check=True,
            capture_output=True,
        )
