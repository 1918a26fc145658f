"""The requests in `support/vault/transit_requests.txt` return the same statuses and fields as in Vault 1.21.4.

`support/vault/vault_transit.py` recorded Vault's responses.
"""

import asyncio
import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.gateway import vault_json_response
from support.vault.vault_transit import GOLDEN, answers

from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import InvalidArgument

DIFFERENT = {
    "POST hmac/h",  # Vault's has `valid`, which means nothing there
}


async def ask(node: CoreNode, method: str, path: str, data: dict[str, Any] | None) -> tuple[int, Any]:
    body = b"" if data is None else json.dumps(data).encode()
    return await vault_json_response(node.core.handle, method, f"transit/{path}", body, token=node.token)


def test_responses_match_vault() -> None:
    with asyncio.Runner() as runner:
        node = runner.run(CoreNode(engines=[TransitEngine()]).bootstrap())
        runner.run(node.ask("update", "sys/mounts/transit", {"type": "transit"}))
        ours = answers(lambda *request: runner.run(ask(node, *request)))
    theirs = json.loads(GOLDEN.read_text())["answers"]
    different = {our[0] for our, their in zip(ours, theirs, strict=True) if our != their}
    assert different == DIFFERENT


@pytest.mark.vault_mode(False)
async def test_vaults_special_cases_do_not_apply_to_grpc() -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    for name in ("hmac", "rsa-2048", "ecdsa-p256"):
        await node.ask("update", f"transit/keys/{name}", {"type": name})
    assert (await node.ask("read", "transit/export/certificate-chain/ecdsa-p256"))["keys"] == {"1": ""}
    for path, body in (
        ("encrypt/rsa-2048", {"plaintext": "aGk=", "context": "aGk="}),
        ("encrypt/rsa-2048", {"plaintext": None}),
        ("hmac/hmac", {"input": None}),
        ("sign/ecdsa-p256", {"input": "A" * 64, "prehashed": True}),
        ("sign/ecdsa-p256", {"input": "aGk=", "signature_algorithm": "x"}),
        ("verify/rsa-2048", {"input": "aGk=", "signature": "vault:v1:AAAA", "hmac": "vault:v1:AAAA"}),
        ("verify/rsa-2048", {"input": "aGk=", "signature": "vault:v1:AAAA", "prehashed": True}),
    ):
        with pytest.raises(InvalidArgument):
            await node.ask("update", f"transit/{path}", body)
    assert (await node.ask("update", "transit/hash", {"input": "aGk=", "format": None}))["sum"]


@pytest.mark.parametrize("options", [{}, {"hash_algorithm": "none", "signature_algorithm": "pkcs1v15"}])
async def test_ecdsa_covers_no_truncated_message(options: dict[str, str]) -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/a", {"type": "ecdsa-p256"})
    start, message = ({"input": "A" * size, "prehashed": True, **options} for size in (64, 100))
    signature = (await node.respond("update", "transit/sign/a", start, vault_api=True)).data["signature"]
    for path, data in (("sign", message), ("verify", message | {"signature": signature})):
        with pytest.raises(InvalidArgument, match="only the first 256 bits"):
            await node.respond("update", f"transit/{path}/a", data, vault_api=True)


async def test_undeclared_fields_of_batch_items_are_ignored() -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    await node.ask("update", "transit/keys/signer", {"type": "ed25519"})

    async def result(path: str, **item: Any) -> Any:
        _, response = await ask(node, "POST", path, {"batch_input": [{**item, "row": 7}]})
        return response["data"]["batch_results"][0]

    signature = (await result("sign/signer", input="aGk=", key_version=1))["signature"]
    assert (await result("verify/signer", input="aGk=", signature=signature))["valid"]
    assert (await result("hmac/signer", input="aGk="))["hmac"]
    ciphertext = (await result("encrypt/cipher", plaintext="aGk="))["ciphertext"]
    ciphertext = (await result("rewrap/cipher", ciphertext=ciphertext))["ciphertext"]
    assert (await result("decrypt/cipher", ciphertext=ciphertext))["plaintext"] == "aGk="
