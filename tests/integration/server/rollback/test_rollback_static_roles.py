"""After a rollback, Vault serves static passwords that work, with real PostgreSQL and OpenLDAP."""

import contextlib
from pathlib import Path

import psycopg
import pytest
from integration.engines.test_ldap_engine import PEOPLE, config, logs_in
from support.processes.command import Holdfast
from support.processes.running import running_cluster
from support.servers.postgres import Postgres, postgres
from support.servers.slapd import BASE, Slapd, slapd
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault", "initdb", "slapd")]

ACCOUNTS = {"unchanged": f"cn=searcher,{BASE}", "rotated": f"uid=ada,{PEOPLE}", "new": f"uid=bob,{PEOPLE}"}
MOUNTS = {"database": ("static-roles", "static-creds"), "ldap": ("static-role", "static-cred")}


def add_roles(api: Api, name: str) -> None:
    api.write(f"database/static-roles/{name}", db_name="shop", username=f"app_{name}", rotation_period="24h")
    api.write(f"ldap/static-role/{name}", username=name, dn=ACCOUNTS[name], rotation_period="24h")


def read_passwords(api: Api) -> dict[tuple[str, str], str]:
    return {
        (mount, name): api.read(f"{mount}/{credentials}/{name}")["password"]
        for mount, (_, credentials) in MOUNTS.items()
        for name in ACCOUNTS
    }


def works(database: Postgres, directory: Slapd, mount: str, name: str, password: str) -> bool:
    if mount == "ldap":
        return logs_in(directory, ACCOUNTS[name], password)
    try:
        psycopg.connect(
            host="127.0.0.1", port=database.port, dbname="postgres", user=f"app_{name}", password=password
        ).close()
    except psycopg.OperationalError:
        return False
    return True


@pytest.mark.parametrize("has_raw_storage", [True, False])
def test_static_passwords_work_and_each_rotation_is_reported(tmp_path: Path, has_raw_storage: bool) -> None:
    with raft_vault() as vault, postgres() as database, slapd(tmp_path) as directory:
        for mount in MOUNTS:
            vault.write(f"sys/mounts/{mount}", type=mount)
        vault.write("database/config/shop", **database.config)
        vault.write("ldap/config", **config(directory))
        for name in ACCOUNTS:
            database.sql(f"CREATE ROLE app_{name} LOGIN")
        for name in ("unchanged", "rotated"):
            add_roles(vault, name)
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            cut_over(vault, running, tmp_path / "vault.snap")
            add_roles(cluster, "new")
            for mount in MOUNTS:
                cluster.write(f"{mount}/rotate-role/rotated")
            before = read_passwords(cluster)
            Holdfast(running)("migrate deactivate -yes")
            saved = SavedCluster.of(running, tmp_path / "final.hfsnap")
        if not has_raw_storage:
            vault.config_file.write_text(vault.config_file.read_text().replace("raw_storage_endpoint = true", ""))
        vault.start(vault_command())
        preview, report, after = saved.run(vault, dry_run=True), saved.run(vault), read_passwords(vault)

        changed = {
            f"{mount}/{MOUNTS[mount][0]}/{name}" for mount, name in after if after[mount, name] != before[mount, name]
        }
        expected = {f"{mount}/{roles}/{name}" for mount, (roles, _) in MOUNTS.items() for name in ("rotated", "new")}
        assert changed == (set() if has_raw_storage else expected)
        for result in (preview, report):
            assert not result.is_incomplete
            assert {item.name for item in result.findings if item.kind == "static role"} == changed
        assert [key for key, password in after.items() if not works(database, directory, *key, password)] == []
        assert not saved.run(vault).is_incomplete
        assert read_passwords(vault) == after

        for mount, name in after:
            vault.write(f"{mount}/rotate-role/{name}")
        for key, password in read_passwords(vault).items():
            assert (works(database, directory, *key, password), works(database, directory, *key, after[key])) == (
                True,
                False,
            )
