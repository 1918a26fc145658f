"""Uses the state that `tests/released/data-0b0592b6.tar.gz` has in addition to the kinds in `released/level_4.py`.

The namespace `shop` is an Azure vault with purge protection.
"""

import base64
import json
import ssl
import time
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.serialization import load_pem_private_key, pkcs12
from support.clients.websocket_client import open_websocket
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import ca_hierarchy, level_4, transit_keys
from support.released.level_2 import PLAIN
from support.released.state import FIRST_EXPIRY_S

AZURE_DOMAIN = "vault.example.com"
"""The audience of the archive's bearer tokens. It is used only in the Host header."""

MANAGED = "shop/pki/managed"

check_primary = level_4.check_primary


def call_vault(node: Node, method: str, path: str, body: Any = None, *, token: str = "", status: int = 200) -> Any:
    """Call the vault through Azure's API, and expect a status."""
    headers = {"Authorization": f"Bearer {token or node.token}", "Host": f"shop.{AZURE_DOMAIN}"}
    actual, content = node.http(method, f"/{path}?api-version=7.5", body, headers=headers)
    assert actual == status, (method, path, content)
    return content


def read_attention(node: Node, prefix: str, after: str = "") -> dict[str, str]:
    """Return the reason for each path that needs attention."""
    page = node.read(f"sys/attention?prefix={prefix}&after={after}")
    rest = read_attention(node, prefix, page["next"]) if page["next"] else {}
    return {item["path"]: item["reason"] for item in page["items"]} | rest


def check_filtered_list(node: Node, token: str) -> None:
    path = "/v1/payments/metadata/"
    assert len(node.ok("LIST", path)["keys"]) > 1
    assert node.ok("LIST", path, headers={"X-Vault-Token": token})["keys"] == ["after"]


def check_subscription_has_only_deletions(node: Node, token: str) -> None:
    url = f"wss://127.0.0.1:{node.port}/v1/sys/events/subscribe/kv*?json=true"
    with open_websocket(url, token, ssl.create_default_context(cafile=node.ca)) as events:
        node.write("secret/data/events/app", data={"password": "pw"})
        node.ok("DELETE", "/v1/secret/data/events/app")
        first = json.loads(events.receive())
    assert first["data"]["event_type"] == "kv-v2/data-delete"


def check_deadline_index(node: Node) -> None:
    call_vault(node, "PUT", "secrets/soon", {"value": "new", "attributes": {"exp": int(time.time()) + 3600}})
    assert read_attention(node, "shop/secret/") == {
        "shop/secret/metadata/ended": "expired",
        "shop/secret/metadata/soon": "expiring",
    }


def check_vault_guarantees(node: Node) -> None:
    written = call_vault(node, "PUT", "secrets/db", {"value": "new"})
    assert written["attributes"]["recoveryLevel"] == "Recoverable"
    assert written["attributes"]["recoverableDays"] == 80
    assert node.rejects("POST", "shop/secret/destroy/db", versions=[1])
    assert node.read("shop/secret/data/db?version=1")["data"] == {"value": "1"}, "the oldest of 13 versions was lost"
    assert node.rejects("POST", "shop/transit/keys/noticed/config", exportable=True)
    assert node.rejects("DELETE", "shop/sys/mounts/pki")


def check_deleted_key(node: Node, ciphertext: str) -> None:
    assert node.rejects("POST", "shop/transit/keys/gone"), "the name is not reserved"
    assert node.rejects("DELETE", "shop/transit/deleted/gone"), "purge protection has no effect"
    node.write("shop/transit/recover/gone")
    assert node.write("shop/transit/decrypt/gone", ciphertext=ciphertext)["plaintext"] == PLAIN


def check_notify_action(node: Node) -> None:
    policy = call_vault(node, "GET", "keys/noticed/rotationpolicy")
    triggers = {entry["action"]["type"]: entry["trigger"] for entry in policy["lifetimeActions"]}
    assert triggers["Notify"] == {"timeBeforeExpiry": "P20D"}


def check_managed_identity(node: Node, own_tenant: str, other_tenant: str) -> None:
    call_vault(node, "GET", "secrets/db", token=own_tenant)
    call_vault(node, "DELETE", "secrets/db", token=own_tenant, status=403)
    call_vault(node, "GET", "secrets/db", token=other_tenant, status=401)


def check_network_rules(node: Node) -> None:
    for path in ("shop/secret/data/db", "shop/transit/keys/noticed", f"{MANAGED}/certificates/web/1"):
        assert node.accepts("GET", f"/v1/{path}"), path
        assert node.http("GET", f"/v1/{path}", source="127.0.1.1")[0] == 403, path


def check_certificate_versions(node: Node) -> None:
    """Each version keeps its format and export rule when a sixth is added."""
    node.write(f"{MANAGED}/certificates/web", months=1)
    key_loaders = {
        1: lambda value: load_pem_private_key(value.encode(), None),
        2: lambda value: pkcs12.load_pkcs12(base64.b64decode(value), b"").key,
    }
    for number, load_key in key_loaders.items():
        exported = node.read(f"{MANAGED}/private/web/{number}")
        certificate = x509.load_pem_x509_certificate(exported["certificate"].encode())
        assert load_key(exported["value"]).public_key() == certificate.public_key()
    for number in (3, 4, 5, 6):  # 4 is disabled, and the others are not exportable
        assert node.http("GET", f"/v1/{MANAGED}/private/web/{number}")[0] == 400, number


def check_deleted_pending_certificate(node: Node, csr: str) -> None:
    signed = node.write("pki/sign/web", csr=csr, ttl="1h")
    node.write(f"{MANAGED}/recover/pending")
    node.write(f"{MANAGED}/merge/pending", certificates=signed["certificate"])
    assert node.read(f"{MANAGED}/private/pending/1")["value"]


def check_revocation_queues(node: Node) -> None:
    eventually((node.root / "revoked/explicit").exists, "the revocation of the revoked token's lease is retried")
    eventually((node.root / "revoked/expired").exists, "the revocation of the expired lease is retried")


def check(node: Node, facts: dict[str, Any]) -> None:
    level_4.check(node, facts)
    transit_keys.check(node, facts["crypto"])
    check_deadline_index(node)
    check_vault_guarantees(node)
    check_notify_action(node)
    check_network_rules(node)
    if time.time() < FIRST_EXPIRY_S:
        ca_hierarchy.check(node, facts["hierarchy"])
        check_filtered_list(node, facts["narrow"]["filtered"])
        check_subscription_has_only_deletions(node, facts["narrow"]["subscriber"])
        check_deleted_key(node, facts["vault"]["ciphertext"])
        check_managed_identity(node, *facts["vault"]["bearers"])
        check_certificate_versions(node)
        check_deleted_pending_certificate(node, facts["vault"]["csr"])
    check_revocation_queues(node)
