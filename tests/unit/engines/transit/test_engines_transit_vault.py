"""Ciphertexts, signatures and HMACs from Vault 1.21.4 stay valid after a backup restore or key import.

`support/vault/vault_transit.py` generated `support/vault/vault_transit.json` by running Vault.
"""

import base64
import itertools
import json
from collections.abc import Iterator
from typing import Any

import msgspec
import pytest
from support.node.core_node import CoreNode
from support.node.transit import exported_as, imported
from support.vault.vault_transit import GOLDEN, KEYS, TEXT, uses

from holdfast.engines.transit import TransitEngine
from holdfast.engines.transit.backup_format import decode_backup, encode_backup
from holdfast.engines.transit.keyring import Key
from holdfast.proto.errors import InvalidArgument

MADE = json.loads(GOLDEN.read_text())["keys"]


async def transit() -> CoreNode:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    return node


def genuine(answer: Any) -> bool:
    return answer in ({"plaintext": TEXT}, {"valid": True})


@pytest.mark.parametrize("name", KEYS)
async def test_vault_output_is_accepted_after_backup_restore(name: str) -> None:
    node = await transit()
    await node.ask("update", f"transit/restore/{name}", {"backup": MADE[name]["backup"]})
    for made in MADE[name]["made"]:
        assert genuine(await node.ask("update", f"transit/{made['path']}/{name}", made["data"])), made
    assert (await node.ask("read", f"transit/keys/{name}"))["latest_version"] == 2


async def test_vault_output_is_accepted_after_key_import() -> None:
    """Convergent keys cannot be imported, as in Vault. HMACs of other key types are omitted: their key is separate."""
    node = await transit()
    public = (await node.ask("read", "transit/wrapping_key"))["public_key"]
    for name in (name for name in KEYS if "convergent" not in name):
        await node.ask("update", f"transit/restore/there-{name}", {"backup": MADE[name]["backup"]})
        exported = await node.ask("read", f"transit/export/{exported_as(KEYS[name]['type'])}/there-{name}/1")
        wanted = {"type": KEYS[name]["type"], "derived": KEYS[name].get("derived", False)}
        wrapped = imported(exported["keys"]["1"], public)
        await node.ask("update", f"transit/keys/{name}/import", {**wanted, "ciphertext": wrapped})
        for made in MADE[name]["made"]:
            if "hmac" not in made["data"] or name == "hmac":
                assert genuine(await node.ask("update", f"transit/{made['path']}/{name}", made["data"])), made


@pytest.mark.parametrize("name", [name for name in KEYS if "convergent" in name])
async def test_convergent_ciphertexts_match_vault(name: str) -> None:
    node = await transit()
    await node.ask("update", f"transit/restore/{name}", {"backup": MADE[name]["backup"]})
    made = [one["data"]["ciphertext"] for one in MADE[name]["made"] if "ciphertext" in one["data"]]
    members = [data for does, _, data, _ in uses(name) if does == "encrypt"]
    for data, ciphertext in zip(members, made, strict=True):
        answer = await node.ask("update", f"transit/encrypt/{name}", {**data, "key_version": 1})
        assert answer == {"ciphertext": ciphertext, "key_version": 1}


@pytest.mark.parametrize("name", KEYS)
async def test_backup_of_restored_key_matches_vault_backup(name: str) -> None:
    """This lets Vault restore our backups, as `tests/integration/engines/test_transit_against_vault.py` verifies."""
    node = await transit()
    await node.ask("update", f"transit/restore/{name}", {"backup": MADE[name]["backup"]})
    answer = await node.ask("read", f"transit/backup/{name}")
    ours, theirs = (json.loads(base64.b64decode(text)) for text in (answer["backup"], MADE[name]["backup"]))
    for policy in (ours["policy"], theirs["policy"]):
        for changing in ("backup_info", "restore_info"):
            policy.pop(changing)
    for backup in (ours, theirs):
        for entry in [*backup["policy"]["keys"].values(), *backup["archived_keys"]["keys"]]:
            entry["time"] = entry["time"][:26]  # nanoseconds are not stored
    assert ours["archived_keys"] == theirs["archived_keys"]
    assert ours["policy"].items() <= {"key_size": 0, **theirs["policy"]}.items()


ODD = (None, "", "x", "AAAA", -1, 0, 3, 2**70, 1.5, True, [], {}, ["x"], {"x": 1})


def changed(value: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Generate variants of a document, each with one invalid or missing part and that part's location."""
    inner = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for name, part in list(inner):
        for odd in ODD:
            value[name] = odd
            yield (*path, name, odd)
        value[name] = part
        yield from changed(part, (*path, name))
        if isinstance(value, dict):
            del value[name]
            yield (*path, name)
            value[name] = part


@pytest.mark.parametrize("name", ["convergent-aes256-gcm96", "ecdsa-p256", "ed25519", "rsa-2048", "hmac"])
def test_backup_that_was_tampered_with_is_rejected_or_gives_a_key_that_works(name: str) -> None:
    backup = json.loads(base64.b64decode(MADE[name]["backup"]))
    backup["archived_keys"]["keys"] = []  # one version is enough, and it is among the policy's keys
    del backup["policy"]["keys"]["1"]
    for oldest in ("min_available_version", "min_decryption_version", "min_encryption_version"):
        backup["policy"][oldest] = 2
    taken = 0
    # An RSA private key takes 10 ms to parse and has no special cases, so it gets every fourth variant.
    for where in itertools.islice(changed(backup), 0, None, 4 if name.startswith("rsa") else 1):
        try:
            named, key, material = decode_backup(base64.b64encode(json.dumps(backup).encode()).decode(), "id")
        except InvalidArgument:
            continue
        taken += 1
        assert key.versions.keys() == material.keys(), where
        assert isinstance(encode_backup(named, key, material), str), where
        assert msgspec.msgpack.decode(msgspec.msgpack.encode(key), type=Key) == key, where
    assert taken
