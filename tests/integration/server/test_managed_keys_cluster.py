"""Managed keys on real nodes: workers and followers sign, and a rollback to Vault names each key that stays behind."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from support.node.managed_keys import ECDSA, KEYS, with_hsm
from support.processes.running import Running, eventually, running_cluster
from support.servers.softhsm import make_softhsm
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import raft_vault

from holdfast.server.rollback.report import Severity

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Running]:
    softhsm = make_softhsm(tmp_path_factory.mktemp("hsm"))
    with running_cluster(3, with_hsm(softhsm, workers=1)) as running, running.client() as client:
        write = client.logical.write
        for kind in ("pki", "ssh"):
            write(f"{KEYS}/{kind}-ca", {"key_label": kind, "allow_generate_key": True, **ECDSA})
            write(f"sys/mounts/{kind}", {"type": kind, "config": {"allowed_managed_keys": [f"{kind}-ca"]}})
        write("pki/root/generate/kms", {"managed_key_name": "pki-ca", "common_name": "Root", "ttl": "24h"})
        write("pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        write("ssh/config/ca", {"managed_key_name": "ssh-ca"})
        role = {"key_type": "ca", "allow_user_certificates": True, "default_user": "ops"}
        write("ssh/roles/ops", {**role, "allowed_users": "ops"})
        yield running


def test_every_node_and_worker_serves_signatures(cluster: Running) -> None:
    for node in cluster.cluster.nodes:
        for _ in range(8):  # each connection reaches the worker or the main process
            with cluster.client(node.api_address) as client:
                assert client.logical.write("ssh/issue/ops", {"key_type": "ed25519"}).data["signed_key"]
                assert client.logical.write("pki/issue/web", {"common_name": "web"}).data["certificate"]
                client.logical.write(f"{KEYS}/ssh-ca/test/sign", {})
    nodes = cluster.cluster.nodes
    eventually(lambda: any(cluster.metric(node, "holdfast_worker_handovers_total") for node in nodes), "a handover")


@pytest.mark.requires("vault")
def test_rollback_names_each_key_and_completes(cluster: Running, tmp_path: Path) -> None:
    with cluster.client() as client:
        serial = client.logical.write("pki/issue/web", {"common_name": "web"}).data["serial_number"]
        client.logical.write("pki/revoke", {"serial_number": serial})
    saved = SavedCluster.of(cluster, tmp_path / "holdfast.snap")
    with raft_vault() as vault:
        cases = saved.run(vault, is_empty=True, dry_run=True).unaccepted
        [crl] = saved.run(vault, is_empty=True, accepted=cases).unaccepted
        assert crl.startswith("incomplete-CRL:pki/")  # Vault cannot sign the revocation
        report = saved.run(vault, is_empty=True, accepted=[*cases, crl])
        assert not report.is_incomplete, report.findings
        assert len(vault.list("pki/issuers")) == 1
    reasons = [finding.reason for finding in report.findings if finding.severity is Severity.NOT_CARRIED]
    for name in ("pki-ca", "ssh-ca"):
        assert any(f"the managed key {name} " in reason for reason in reasons), reasons
