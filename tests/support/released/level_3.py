"""Uses the state that `tests/released/data-63e784e5.tar.gz` has in addition to the kinds in `released/level_2.py`."""

import csv
import time
from pathlib import Path
from typing import Any

from support.processes.http_node import Node
from support.processes.running import eventually
from support.released import level_2 as released_level_2
from support.released import state as released_state

CLIENT_RETENTION_S = 59 * 30 * 86400
"""Less than the 60 months for which the cluster retains a counted client."""


def is_valid(node: Node, token: str) -> bool:
    return node.accepts("GET", "/v1/auth/token/lookup-self", headers={"X-Vault-Token": token})


def check_revoked_prefixes(node: Node, facts: dict[str, Any]) -> None:
    tokens = facts["revocation"]
    assert not any(is_valid(node, token) for token in (tokens["before"], *tokens["pending"]))
    assert is_valid(node, tokens["after"])
    assert is_valid(node, node.write("auth/token/create/pending")["client_token"])
    node.write("sys/leases/revoke-prefix/auth/token/create/earlier")
    assert not is_valid(node, tokens["after"]), "the generation of revocations was lost"


def check_settings(node: Node) -> None:
    assert node.read("legacy/db") == {"password": "pw"}
    assert node.http("GET", "/v1/sys/internal/ui/mounts", headers={})[0] == 200, "Vault mode has no effect"
    for alias, status in (("job-1", 200), ("other", 400)):
        assert node.http("POST", "/v1/auth/token/create/jobs", {"entity_alias": alias})[0] == status


def check_logins(node: Node, facts: dict[str, Any]) -> None:
    login = node.ok("POST", "/v1/auth/approle/login", facts["local_approle"], headers={})
    assert "app" in login["policies"]
    assert node.read(f"identity/entity/id/{login['entity_id']}")["aliases"][0]["custom_metadata"] == {"team": "a"}
    certificate = node.root / "client.pem"
    certificate.write_text(facts["client"])
    assert node.http("POST", "/v1/auth/cert/login", {"name": "nobody"}, headers={}, cert=certificate)[0] in (400, 403)


def check_counted_client(node: Node, facts: dict[str, Any]) -> None:
    export = node.read("sys/internal/counters/activity/export?format=csv")
    assert facts["counted"]["client"] in {row["client_id"] for row in csv.DictReader(export.decode().splitlines())}


def check(node: Node, facts: dict[str, Any]) -> None:
    credentials_are_valid = time.time() < released_state.FIRST_EXPIRY_S
    if credentials_are_valid:
        check_revoked_prefixes(node, facts)  # first, while the revoked tokens still await deletion
    released_level_2.check(node, facts)
    check_settings(node)
    if credentials_are_valid:
        check_logins(node, facts)
    if time.time() < facts["counted"]["at"] + CLIENT_RETENTION_S:
        check_counted_client(node, facts)


def check_primary(node: Node) -> None:
    released_level_2.check_primary(node)
    (secondary,) = node.read(f"{released_level_2.DR}/status")["trusted_clusters"]
    assert [name.partition(" (")[0] for name in secondary["cas"]] == ["second CA"]


def check_drill(node: Node, former_keys_file: Path) -> None:
    """The drill continues, and its safety copy restores the data that it replaced."""
    assert node.read("sys/health")["drill"]
    assert node.read("secret/data/app")["data"] == {"password": "pw"}
    (copy,) = node.read("sys/storage/raft/safety-copies")["copies"]
    node.restore(Path(copy["path"]), former_keys_file)
    assert node.read("secret/data/replaced")["data"] == {"v": "1"}
    node.write("sys/drill/end")
    eventually(lambda: not node.read("sys/health").get("drill"), "the drill ends")
