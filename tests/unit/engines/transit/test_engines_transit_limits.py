"""The largest outputs fit into the requests that reverse them."""

import base64
import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.engines import mounted_node
from support.node.gateway import vault_json_response

from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.limits import BACKUP_BYTES_MAX, DATA_BYTES_MAX, RESTORED_VERSIONS_MAX
from holdfast.proto.errors import InvalidArgument

EXPORTABLE = {"exportable": True, "allow_plaintext_backup": True}


def zeros(size: int) -> str:
    return base64.b64encode(bytes(size)).decode()


async def post(node: CoreNode, path: str, **data: Any) -> Any:
    """Send a request through the HTTP gateway, which has its own limits."""
    body = json.dumps(data).encode()
    status, response = await vault_json_response(node.core.handle, "POST", f"transit/{path}", body, token=node.token)
    assert status == 200, response
    return response["data"]


async def read_policy(node: CoreNode) -> dict[str, Any]:
    return json.loads(base64.b64decode((await node.ask("read", "transit/backup/k"))["backup"]))["policy"]


def to_backup(policy: dict[str, Any]) -> dict[str, str]:
    return {"backup": base64.b64encode(json.dumps({"policy": policy, "archived_keys": {"keys": []}}).encode()).decode()}


@pytest.mark.parametrize("kind", ["aes256-gcm96", "ml-kem-1024"])
async def test_largest_plaintext_decrypts(kind: str) -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"type": kind}})
    plaintext = zeros(DATA_BYTES_MAX)
    bound = {"associated_data": zeros(DATA_BYTES_MAX - 16 * 1024)}
    (result,) = (await post(node, "encrypt/k", batch_input=[{"plaintext": plaintext, **bound}]))["batch_results"]
    assert await post(node, "decrypt/k", ciphertext=result["ciphertext"], **bound) == {"plaintext": plaintext}
    larger = {"plaintext": plaintext, "associated_data": zeros(DATA_BYTES_MAX - 100)}
    (result,) = (await node.ask("update", "transit/encrypt/k", {"batch_input": [larger]}))["batch_results"]
    assert "could not be decrypted" in result["error"]


@pytest.mark.parametrize(("route", "field"), [("sign", "signature"), ("hmac", "hmac")])
async def test_largest_input_verifies(route: str, field: str) -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"type": "ml-dsa-87"}})
    data = zeros(DATA_BYTES_MAX - 12)
    result = await post(node, f"{route}/k", input=data)
    assert await post(node, "verify/k", input=data, **{field: result[field]}) == {"valid": True}


async def test_largest_padded_value_decrypts() -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {}})
    options = {"algorithm": "A256CBCPAD", "iv": zeros(16)}
    result = await post(node, "jose/encrypt/k", value=zeros(65_536), **options)
    assert (await post(node, "jose/decrypt/k", value=result["value"], **options))["value"] == zeros(65_536)
    with pytest.raises(InvalidArgument, match="at most 65536"):
        await node.ask("update", "transit/jose/encrypt/k", {"value": zeros(65_537), **options})


async def test_oaep_ciphertext_is_not_decrypted_as_rsa1_5() -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"type": "rsa-2048"}})
    for algorithm in ("RSA-OAEP", "RSA-OAEP-256"):
        result = await post(node, "jose/encrypt/k", value=zeros(8), algorithm=algorithm)
        with pytest.raises(InvalidArgument, match="decryption failed"):
            await node.ask("update", "transit/jose/decrypt/k", {"value": result["value"], "algorithm": "RSA1_5"})


@pytest.mark.parametrize(("key_size", "count"), [(32, RESTORED_VERSIONS_MAX), (512, 500)])
async def test_backup_restores_unless_it_warns(key_size: int, count: int) -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"type": "hmac", "key_size": key_size, **EXPORTABLE}})
    policy = await read_policy(node)
    policy |= {"latest_version": count, "keys": dict.fromkeys(range(1, count + 1), policy["keys"]["1"])}
    await node.ask("update", "sys/namespaces/team")  # its records have longer names

    async def send(operation: str, path: str, **data: Any) -> Any:
        return await node.respond(operation, f"team/{path}", data, timeout_s=120)

    await send("update", "sys/mounts/transit", type="transit")
    await send("update", "transit/restore/k", **to_backup(policy))
    largest = {}
    while not (response := await send("read", "transit/backup/k")).warnings:
        largest = response.data
        await send("update", "transit/keys/k/rotate")
    assert "too large to restore" in response.warnings[0]
    assert 2**20 < len(largest["backup"]) <= BACKUP_BYTES_MAX
    await send("update", "transit/restore/k", **largest, force=True)


async def test_backup_of_an_imported_key_in_counter_mode_warns_of_newer_vaults() -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"derived": True, **EXPORTABLE}})
    await node.ask("update", "transit/restore/copy", to_backup(await read_policy(node) | {"kdf": 0, "Imported": True}))
    assert not (await node.respond("read", "transit/backup/k")).warnings
    assert "HKDF" in (await node.respond("read", "transit/backup/copy")).warnings[0]


async def test_ed25519_public_key_cannot_be_derived() -> None:
    node = await mounted_node(TransitEngine(), {"keys/k": {"type": "ed25519", **EXPORTABLE}})
    policy = await read_policy(node)
    policy["keys"]["1"]["key"] = None
    with pytest.raises(InvalidArgument, match="needs the private key"):
        await node.ask("update", "transit/restore/copy", to_backup(policy | {"derived": True, "kdf": 1}))
