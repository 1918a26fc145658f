"""Managed certificates that release 0.5.0 stored with all their versions in one record, one of which is full."""

import contextlib
import hashlib
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from support.inputs.managed_certificates import NAMES, foreign_bundle, names_in
from support.node.pki import parsed
from support.processes.running import Running, eventually, running_cluster
from support.released.clusters import extract_case

from holdfast.client import Client
from holdfast.engines.pki.managed.model import PEM, PKCS12
from holdfast.proto.errors import InvalidArgument

pytestmark = pytest.mark.slow

FIELDS = ("id", "value", "content_type", "tags", "created_time")


def restore(running: Running, folder: Path) -> None:
    (node,) = running.cluster.nodes
    with running.client() as client:
        client.snapshots.restore(folder / "state.hfsnap", force=True)
    keys = json.loads((folder / "keys.json").read_text())
    running.shares, running.token = keys["keys"], keys["root_token"]
    eventually(lambda: running.seal_status(node).sealed, "the restore seals the node")
    eventually(lambda: running.unseal(node) or True, "the node is unsealed")
    running.cluster.wait_serving()


def import_large_version(client: Client, name: str) -> bool:
    """Return whether the record has room for it."""
    bundle = foreign_bundle(datetime.now(UTC), padding=45_000)
    with contextlib.suppress(InvalidArgument):
        client.logical.write(f"pki/managed/import/{name}", {"bundle": bundle, "content_type": PEM})
        return True
    return False


def hash_versions(client: Client, counts: dict[str, int]) -> str:
    paths = [f"pki/managed/private/{name}/{number + 1}" for name, count in counts.items() for number in range(count)]
    versions = [client.logical.read(path, {"without_key": True}).data for path in paths]
    fields = [[version[field] for field in FIELDS] for version in versions]
    return hashlib.sha256(json.dumps(fields, sort_keys=True).encode()).hexdigest()


def test_versions_survive_the_migration_and_a_full_record_accepts_more(tmp_path: Path) -> None:
    facts = extract_case("0.5.0", "managed-certificates", tmp_path)
    with running_cluster(1) as running:
        restore(running, tmp_path)
        with running.client() as client:
            assert hash_versions(client, facts["counts"]) == facts["versions_sha256"]
            client.logical.write("pki/managed/certificates/web", {"issuer": "self"})
            assert names_in(parsed(client.logical.write("pki/managed/certificates/web/2", {}).data)) == set(NAMES)

            eventually(lambda: import_large_version(client, "full"), "the versions are moved", every_s=0.5)
            for name in ("web", "withheld"):
                policy = {"content_type": PKCS12, "exportable": name == "withheld"}
                client.logical.write(f"pki/managed/policies/{name}", policy)
            assert hash_versions(client, facts["counts"]) == facts["versions_sha256"]
