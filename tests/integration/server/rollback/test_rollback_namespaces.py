"""A rollback into a namespace. Vault's community edition has none, so a second Vault simulates OpenBao's."""

import contextlib
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.processes.running import running_cluster
from support.servers.postgres import postgres
from support.vault.rollbacks import InterruptedVault, SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.server.rollback.vault import Vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault", "initdb")]

POLICY = 'path "database/*" { capabilities = ["read"] }'


def serve_namespace(child: RaftVault, entry: dict[str, Any]) -> Any:
    """Route the namespace `eu` and its storage to another Vault. entry: what a read of the namespace returns."""
    storage = f"sys/raw/namespaces/{entry['uuid']}/"

    async def send(root: Vault, method: str, path: str, data: Any = None, **options: Any) -> Any:
        if path == "sys/namespaces/eu":
            return {"data": entry}
        if not path.startswith(("eu/", storage)):
            return await Vault.send(root, method, path, data, **options)
        assert not entry["locked"], path
        if path == "eu/sys/namespaces/api-lock/lock":
            entry["locked"] = True
            return {"data": {"unlock_key": "plaintext-key"}}
        with contextlib.closing(Vault(child.url, child.token, None)) as client:
            return await client.send(method, path.removeprefix("eu/").replace(storage, "sys/raw/"), data, **options)

    return mock.patch.object(InterruptedVault, "send", send)


def test_namespace_keeps_its_static_password_its_policies_and_its_lock(tmp_path: Path) -> None:
    entry = {"uuid": "0f0e0d0c-0b0a-0908-0706-050403020100", "locked": False}
    with postgres() as database, raft_vault() as root, raft_vault() as child, serve_namespace(child, entry):
        database.sql("CREATE ROLE app LOGIN")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            cluster.write("sys/namespaces/eu")
            cluster.write("eu/sys/mounts/database", type="database")
            cluster.write("eu/database/config/shop", **database.config)
            cluster.write("eu/database/static-roles/app", db_name="shop", username="app", rotation_period="24h")
            cluster.write("eu/sys/policies/acl/app", policy=POLICY)
            password = cluster.read("eu/database/static-creds/app")["password"]
            cluster.write("sys/namespaces/api-lock/lock/eu")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        report = saved.run(root, is_empty=True)
        assert (report.is_incomplete, entry["locked"], "plaintext-" in report.as_text()) == (False, True, False)
        assert child.read("database/static-creds/app")["password"] == password
        assert child.read("sys/policies/acl/app")["policy"] == POLICY
        assert saved.run(root, is_empty=True, dry_run=True).unaccepted == ["locked-namespace:eu"]


def test_preview_and_rollback_name_the_namespace_that_the_community_edition_loses(tmp_path: Path) -> None:
    with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
        cluster.write("sys/namespaces/eu")
        cluster.write("eu/sys/policies/acl/app", policy=POLICY)
        saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
    with raft_vault() as vault:
        for dry_run in (True, False):
            report = saved.run(vault, is_empty=True, dry_run=dry_run)
            assert "namespace eu: the target does not support namespaces" in report.as_text()
            assert not [change for change in report.changes if change.name.startswith("eu")]
