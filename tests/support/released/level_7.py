"""Uses the state in `tests/released/data-75fd0783.tar.gz`, which has only the kinds that 0.8.0 added."""

import time
from pathlib import Path
from typing import Any

from cryptography.hazmat.primitives.serialization import load_ssh_public_identity, load_ssh_public_key
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released.level_2 import DR, PLAIN, generate_operation_token
from support.released.level_3 import is_valid
from support.released.rewound import read_differences
from support.released.state import FIRST_EXPIRY_S

_UNSENT = {
    "sys/policies/acl/new": "conflict",
    "sys/policies/acl/edited": "conflict",
    "auth/late/users/new": "conflict",
    "sys/network-rules/rule/removed": "conflict",
}
"""Without its creation time, a removed rule would be blocked."""


def check_timeline(node: Node, facts: dict[str, Any]) -> None:
    """At each of the recorded times, the current version was not the newest one."""

    def restore(path: str, at: str, **options: Any) -> dict[str, Any]:
        (result,) = node.write("sys/kv/restore", path=path, at=at, snapshot="none", **options)["results"]
        return result

    assert restore("secret/busy", facts["forgotten"], preview=True)["notes"], "a forgotten time counts as known"
    aws = node.aws(facts["access_key"])
    for current in facts["current"]:
        result = restore(current["path"], current["at"])
        assert result["from_version"] == current["from_version"]
        assert not result["notes"]
        assert aws.get_secret_value(SecretId=current["path"].removeprefix("secret/"))["SecretString"] == "one"


def check_large_entity(node: Node, facts: dict[str, Any]) -> None:
    entity = facts["large"]
    assert node.read(f"identity/entity/id/{entity['id']}")["group_ids"] == entity["groups"]
    assert node.accepts("GET", "/v1/secret/data/store/top", headers={"X-Vault-Token": entity["token"]})


def check_first_issuer(node: Node, facts: dict[str, Any]) -> None:
    """It is the default until the first choice."""
    signed = node.write("hosts/issue/ops", key_type="ed25519", ttl="1h")["signed_key"]
    certificate = load_ssh_public_identity(signed.strip().encode())
    assert certificate.signature_key() == load_ssh_public_key(facts["ssh"].encode())
    assert [node.http("POST", "/v1/hosts/config/ca", {"key_type": "ed25519"})[0] for _ in range(2)] == [200, 400]


def check(node: Node, facts: dict[str, Any]) -> None:
    check_first_issuer(node, facts)
    if time.time() < FIRST_EXPIRY_S:
        check_timeline(node, facts)
        check_large_entity(node, facts)


def check_unsent_changes(node: Node, promoted: Node, keys_file: Path) -> None:
    """The old primary follows its promoted secondary, which has deleted a policy that the old primary had edited."""
    promoted.ok("DELETE", "/v1/sys/policies/acl/edited")
    node.write(f"{DR}/primary/demote")
    node.write(
        f"{DR}/secondary/update-primary",
        token=promoted.write(f"{DR}/primary/secondary-token", id="london")["token"],
        dr_operation_token=generate_operation_token(node, keys_file),
        skip_safety_copy=True,
    )
    eventually(
        lambda: node.read(f"{DR}/status").get("whole") and node.accepts("GET", f"/v1/{DR}/unsent"),
        "the old primary follows",
    )
    listed = {change["path"]: change["status"] for change in node.read(f"{DR}/unsent?limit=1000")["changes"]}
    assert {path: listed.get(path) for path in _UNSENT} == _UNSENT
    node.write(f"{DR}/unsent", path="auth/late", force=True, confirm=True)
    assert promoted.write("auth/late/login/new", password="pw-7")["client_token"]


def check_second_restore(node: Node, snapshot: Path, facts: dict[str, Any]) -> None:
    """The cluster has restored a snapshot and repaired a part. Its records of that decide the next repair's steps."""

    def read_steps() -> list[list[str]]:
        return sorted([one["action"], one["path"]] for one in read_differences(node))

    repair = "operator", "raft", "snapshot", "repair", "-yes"
    assert "cannot know" in node.run(*repair, "-dry-run"), "the release has stored no list of undone changes"
    node.run("operator", "raft", "snapshot", "restore", "-yes", "-skip-safety-copy", str(snapshot))
    steps = facts[snapshot.stem]
    assert read_steps() == steps
    oldest_first = sorted(read_differences(node), key=lambda one: -one["age"])
    ids = dict.fromkeys(one["id"] for one in oldest_first if one["action"] != "manual")
    node.write("sys/restore-repair/apply", ids=list(ids), adopt_keys=True, retire_revived=True)
    assert read_steps() == [[action, path] for action, path in steps if action == "manual"]
    assert not any(is_valid(node, token) for token in facts["tokens"])
    for key, ciphertext in facts["ciphertexts"].items():
        assert node.write(f"transit/decrypt/{key}", ciphertext=ciphertext)["plaintext"] == PLAIN, key
    assert "cannot know" in node.run(*repair, "-keep-restored", "-prefix=transit")
    assert "cannot know" not in node.run(*repair, "-keep-restored")
