"""Plugins that were set up and used in Vault, after a snapshot import, a leader failure and a DR promotion."""

import json
from contextlib import closing
from types import SimpleNamespace

import pytest
from support.processes.command import Holdfast, run_cli
from support.processes.running import configured, eventually, running_cluster
from support.sample_plugins import binary as plugins
from support.sample_plugins.binary import AUTH, DATABASE, SECRETS, FileDatabase
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.client.replication import change, promote
from holdfast.engines.database.credentials import public_key

pytestmark = [pytest.mark.requires("vault", "vault-test-plugin"), pytest.mark.exhaustive]

DR = "sys/replication/dr"
POLICY = 'path "+/creds/*" { capabilities = ["read"] }'
LOGIN = {"username": "ann", "password": "secret"}


@pytest.fixture
def source(tmp_path):
    """A Vault with the three plugins, and a login that holds a lease of each engine."""
    directory, database = tmp_path / "plugins", FileDatabase(tmp_path / "users")
    (checksum,) = {plugins.install(directory, name) for name in (SECRETS, AUTH, DATABASE)}
    with raft_vault(settings=f'plugin_directory = "{directory}"') as vault:
        for kind, name, version in (
            ("secret", SECRETS, "v1.0.0"),
            ("auth", AUTH, ""),
            ("database", DATABASE, "v2.0.0"),
        ):
            vault.write(f"sys/plugins/catalog/{kind}/{name}", command=name, sha256=checksum, version=version)
        vault.write(f"sys/plugins/pins/secret/{SECRETS}", version="v1.0.0")
        vault.write("sys/mounts/s", type=SECRETS, options={"flavor": "plain"})
        vault.write("s/data/a%25b/c", text="é")
        vault.write("sys/mounts/db", type="database")
        vault.write("db/config/c", plugin_name=DATABASE, allowed_roles="*", all_types=True, **database.details)
        vault.write("db/rotate-root/c")
        vault.write("db/roles/r", db_name="c", default_ttl="1h")
        for name, kind in (("static", "password"), ("keyed", "rsa_private_key")):
            vault.write(
                f"db/static-roles/{name}", db_name="c", username=name, rotation_period="1h", credential_type=kind
            )
        vault.write("sys/auth/a", type=AUTH)
        vault.write("auth/a/users/ann", password="secret", groups="team", ttl="1h")
        vault.write("sys/policies/acl/p", policy=POLICY)
        group = vault.write("identity/group", type="external", policies="p")["data"]["id"]
        accessor = vault.read("sys/auth/a")["accessor"]
        vault.write("identity/group-alias", name="team", canonical_id=group, mount_accessor=accessor)
        token = vault.write("auth/a/login", **LOGIN)["auth"]["client_token"]
        leases = [vault.call("GET", path, token=token) for path in ("s/creds/r?ttl=1h", "db/creds/r")]
        yield SimpleNamespace(
            vault=vault,
            database=database,
            token=token,
            leases=leases,
            checksum=checksum,
            backend_uuid=vault.read("s/system")["backend_uuid"],
            keys="\n".join(vault.keys[:2]),
            settings=configured(plugin_directory=str(directory), plugin_allow_node_user=True),
            save=lambda: str(vault.save_snapshot(tmp_path / "vault.snap")),
        )


def follower(running, token):
    leader = running.cluster.wait_serving()
    node = next((node for node in running.cluster.nodes if node.running and node is not leader), leader)
    return closing(Api(f"https://{node.api_address}", token, running.cluster.ca_file))


def use_everything(api, source, renewals):
    database, (secret, user) = source.database, source.leases
    assert api.read("s/data/a%25b/c") == {"text": "é"}
    system = api.read("s/system")
    assert (system["backend_uuid"], system["options"]["flavor"]) == (source.backend_uuid, "plain")
    assert api.call("POST", "auth/a/login", LOGIN, token="")["auth"]["identity_policies"] == ["p"]
    assert api.call("POST", "auth/token/renew-self", token=source.token)["auth"]["lease_duration"] == 3600
    expiration = database.users[user["data"]["username"]]["expiration"]
    for lease in source.leases:
        api.write("sys/leases/renew", lease_id=lease["lease_id"], increment=f"{1 + renewals}h")
    assert database.users[user["data"]["username"]]["expiration"] > expiration + 3000
    assert api.read(f"s/issued/{secret['data']['id']}")["renewals"] == renewals
    assert api.read("s/creds/r", token=source.token)["id"] in api.list("s/issued")
    assert api.read("db/creds/r", token=source.token)["username"] in database.users
    assert api.read("db/static-creds/static")["password"] == database.users["static"]["password"]
    assert public_key(api.read("db/static-creds/keyed")["rsa_private_key"]) == database.users["keyed"]["public_key"]
    for path in ("rotate-role/static", "rotate-role/keyed", "rotate-root/c"):
        api.write(f"db/{path}")


def test_plugins_work_after_import_leader_failure_and_promotion(source):
    with running_cluster(3, source.settings) as primary, running_cluster(1, source.settings) as secondary:
        holdfast = Holdfast(primary, VAULT_ADDR=source.vault.url, VAULT_TOKEN=source.vault.token)
        holdfast("migrate vault-snapshot -verify", source.save(), stdin=source.keys)
        source.vault.stop()
        with follower(primary, primary.token) as api:
            assert "not activated" in api.request("POST", "auth/a/login", LOGIN, token="").text
            for _ in range(10):
                activated = holdfast.run("migrate activate -yes")
                if "is still starting" not in activated.err:
                    break
            assert activated.code == 0, activated.err
            assert "plug-in" not in activated.err
            api.read("s/public/echo", token="")
            use_everything(api, source, 1)

        primary.cluster.wait_serving().kill()
        with follower(primary, primary.token) as api, secondary.client() as client:
            use_everything(api, source, 2)
            api.write(f"{DR}/primary/enable")
            token = api.write(f"{DR}/primary/secondary-token", id="dr")["data"]["token"]
            change(client, "secondary/enable", {"token": token})

        with secondary.cluster.client() as client:
            eventually(lambda: client.logical.read(f"{DR}/status").data["whole"], "the secondary can be promoted")
            for node in primary.cluster.nodes:
                node.kill()
            promote(client, secondary.shares)
        with follower(secondary, primary.token) as api:
            use_everything(api, source, 3)
            assert len(source.database.dynamic_users) == len(api.list("s/issued")) == 4
            api.write("auth/token/revoke", token=source.token)
            eventually(lambda: not source.database.dynamic_users, "the database users are deleted")
            eventually(lambda: api.request("LIST", "s/issued").status_code == 404, "the secrets are revoked")


@pytest.mark.exhaustive
def test_types_built_into_vault_need_a_registered_plugin(source):
    vault, mssql = source.vault, "mssql-database-plugin"
    for name in ("consul", "azure"):
        vault.write(f"sys/mounts/{name}", type=name)
    for number in range(210):  # more than one page of digests
        vault.write(f"consul/roles/r{number}", consul_policies="p")
    details = {"connection_url": "sqlserver://127.0.0.1:1", "verify_connection": False, "contained_db": True}
    vault.write("db/config/mssql", plugin_name=mssql, **details)
    vault.write("db/config/hana", plugin_name="hana-database-plugin", **details)
    vault.write("sys/mounts/long", type=SECRETS)
    vault.write(f"long/data/{'k' * 600}", a="b")
    file = source.save()
    with running_cluster(1, source.settings) as running, follower(running, running.token) as api:
        # The test plugin replaces both programs. An inactive cluster does not run them.
        for entry in ("secret/consul", f"database/{mssql}"):
            api.write(f"sys/plugins/catalog/{entry}", command=SECRETS, sha256=source.checksum)
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        findings = holdfast.json("migrate vault-snapshot", file, stdin=source.keys, code=4)["findings"]
        reasons = {item["name"][:12]: item["reason"] for item in findings if item["severity"] != "note"}
        assert reasons.keys() == {"azure/", "db/hana", "long/", "long/data/kk"}
        assert "vault-plugin-secrets-azure" in reasons["azure/"]
        assert "hana-database-plugin" in reasons["db/hana"]
        assert "long/" not in api.read("sys/mounts")
        assert api.read("db/config/mssql") == vault.read("db/config/mssql")

        assert "consul/" not in holdfast.run(f"migrate verify -snapshot={file}", stdin=source.keys).out
        api.write("sys/import/plugin-storage/consul", records=[{"key": "policy/r7", "value": "e30="}])
        assert "consul/policy/r7" in holdfast.run(f"migrate verify -snapshot={file}", stdin=source.keys).out


@pytest.mark.exhaustive
def test_rehearsal_reports_plugins_as_unverified(source, tmp_path):
    ended = run_cli({}, tmp_path, "-format=json migrate rehearse", source.save(), stdin=source.keys)
    findings = json.loads(ended.out)["findings"]
    assert {item["level"] for item in findings} <= {"unverified", "note"}, findings
    assert {item["subject"] for item in findings} >= {"s/", "auth/a/", "db/config/c", "tokens of auth/a/"}


@pytest.mark.exhaustive
def test_missing_files_lose_no_data(source):
    with running_cluster(1) as running:
        report = Holdfast(running).json("migrate vault-snapshot", source.save(), stdin=source.keys, code=3)
        assert {item["kind"] for item in report["findings"] if item["severity"] != "note"} == {"plug-in file"}
        assert report["imported"]["lease"] == 2
        assert "the plug-in of s/ is not running" in Holdfast(running).run("migrate activate -yes").err


@pytest.mark.exhaustive
def test_rollback_copies_back_connections_and_plugin_records(source, tmp_path):
    vault, database = source.vault, source.database
    vault.write("sys/mounts/changed", type=SECRETS)
    with running_cluster(1, source.settings) as running, follower(running, running.token) as api:
        Holdfast(running)("migrate vault-snapshot", source.save(), stdin=source.keys)
        Holdfast(running)("migrate activate -yes")
        api.write("changed/data/a", b="c")
        api.write("db/config/c", api_token="new")
        for path in ("rotate-role/static", "rotate-role/keyed", "rotate-root/c"):
            api.write(f"db/{path}")
        saved, key = SavedCluster.of(running, tmp_path / "final.hfsnap"), database.users["keyed"]["public_key"]
    ended = saved.command(vault, *saved.accept_flags(vault))
    assert "The rollback is complete" in ended.out, ended
    assert vault.request("GET", "changed/creds/r", token=source.token).ok
    assert vault.read("changed/data/a") == {"b": "c"}
    assert vault.read("db/config/c")["connection_details"]["api_token"] == "new"
    assert database.users["keyed"]["public_key"] == key
    use_everything(vault, source, 1)


@pytest.mark.exhaustive
def test_revoke_leases_at_a_follower_removes_only_new_database_users(source):
    database = source.database
    imported = set(database.dynamic_users)
    with running_cluster(3, source.settings) as running, follower(running, running.token) as api:
        holdfast = Holdfast(running)
        holdfast("migrate vault-snapshot", source.save(), stdin=source.keys)
        holdfast("migrate activate -yes")
        first, second, failing = (api.call("GET", f"{mount}/creds/r") for mount in ("db", "db", "s"))
        api.write("s/data/fail-revoke", a="b")
        holdfast("migrate deactivate -yes")
        api.write("sys/leases/after-rollback", lease_ids=[first["lease_id"]])
        assert second["data"]["username"] in holdfast("migrate revoke-leases -dry-run")
        result = holdfast.json("migrate revoke-leases -yes", code=2)
        assert (result["revoked"], result["remaining"]) == ([second["lease_id"]], [failing["lease_id"]])
        assert set(database.dynamic_users) == imported
