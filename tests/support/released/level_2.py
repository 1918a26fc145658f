"""Uses the state that `tests/released/data-f4381824.tar.gz` has in addition to the kinds in `released/state.py`."""

import base64
import json
import time
from pathlib import Path
from typing import Any

import pytest
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import state as released_state

PLAIN = base64.b64encode(b"plain text 2").decode()
DR = "sys/replication/dr"
CBC = {"algorithm": "A256CBCPAD", "iv": base64.b64encode(bytes(16)).decode()}


def check_keys(node: Node, facts: dict[str, Any]) -> None:
    values = [node.read(f"payments/data/{name}")["data"]["key"] for name in ("before", "after")]
    assert values == ["old root", "new root"]
    assert node.http("GET", "/v1/old-kv/data/app", headers={"X-Vault-Token": facts["void_batch_token"]})[0] == 403
    assert node.write("transit/jose/decrypt/aes", value=facts["cbc"], **CBC)["value"] == PLAIN
    assert len(node.read(f"identity/entity/id/{facts['entity']}")["group_ids"]) == 70


def check_moved_and_restored_secrets(node: Node, facts: dict[str, Any]) -> None:
    assert [node.read(f"payments/data/to/db?version={n}")["data"]["v"] for n in (1, 2)] == ["1", "2"]
    assert node.read("payments/metadata/to/db")["custom_metadata"] == {"owner": "a"}
    assert node.http("GET", "/v1/secret/metadata/from/db")[0] == 404
    assert [node.read(f"secret/data/undone?version={n}")["data"]["v"] for n in (1, 2, 3)] == ["good", "bad", "good"]


def check_imported_secrets(node: Node, facts: dict[str, Any]) -> None:
    assert node.read("sys/import")["state"] == "active"
    assert [node.read(f"old-kv/data/app?version={n}")["data"]["password"] for n in (1, 2)] == ["old-1", "old-2"]
    assert node.write("old-transit/decrypt/k", ciphertext=facts["imported"]["ciphertext"])["plaintext"] == PLAIN


def check_imported_credentials(node: Node, facts: dict[str, Any]) -> None:
    def status(method: str, token: str) -> int:
        return node.http(method, "/v1/old-kv/data/app", headers={"X-Vault-Token": token})[0]

    imported = facts["imported"]
    assert node.http("POST", "/v1/auth/old-users/login/user2", {"password": "wrong"}, headers={})[0] == 400
    node.ok("DELETE", "/v1/identity/mfa/login-enforcement/people")  # this user has no second factor
    password = ("old-users/login/user2", {"password": "pw-2"})
    logins = [password, password, ("old-apps/login", imported["approle"])]  # the first replaces the bcrypt hash
    issued = [node.ok("POST", f"/v1/auth/{path}", body, headers={})["client_token"] for path, body in logins]
    for token in (*imported["tokens"], *issued):
        assert (status("GET", token), status("DELETE", token)) == (200, 403)
    token, accessor = next(iter(imported["tokens"].items()))
    assert node.ok("GET", "/v1/cubbyhole/note", headers={"X-Vault-Token": token}) == {"a": "1"}
    node.write("auth/token/revoke-accessor", accessor=accessor)
    assert status("GET", token) == 403


def check(node: Node, facts: dict[str, Any]) -> None:
    released_state.check(node, facts)
    for part in (check_keys, check_moved_and_restored_secrets, check_imported_secrets):
        part(node, facts)
    if time.time() < released_state.FIRST_EXPIRY_S:
        check_imported_credentials(node, facts)


def check_primary(node: Node) -> None:
    status = node.read(f"{DR}/status")
    assert (status["mode"], status["known_secondaries"]) == ("primary", ["paris"])
    assert node.read("sys/replication/performance/primary/paths-filter/rome")["paths"] == ["payments/"]


def check_erasure_log(node: Node, facts: dict[str, Any], snapshot: Path) -> None:
    """A destroyed value is restored from a snapshot only with `-recover-destroyed`."""
    node.ok("DELETE", "/v1/secret/metadata/erased")
    restore = ("kv", "restore", "-yes", f"-at={facts['erased_at']}", f"-snapshot={snapshot}")
    with pytest.raises(AssertionError):
        node.run(*restore, "secret/erased")
    assert node.http("GET", "/v1/secret/data/erased")[0] == 404
    node.run(*restore, "-recover-destroyed", "secret/erased")
    assert node.read("secret/data/erased")["data"] == {"v": "1"}


def generate_operation_token(node: Node, keys_file: Path) -> str:
    generate = ("operator", "generate-root")
    otp = node.run(*generate, "-dr-token", "-generate-otp").strip()
    node.run(*generate, "-dr-token", "-init", f"-otp={otp}")
    for key in json.loads(keys_file.read_text())["keys"][:2]:
        output = node.run(*generate, "-dr-token", "-", stdin=key)
    encoded = output.split("Encoded Token:")[1].split()[0]
    return node.run(*generate, f"-decode={encoded}", f"-otp={otp}").strip()


def promote(node: Node, keys_file: Path) -> None:
    """Promote a DR secondary with the commands and routes of 0.3.0."""
    body = {"dr_operation_token": generate_operation_token(node, keys_file)}
    eventually(lambda: node.accepts("POST", f"/v1/{DR}/secondary/promote-dry-run", body), "the readiness check passes")
    node.write(f"{DR}/secondary/promote", **body)
