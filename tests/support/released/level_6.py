"""Uses the state that `tests/released/data-40ccea7c.tar.gz` has in addition to the kinds in `released/level_5.py`."""

import time
from typing import Any

import jwt
from cryptography.hazmat.primitives.serialization import load_ssh_public_identity, load_ssh_public_key
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import RELEASED, level_5, sharded_revocations
from support.released.level_2 import PLAIN
from support.released.state import CARD, FIRST_EXPIRY_S

_CARD_DIGITS = CARD.replace("-", "")

check_primary = level_5.check_primary


def add_buckets_plugin(node: Node) -> None:
    """The plugin's removals fail until `allow_removals` is called."""
    node.add_plugin("buckets:BucketsEngine", RELEASED / "plugins", REMOVED_BUCKETS=str(node.root / "removed"))


def read_obligations(node: Node) -> dict[str, str]:
    """Return the state of each of the plugin's obligations."""
    items = node.read("sys/leases/obligations")["items"]
    return {f"{item['mount']} {item['object']}": item["state"] for item in items if "buckets" in item["mount"]}


def allow_removals(node: Node) -> None:
    """Repair the external system, and retry the disabled mount's removal. The enabled mount retries by itself."""
    (node.root / "removed").mkdir()
    node.write("sys/leases/revoke-prefix/buckets-disabled/obligations")


def check_removals(node: Node) -> None:
    """Each removal uses its mount's password, and the abandoned one never runs."""
    eventually(
        lambda: list(read_obligations(node).values()) == ["left_in_place"], "the buckets are removed", 240, every_s=1
    )
    passwords = {file.name: file.read_text() for file in node.root.glob("removed/*")}
    assert passwords == {"enabled": "pw-enabled", "disabled": "pw-disabled"}


def check_ssh_issuers(node: Node, public_keys: dict[str, str]) -> None:
    request = {"key_type": "ed25519", "ttl": "1h"}
    for name in ("old", "new"):
        signed = node.write(f"hosts/issue/{name}", **request)["signed_key"]
        certificate = load_ssh_public_identity(signed.strip().encode())
        certificate.verify_cert_signature()
        assert certificate.signature_key() == load_ssh_public_key(public_keys[name].encode()), name
    assert node.rejects("POST", "hosts/issue/off", **request), "a disabled issuer signs"


def check_denial_of_former_names(node: Node, tokens: dict[str, str]) -> None:
    statuses = {
        name: node.http("GET", "/v1/secret/data/denied", headers={"X-Vault-Token": token})[0]
        for name, token in tokens.items()
    }
    assert statuses == {"renamed": 403, "merged": 403, "allowed": 200}


def check_local_alias(node: Node, login: dict[str, str], entity_id: str) -> None:
    assert node.ok("POST", "/v1/auth/site/login", login, headers={})["entity_id"] == entity_id
    assert [alias["local"] for alias in node.read(f"identity/entity/id/{entity_id}")["aliases"]] == [True]


def check_rotated_oidc_key_outlives_its_token(node: Node, id_token: str) -> None:
    """The key's `verification_ttl` and the role's TTL are now one second, so only the stored expiry keeps the key."""
    node.write("identity/oidc/key/brief/rotate")
    time.sleep(3)
    keys = jwt.PyJWKSet(node.read("identity/oidc/.well-known/keys")["keys"])
    key = keys[jwt.get_unverified_header(id_token)["kid"]]
    jwt.decode(id_token, key, ["ES256"], options={"verify_aud": False})


def check_transit_keys(node: Node, facts: dict[str, Any]) -> None:
    assert node.write("transit/verify/verifier", input=PLAIN, signature=facts["signature"])["valid"]
    request = {"ciphertext": facts["counter"], "context": PLAIN}
    assert node.write("transit/decrypt/counter", **request)["plaintext"] == PLAIN
    assert node.http("POST", "/v1/transit/decrypt/hkdf", request)[0] == 400, "the counter mode has no effect"
    duplicates = [path for path, reason in level_5.read_attention(node, "transit/").items() if reason == "duplicate"]
    assert duplicates == ["transit/keys/original"], "the dismissal has no effect"


def check_withheld_keys(node: Node) -> None:
    statuses = [node.http("GET", f"/v1/{level_5.MANAGED}/private/withheld/{number}")[0] for number in (1, 2)]
    assert statuses == [400, 200]


def check_template_history(node: Node, encoded: str) -> None:
    """Only the history has the pattern with which the value was encoded."""
    assert node.rejects("POST", "formats/template/digits", pattern=r"(\d{16})"), "the history has no effect"
    node.write("formats/template/digits", pattern=r"(\d{12})\d{4}")
    assert node.write("formats/decode/pay", value=encoded)["decoded_value"] == _CARD_DIGITS
    assert node.rejects("POST", "formats/encode/pay", value=_CARD_DIGITS), "decode_only has no effect"


def check_settings(node: Node) -> None:
    assert node.read("sys/config/vault-mode")["enabled"], "the record with `omits_unset` was not read"
    assert node.rejects("GET", "totp/code/off"), "a disabled TOTP key works"


def check(node: Node, facts: dict[str, Any]) -> None:
    own = facts["level6"]
    assert read_obligations(node) == own["obligations"]
    allow_removals(node)  # first, because the enabled mount retries only once a minute
    level_5.check(node, facts)
    check_settings(node)
    check_ssh_issuers(node, own["ssh"])
    check_local_alias(node, own["role"], own["local_entity"])
    check_transit_keys(node, own)
    check_template_history(node, own["encoded"])
    if time.time() < FIRST_EXPIRY_S:
        sharded_revocations.check(node, own)
        check_denial_of_former_names(node, own["tokens"])
        check_rotated_oidc_key_outlives_its_token(node, own["id_token"])
        check_withheld_keys(node)
    check_removals(node)
