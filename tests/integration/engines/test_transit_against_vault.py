"""Transit keys and their outputs are interoperable with a real Vault in both directions.

The tests that need no Vault are in `tests/unit/engines/transit/test_engines_transit_vault.py`.
"""

from collections.abc import Iterator
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.transit import exported_as, imported
from support.servers.vault_server import TOKEN, vault_server
from support.vault.vault_transit import KEYS, TEXT, ask, uses

from holdfast.engines.transit import TransitEngine


@pytest.fixture(scope="module")
def vault() -> Iterator[Any]:
    """Sends requests to Vault's transit engine."""
    with vault_server() as server:
        server.client.sys.enable_secrets_engine("transit")
        yield lambda method, path, data=None: ask(server.address, TOKEN, method, f"transit/{path}", data)


async def made_here(node: CoreNode, name: str) -> list[tuple[str, dict[str, Any]]]:
    """Return a key with two versions, the outputs of the first version, and their inverse requests."""
    wanted = {**KEYS[name], "exportable": True, "allow_plaintext_backup": True}
    await node.ask("update", f"transit/keys/{name}", wanted, timeout_s=120)  # RSA keys are slow to generate
    made = []
    for does, undoes, data, back in uses(name):
        answer = await node.ask("update", f"transit/{does}/{name}", data)
        results = {k: v for k, v in answer.items() if k in ("ciphertext", "signature", "hmac")}
        made.append((undoes, {**back, **results}))
    await node.ask("update", f"transit/keys/{name}/rotate", timeout_s=120)
    return made


async def test_holdfast_transit_output_is_accepted_by_vault(vault: Any) -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    wrapping_key = vault("GET", "wrapping_key")[1]["data"]["public_key"]
    for name, settings in KEYS.items():
        made = await made_here(node, name)
        backup = (await node.ask("read", f"transit/backup/{name}"))["backup"]
        assert vault("POST", f"restore/{name}", {"backup": backup})[0] == 204, name
        undone = [(name, undoes, data) for undoes, data in made]
        if not settings.get("convergent_encryption"):
            exported = await node.ask("read", f"transit/export/{exported_as(settings['type'])}/{name}/1")
            wanted = {"type": settings["type"], "derived": settings.get("derived", False)}
            wrapped = imported(exported["keys"]["1"], wrapping_key)
            status, answer = vault("POST", f"keys/brought-{name}/import", {**wanted, "ciphertext": wrapped})
            assert status == 204, (name, answer)
            undone += [(f"brought-{name}", *one) for one in made if "hmac" not in one[1] or name == "hmac"]
        for key, undoes, data in undone:
            status, answer = vault("POST", f"{undoes}/{key}", data)
            assert status == 200, (key, undoes, answer)
            assert answer["data"] in ({"plaintext": TEXT}, {"valid": True}), (key, undoes, data)


async def test_keys_exported_from_vault_are_imported(vault: Any) -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    assert vault("POST", "keys/moving", {"exportable": True, "allow_plaintext_backup": True, "derived": True})[0] == 200
    data = {"plaintext": TEXT, "context": TEXT}
    ciphertext = vault("POST", "encrypt/moving", data)[1]["data"]["ciphertext"]
    await node.ask("update", "transit/restore", {"backup": vault("GET", "backup/moving")[1]["data"]["backup"]})
    back = {"ciphertext": ciphertext, "context": TEXT}
    assert await node.ask("update", "transit/decrypt/moving", back) == {"plaintext": TEXT}


async def test_wrapped_keys_are_imported_into_vault(vault: Any) -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    there = vault("GET", "wrapping_key")[1]["data"]["public_key"]
    await node.ask("update", "transit/keys/vault/import", {"type": "rsa-4096", "public_key": there})
    for kind in ("aes256-gcm96", "rsa-2048"):
        await node.ask("update", f"transit/keys/{kind}", {"type": kind, "exportable": True})
        made = await node.ask("update", f"transit/encrypt/{kind}", {"plaintext": TEXT})
        wrapped = (await node.ask("read", f"transit/byok-export/vault/{kind}/latest"))["keys"]["1"]
        assert vault("POST", f"keys/wrapped-{kind}/import", {"type": kind, "ciphertext": wrapped})[0] == 204
        opened = vault("POST", f"decrypt/wrapped-{kind}", {"ciphertext": made["ciphertext"]})[1]
        assert opened["data"] == {"plaintext": TEXT}
