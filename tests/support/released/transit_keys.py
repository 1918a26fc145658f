"""Uses the transit mount `crypto` of `tests/released/data-0b0592b6.tar.gz`."""

import base64
from typing import Any

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from support.processes.http_node import Node
from support.released.level_2 import PLAIN

_NONCE_BYTES = 12


def check_imported_key(node: Node, facts: dict[str, Any]) -> None:
    """The third version was wrapped for the mount's stored wrapping key, but not imported."""
    assert node.rejects("POST", "crypto/keys/imported/rotate")
    node.write("crypto/keys/imported/import_version", ciphertext=facts["wrapped"])
    for version in (1, 2, 3):
        cipher = AESGCM(bytes.fromhex(facts["materials"][version - 1]))
        response = node.write("crypto/encrypt/imported", plaintext=PLAIN, key_version=version)
        encrypted = base64.b64decode(response["ciphertext"].removeprefix(f"vault:v{version}:"))
        assert cipher.decrypt(encrypted[:_NONCE_BYTES], encrypted[_NONCE_BYTES:], None) == base64.b64decode(PLAIN)


def check_signing_keys(node: Node, facts: dict[str, Any]) -> None:
    signed = node.write("crypto/sign/signer", input=PLAIN)
    assert node.write("crypto/verify/public", input=PLAIN, signature=signed["signature"])["valid"]
    derived = node.write("crypto/sign/derived", input=PLAIN, context=PLAIN)
    assert derived["signature"] == facts["signature"]


def check_trimmed_key(node: Node, facts: dict[str, Any]) -> None:
    def check_decrypts_from(minimum: int) -> None:
        for version, ciphertext in enumerate(facts["trimmed"], 1):
            body = {"ciphertext": ciphertext, "context": PLAIN, "associated_data": PLAIN}
            if version < minimum:
                assert node.rejects("POST", "crypto/decrypt/trimmed", **body), version
            else:
                assert node.write("crypto/decrypt/trimmed", **body)["plaintext"] == PLAIN, version

    check_decrypts_from(3)
    node.write("crypto/keys/trimmed/config", min_decryption_version=2)
    check_decrypts_from(2)


def check_backups(node: Node, facts: dict[str, Any]) -> None:
    data_key = facts["data_key"]
    for route, name in (("restore/copy", "copy"), ("sealed-restore", "saved")):
        node.write(f"crypto/{route}", backup=facts["backups"][route])
        decrypted = node.write(f"crypto/decrypt/{name}", ciphertext=data_key["ciphertext"])
        assert decrypted["plaintext"] == data_key["plaintext"], route


def check(node: Node, facts: dict[str, Any]) -> None:
    for part in (check_imported_key, check_signing_keys, check_trimmed_key, check_backups):
        part(node, facts)
