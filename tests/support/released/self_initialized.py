"""Uses the cluster in `tests/released/data-0b0592b6.tar.gz` that initialized itself and then restored a snapshot."""

import hashlib
import time
from pathlib import Path
from typing import Any

from support.processes.http_node import Node
from support.processes.running import eventually, eventually_passes
from support.released.level_2 import PLAIN
from support.released.level_4 import add_accounts_plugin, recording_valkey
from support.released.level_5 import read_attention
from support.released.state import FIRST_EXPIRY_S

_EXPIRED_TOKENS = 120
_REQUESTS = [
    {"name": "mount", "path": "sys/mounts/repeated", "data": {"type": "kv"}},
    {"name": "method", "path": "sys/auth/repeated", "data": {"type": "userpass"}},
]
"""An initialized cluster must not run them."""


class SelfInitializedNode(Node):
    """A node that its `age` seal unseals. archive: the cluster's extracted directory."""

    def __init__(self, root: Path, archive: Path) -> None:
        super().__init__(root, archive / "data")
        self.archive = archive
        add_accounts_plugin(self, archive / "revoked")
        identity = archive / "identity"
        identity.chmod(0o600)
        provider = {"type": "age", "identity_file": str(identity)}
        holders = [file.as_uri() for file in sorted(archive.glob("holder-*.asc"))]
        self.configure(
            seal={"providers": {"dev": provider}, "provider_keys": {"dev": {}}, "on_quorum_return": "auto"},
            initialize={"pgp_keys": holders, "threshold": 2, "requests": _REQUESTS},
        )

    def open(self) -> None:
        eventually(lambda: self.accepts("GET", "/v1/sys/health"), "the provider unseals the node")
        self.token = self.write("auth/userpass/login/admin", password="pw-5")["client_token"]

    def revoked_accounts(self, pattern: str = "*") -> set[str]:
        return {file.name for file in (self.archive / "revoked").glob(pattern)}


def read_findings(node: Node) -> list[dict[str, Any]]:
    return node.read("sys/restore-repair")["findings"]


def check_restore_repair(node: SelfInitializedNode, facts: dict[str, Any]) -> None:
    def repair() -> None:
        response = node.write("sys/restore-repair/apply", ids=[finding["id"] for finding in read_findings(node)])
        assert read_findings(node) == [], response

    later_accounts = {"late", "unmounted"}
    assert sorted([finding["action"], finding["path"]] for finding in read_findings(node)) == facts["findings"]
    assert read_attention(node, "database/")["database/static-roles/app"] == "restored"
    assert later_accounts.isdisjoint(node.revoked_accounts())
    with recording_valkey(GETUSER=b"*0") as commands:
        eventually_passes(repair, "every finding is repaired")
        assert later_accounts <= node.revoked_accounts()
        assert node.read("database/static-creds/app")["password"] == facts["password"]
        commands.clear()
        node.write("database/rotate-role/app")
    digests = [hashlib.sha256(word.encode()).hexdigest() for command in commands for word in command]
    assert facts["root_hash"].removeprefix("#") in digests, "the node did not log in with the later root password"


def check_backup_from_after_the_snapshot(node: Node, facts: dict[str, Any]) -> None:
    node.write("transit/sealed-restore", backup=facts["backup"])
    assert node.write("transit/decrypt/late", ciphertext=facts["ciphertext"])["plaintext"] == PLAIN


def check_encrypted_unseal_keys(node: SelfInitializedNode, facts: dict[str, Any]) -> None:
    output = node.run("operator", "unseal-keys", f"-snapshot={node.archive / 'state.hfsnap'}")
    for key in facts["encrypted"]["keys"]:
        assert key.strip() in output
    node.write("sys/seal")
    assert node.read("sys/seal-status")["sealed"]
    assert facts["encrypted"].items() <= node.ok("GET", "/v1/sys/init/keys", headers={}).items()
    node.unseal(node.archive / "keys.json")


def check(node: SelfInitializedNode, facts: dict[str, Any]) -> None:
    eventually(lambda: len(node.revoked_accounts("swept-*")) == _EXPIRED_TOKENS, "the expired tokens lose their leases")
    check_backup_from_after_the_snapshot(node, facts)
    if time.time() < FIRST_EXPIRY_S:
        check_restore_repair(node, facts)
        check_encrypted_unseal_keys(node, facts)
    assert "repeated/" not in node.read("sys/mounts")
