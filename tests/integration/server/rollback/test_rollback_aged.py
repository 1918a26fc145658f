"""A rollback to records that lack newer fields, also from an import that the last release made."""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest
from integration.server.rollback.test_rollback_parameters import hide_parameters
from support import released
from support.processes.running import running_cluster
from support.pytest_plugins import no_clouds
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

PKI_ROLE = {"allow_any_name": True, "key_type": "ec", "key_usage": []}
SSH_ROLE = {"key_type": "ca", "allow_user_certificates": True}
CONNECTION = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/shop",
    "username": "engine",
    "verify_connection": False,
}


def record_path(vault: Api, path: str) -> str:
    mount, _, name = path.partition("/")
    return f"sys/raw/logical/{vault.read(f'sys/mounts/{mount}')['uuid']}/{name}"


def remove_fields(vault: Api, path: str, *names: str) -> None:
    """Make a record look as if an earlier release had written it."""
    record = json.loads(vault.read(record_path(vault, path))["value"])
    for name in names:
        del record[name]
    vault.write(record_path(vault, path), value=json.dumps(record))


def fill(vault: RaftVault) -> None:
    for mount in ("pki", "ssh", "database"):
        vault.write(f"sys/mounts/{mount}", type=mount)
    for name in ("untouched", "changed", "both", "conflict"):
        vault.write(f"pki/roles/{name}", **PKI_ROLE)
        remove_fields(vault, f"pki/role/{name}", "signature_bits", "serial_number_source")
    for name in ("untouched", "changed", "restricted"):
        vault.write(f"ssh/roles/{name}", **SSH_ROLE, allow_empty_principals=name == "restricted")
    vault.write("ssh/roles/converted", key_type="otp", default_user="ops")
    vault.write("database/config/shop", **CONNECTION, password="imported")
    vault.write("database/roles/app", db_name="shop", creation_statements=["first", "second"])


def change(cluster: Api) -> None:
    for name in ("changed", "both", "conflict"):
        cluster.write(f"pki/roles/{name}", **PKI_ROLE, max_ttl="2h", signature_bits=384 if name == "changed" else 0)
    for name in ("changed", "restricted", "converted"):
        cluster.write(f"ssh/roles/{name}", **SSH_ROLE, ttl="2h")
    cluster.write("database/config/shop", allowed_roles="app", verify_connection=False)
    cluster.write("database/roles/app", db_name="shop", creation_statements=["second", "first"])


@pytest.fixture(scope="module", params=[released.LAST_RELEASE, pytest.param(None, marks=pytest.mark.exhaustive)])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SimpleNamespace]:
    """A Vault after two rollbacks through a proxy that hides newer parameters: without changes, and with some."""
    release = request.param
    folder = tmp_path_factory.mktemp("aged")
    with raft_vault() as vault, hide_parameters(vault) as older:
        fill(vault)
        with (
            running_cluster(1, lambda cluster: released.install(cluster.nodes[0], release)) as running,
            contextlib.closing(Api.of_cluster(running)) as cluster,
        ):
            environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "HOLDFAST_ADDR": cluster.url}
            environment |= {"HOLDFAST_TOKEN": running.token, "HOLDFAST_CACERT": str(running.cluster.ca_file)}
            environment |= {"PYTHONPATH": f"{released.source_path(release)}:{no_clouds.FOLDER}"} if release else {}
            file = vault.save_snapshot(folder / "vault.snap")
            command = [Path(sys.executable).with_name("holdfast"), "migrate", "vault-snapshot", file]
            subprocess.run(command, input="\n".join(vault.keys[:2]), text=True, env=environment, check=True)
            cluster.write("sys/import/activate")
            unchanged = SavedCluster.of(running, folder / "unchanged.hfsnap").run(older)
            change(cluster)
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        vault.write("pki/roles/both", **PKI_ROLE, allow_ip_sans=False)
        vault.write("pki/roles/conflict", **PKI_ROLE, max_ttl="3h")
        vault.write("database/config/shop", **CONNECTION, password="rotated-in-vault")
        preview = saved.run(older, dry_run=True)
        yield SimpleNamespace(vault=vault, unchanged=unchanged, preview=preview, report=saved.run(older))


def test_rollback_without_changes_asks_and_writes_nothing(site: SimpleNamespace) -> None:
    assert (site.unchanged.writes, site.unchanged.unaccepted, site.unchanged.needs_review) == (0, [], False)


def test_only_changed_objects_are_written(site: SimpleNamespace) -> None:
    updated = {change.name for change in site.report.changes if change.action == "update"}
    roles = {"pki/roles/changed", "pki/roles/both", "ssh/roles/changed", "database/roles/app"}
    assert updated == {*roles, "database/config/shop"}
    assert not [finding for finding in site.report.findings if finding.severity == "failed"]


def test_changed_fields_are_merged_into_vaults_object(site: SimpleNamespace) -> None:
    role = site.vault.read("pki/roles/both")
    assert (role["max_ttl"], role["allow_ip_sans"], role["key_type"], role["key_usage"]) == (7200, False, "ec", [])


def test_only_a_field_that_both_sides_changed_needs_acceptance(site: SimpleNamespace) -> None:
    assert site.preview.unaccepted == ["role:pki/roles/conflict"]
    assert site.vault.read("pki/roles/conflict")["max_ttl"] == 10_800


def test_only_restrictions_that_were_added_fail_closed(site: SimpleNamespace) -> None:
    withheld = {finding.name for finding in site.preview.findings if finding.severity == "withheld"}
    assert withheld == {"ssh/roles/restricted", "ssh/roles/converted"}
    assert site.vault.list("ssh/roles") == ["changed", "untouched"]


def test_update_of_a_connection_keeps_the_password_that_vault_rotated(site: SimpleNamespace) -> None:
    assert site.vault.read("database/config/shop")["allowed_roles"] == ["app"]
    assert "rotated-in-vault" in site.vault.read(record_path(site.vault, "database/config/shop"))["value"]


def test_reordered_statements_are_a_change(site: SimpleNamespace) -> None:
    assert site.vault.read("database/roles/app")["creation_statements"] == ["second", "first"]
