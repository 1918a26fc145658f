"""Uses the cluster in `tests/released/data-40ccea7c.tar.gz` that restored an earlier snapshot of itself.

It has keys to adopt, recover and retire. Its root key was rotated after the restore.
"""

import time
from typing import Any

from support.processes.http_node import Node
from support.released.level_2 import PLAIN
from support.released.level_3 import is_valid
from support.released.state import CARD, FIRST_EXPIRY_S, code

_RETAINED_SECRETS = 300


def read_differences(node: Node) -> list[dict[str, Any]]:
    return node.read("sys/restore-repair")["differences"]


def check_retained_keyring(node: Node) -> None:
    """The data key of these secrets was dropped before the restore, and most still await their re-encryption."""
    for number in range(_RETAINED_SECRETS):
        assert node.read(f"secret/data/old/{number}")["data"] == {"v": number}


def check_adopted_totp_key(node: Node, url: str) -> None:
    assert node.rejects("GET", "totp/code/late"), "an adopted key generates codes"
    assert node.write("totp/code/late", code=code(url))["valid"]


def check_repair(node: Node, facts: dict[str, Any]) -> None:
    differences = read_differences(node)
    assert sorted([one["action"], one["path"]] for one in differences) == facts["steps"]
    assert is_valid(node, facts["token"])
    (colliding,) = {one["id"] for one in differences if one["action"] == "recover"}
    node.write("sys/restore-repair/apply", ids=[colliding], recover_as="recovered")
    remaining = list(dict.fromkeys(one["id"] for one in read_differences(node)))
    node.write("sys/restore-repair/apply", ids=remaining, adopt_keys=True, retire_revived=True)
    assert read_differences(node) == []
    assert not is_valid(node, facts["token"])


def check_repaired_keys(node: Node, facts: dict[str, Any]) -> None:
    node.write("transit/versions/recovered/2", enabled=True)
    for name, ciphertext in facts["ciphertexts"].items():
        key = "recovered" if name == "colliding" else name
        assert node.write(f"transit/decrypt/{key}", ciphertext=ciphertext)["plaintext"] == PLAIN, name
    assert node.rejects("POST", "transit/encrypt/deleted", plaintext=PLAIN), "a retired key encrypts"
    assert node.read("ssh/config/ca")["public_key"].strip() == facts["ssh"].strip()
    node.write("transform/role/pay", transformations="late")
    assert node.write("transform/decode/pay", value=facts["encoded"])["decoded_value"] == CARD


def check(node: Node, facts: dict[str, Any]) -> None:
    check_retained_keyring(node)
    assert node.read("sys/audit")["nothing/"]["options"]["file_path"] == "discard"
    check_adopted_totp_key(node, facts["totp"])
    if time.time() < FIRST_EXPIRY_S:
        check_repair(node, facts)
        check_repaired_keys(node, facts)
