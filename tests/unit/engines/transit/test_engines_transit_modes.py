"""The right to encrypt does not decrypt: AES-CBC never yields the key stream of AES-GCM."""

import base64
from contextlib import AbstractContextManager, nullcontext
from typing import Any
from unittest import mock

import pytest
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from support.node.core_node import CoreNode

from holdfast.engines.transit import TransitEngine, key_creation
from holdfast.proto.errors import FailedPrecondition, PermissionDenied

BLOCK, IV, IMPORTED = b"sixteen byte txt", bytes(16), bytes(range(32))
EXPORTABLE = {"exportable": True, "allow_plaintext_backup": True}


def encode(value: bytes) -> str:
    return base64.b64encode(value).decode()


def shared_cbc_keys() -> AbstractContextManager[object]:
    """Store new keys as release 0.2.0 did, without a separate key for AES-CBC."""
    return mock.patch.object(key_creation, "with_separate_cbc", lambda _key, version: version)


async def transit() -> CoreNode:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    return node


async def token_for(node: CoreNode, *operations: str) -> str:
    name = "-".join(operations)
    rules = "\n".join(f'path "transit/jose/{one}/k" {{ capabilities = ["update"] }}' for one in operations)
    await node.ask("update", f"sys/policies/acl/{name}", {"policy": rules})
    return await node.token_by("auth/token/create", {"policies": [name]})


async def cbc(
    node: CoreNode, operation: str, value: bytes, version: str = "latest", bits: int = 256, **more: Any
) -> bytes:
    data = {"algorithm": f"A{bits}CBC", "iv": encode(IV), "value": encode(value), "version": version}
    return base64.b64decode((await node.ask("update", f"transit/jose/{operation}/k", data, **more))["value"])


def encrypt_locally(key: bytes) -> bytes:
    return Cipher(algorithms.AES(key), modes.CBC(IV)).encryptor().update(BLOCK)


@pytest.mark.parametrize("bits", [128, 256])
@pytest.mark.parametrize("path", ["keys/k", "versions/k"])
async def test_cbc_with_a_generated_version_does_not_reveal_the_gcm_key_stream(path: str, bits: int) -> None:
    node = await transit()
    await node.ask("update", f"transit/{path}", {"type": f"aes{bits}-gcm96"})
    token = await token_for(node, "encrypt")
    response = await node.ask("update", "transit/encrypt/k", {"plaintext": encode(BLOCK)})
    ciphertext = base64.b64decode(response["ciphertext"].split(":")[2])
    first_counter = ciphertext[:12] + (2).to_bytes(4)
    stream = await cbc(node, "encrypt", first_counter, bits=bits, token=token)
    assert bytes(a ^ b for a, b in zip(stream, ciphertext[12:28], strict=True)) != BLOCK
    assert await cbc(node, "decrypt", stream, bits=bits) == first_counter


@pytest.mark.parametrize(
    ("is_old", "path", "data"),
    [
        (True, "keys/k", {}),
        (False, "keys/k", EXPORTABLE),
        (False, "versions/k", {"private_key": encode(IMPORTED)}),
    ],
    ids=["released", "exportable", "imported"],
)
async def test_cbc_with_a_shared_key_needs_the_right_to_decrypt(is_old: bool, path: str, data: dict[str, Any]) -> None:
    node = await transit()
    with shared_cbc_keys() if is_old else nullcontext():
        await node.ask("update", f"transit/{path}", data)
    encrypt_only = await token_for(node, "encrypt")
    for algorithm in ("A256CBC", "A256CBCPAD"):
        request = {"algorithm": algorithm, "value": encode(BLOCK)}
        with pytest.raises(PermissionDenied, match="jose/decrypt"):
            await node.ask("update", "transit/jose/encrypt/k", request, token=encrypt_only)
    await node.ask("update", "transit/jose/encrypt/k", request | {"algorithm": "A256GCM"}, token=encrypt_only)
    ciphertext = await cbc(node, "encrypt", BLOCK, token=await token_for(node, "encrypt", "decrypt"))

    await node.ask("update", "transit/keys/k/config", EXPORTABLE)
    key = base64.b64decode((await node.ask("read", "transit/export/encryption-key/k"))["keys"]["1"])
    assert ciphertext == encrypt_locally(key)
    await node.ask("update", "transit/versions/k/1", {"operations": ["encrypt"]})
    with pytest.raises(FailedPrecondition, match="may not be used to decrypt"):
        await cbc(node, "encrypt", BLOCK)


async def test_a_denial_of_decryption_covers_cbc_encryption_with_a_shared_key() -> None:
    node = await transit()
    with shared_cbc_keys():
        await node.ask("update", "transit/keys/k")
    policy = 'path "transit/*" { capabilities = ["update"] }\npath "transit/decrypt/*" { capabilities = ["deny"] }'
    await node.ask("update", "sys/policies/acl/app", {"policy": policy})
    with pytest.raises(PermissionDenied, match="CBC"):
        await cbc(node, "encrypt", BLOCK, token=await node.token_by("auth/token/create", {"policies": ["app"]}))


async def test_rotation_separates_the_modes_and_old_versions_still_decrypt() -> None:
    node = await transit()
    with shared_cbc_keys():
        await node.ask("update", "transit/keys/k")
    token, old = await token_for(node, "encrypt"), await cbc(node, "encrypt", BLOCK)
    await node.ask("update", "transit/keys/k/rotate")
    assert (await node.ask("read", "transit/versions/k/2"))["separate_cbc_key"]
    await cbc(node, "encrypt", BLOCK, token=token)
    with pytest.raises(PermissionDenied):
        await cbc(node, "encrypt", BLOCK, "1", token=token)
    assert await cbc(node, "decrypt", old, "1", token=await token_for(node, "decrypt")) == BLOCK


async def test_a_separate_cbc_key_survives_export_and_backup() -> None:
    node = await transit()
    await node.ask("update", "transit/keys/k")
    ciphertext = await cbc(node, "encrypt", BLOCK)
    with pytest.raises(FailedPrecondition, match="not exportable"):
        await node.ask("read", "transit/export/cbc-key/k")
    await node.ask("update", "transit/keys/k/config", EXPORTABLE)
    key, cbc_key = [
        base64.b64decode((await node.ask("read", f"transit/export/{what}/k"))["keys"]["1"])
        for what in ("encryption-key", "cbc-key")
    ]
    assert cbc_key == HKDF(hashes.SHA256(), 32, salt=b"holdfast transit", info=b"AES-CBC").derive(key)  # as documented
    assert ciphertext == encrypt_locally(cbc_key)

    backup, other = await node.ask("read", "transit/backup/k"), await transit()
    await other.ask("update", "transit/restore/k", backup)
    assert await cbc(other, "decrypt", ciphertext) == BLOCK
