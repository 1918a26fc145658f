"""Uses the state that `tests/released/data-bb27d465.tar.gz` has in addition to the kinds in `released/level_3.py`."""

import contextlib
import json
import socketserver
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError
from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import RELEASED
from support.released import level_3 as released_level_3
from support.released import state as released_state
from support.released.level_3 import is_valid

VALKEY_ADDRESS = ("127.0.5.4", 16379)
"""The address of the archive's deleted connection."""

VALKEY_REPLIES = {
    "GETUSER": b"$-1",
    "DELUSER": b":1",
    "INFO": b"$11\r\nrole:master",
    "SAVE": b"-ERR This instance is not configured to use an ACL file",
}

check_primary = released_level_3.check_primary


def add_accounts_plugin(node: Node, revoked: Path) -> None:
    """revoked: the directory in which the plugin records its revocations."""
    node.add_plugin("accounts:AccountsEngine", RELEASED / "plugins", REVOKED_ACCOUNTS=str(revoked))


@contextlib.contextmanager
def recording_valkey(**other_replies: bytes) -> Iterator[list[list[str]]]:
    """Imitate a server without an ACL file or replicas, and yield the commands that it receives."""
    commands: list[list[str]] = []
    replies = VALKEY_REPLIES | other_replies

    class Handler(socketserver.StreamRequestHandler):
        def read_word(self) -> str:
            length = int(self.rfile.readline()[1:])
            return self.rfile.read(length + 2)[:-2].decode()

        def handle(self) -> None:
            while header := self.rfile.readline():
                words = [self.read_word() for _ in range(int(header[1:]))]
                commands.append(words)
                self.wfile.write(replies.get(words[1] if words[0] == "ACL" else words[0], b"+OK") + b"\r\n")

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True
        daemon_threads = True

    def bind() -> Server | None:
        with contextlib.suppress(OSError):  # another test run has the address
            return Server(VALKEY_ADDRESS, Handler)
        return None

    with eventually(bind, "the address is free") as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield commands
        finally:
            server.shutdown()


def check_settings(node: Node, facts: dict[str, Any]) -> None:
    lister = {"X-Vault-Token": node.write("auth/token/create", policies="lister")["client_token"]}
    statuses = [node.http("LIST", f"/v1/payments/metadata/{folder}", headers=lister)[0] for folder in ("", "to/")]
    assert statuses == [200, 403], "strict_rules has no effect"
    rotation = node.azure("GET", "keys/scheduled/rotationpolicy")
    assert rotation["lifetimeActions"][0]["trigger"]["timeBeforeExpiry"] == "P2M"
    assert rotation["attributes"]["expiryTime"] == "P10Y"
    aws = node.aws(facts["access_key"])
    secret = aws.describe_secret(SecretId="rekeyed")
    assert secret["Tags"] == []
    assert secret["ReplicationStatus"][0]["KmsKeyId"] == "alias/north"
    (statement,) = json.loads(aws.get_resource_policy(SecretId="rekeyed")["ResourcePolicy"])["Statement"]
    assert statement["Principal"] == {"Service": "kafka.amazonaws.com"}
    assert statement["Condition"] == {"StringEquals": {"aws:SourceAccount": "111122223333"}}
    without_key = {"X-Vault-Token": facts["tokens"]["service"]}
    assert node.http("GET", "/v1/secret/data/rekeyed", headers=without_key)[0] == 403


def check_global_key(node: Node, facts: dict[str, Any]) -> None:
    aws = node.aws(facts["global_key"])
    assert aws.get_secret_value(SecretId="rekeyed")["SecretString"] == "one"
    node.write("auth/token/revoke-accessor", accessor=facts["global_key"]["accessor"])
    with pytest.raises(ClientError):
        aws.get_secret_value(SecretId="rekeyed")


def check_moved_mounts(node: Node, facts: dict[str, Any]) -> None:
    assert node.read("secret/data/follows")["data"] == {"v": "1"}
    assert node.http("GET", "/v1/accounts/notes/office")[0] == 403
    assert is_valid(node, facts["moved_login"])
    node.write("sys/leases/revoke-prefix/auth/apps")
    assert not is_valid(node, facts["moved_login"])
    assert not (node.root / "revoked/held").exists()
    node.write("sys/leases/revoke-prefix/accounts/creds/held")
    assert (node.root / "revoked/held").exists()


def check_inconsistent_records(node: Node) -> None:
    report = node.read("sys/inconsistencies")
    assert [row["record"].rpartition("/")[2] for row in report["records"]] == ["reported"]
    assert node.read("accounts/notes/intact") == {"text": "1"}
    assert node.http("GET", "/v1/accounts/notes/deleted")[0] == 404
    (copy,) = report["copies"]
    node.write(f"sys/inconsistencies/undo/{copy['id']}")
    assert node.http("GET", "/v1/accounts/notes/deleted")[0] == 500


def check_unfinished_work(node: Node, facts: dict[str, Any]) -> None:
    with recording_valkey() as commands:
        node.write("sys/leases/revoke-prefix/database/creds/gone")
    assert ["ACL", "DELUSER", facts["cache_user"]] in commands
    assert any("retained" in words for words in commands), "the deleted connection's password was lost"
    eventually(lambda: (node.root / "revoked/failing").exists(), "the failed revocation is retried")
    aws = node.aws(facts["access_key"])
    eventually(lambda: aws.get_secret_value(SecretId="rotated")["SecretString"] != "one", "the secret is rotated")


def check(node: Node, facts: dict[str, Any]) -> None:
    lease = node.http("POST", "/v1/sys/leases/lookup", {"lease_id": facts["leases"]["failing"]})[1]
    assert (node.root / "revoked/failing").exists() or lease["data"]["tries"]
    released_level_3.check(node, facts)
    check_inconsistent_records(node)
    if time.time() < released_state.FIRST_EXPIRY_S:
        for part in (check_settings, check_global_key, check_moved_mounts, check_unfinished_work):
            part(node, facts)
