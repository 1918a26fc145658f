"""What a rollback does with each kind of object, with restrictions that Vault lacks, and with a wrong target."""

import base64
import contextlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pyrage
import pytest
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.twofactor.totp import TOTP
from msgspec.structs import replace
from support.processes.command import Holdfast
from support.processes.running import configured, eventually, running_cluster
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.cluster.replication.records import ReplicationState, Role
from holdfast.cluster.snapshot.restore import read_head
from holdfast.proto.errors import FailedPrecondition
from holdfast.server.rollback.report import Report
from holdfast.server.snapshots import loaded

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

READ_ALL = 'path "secret/*" { capabilities = ["read"] }\npath "transit/+/*" { capabilities = ["update"] }'
LDAP = {"url": "ldap://127.0.0.1:1", "binddn": "cn=admin", "bindpass": "plaintext-bind"}
TOTP_KEY = b"plaintext-totp-key-1"
DENIAL = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue", "Resource": "*"}


def fill_vault(vault: RaftVault) -> dict[str, Any]:
    for path, version in {"secret": "2", "old-name": "1", "upgraded": "1", "dropped": "1"}.items():
        vault.write(f"sys/mounts/{path}", type="kv", options={"version": version})
    for engine in ("transit", "ssh", "consul", "database", "ldap"):
        vault.write(f"sys/mounts/{engine}", type=engine)
    for path, method in {"userpass": "userpass", "approle": "approle", "office": "userpass"}.items():
        vault.write(f"sys/auth/{path}", type=method)
    eventually(lambda: vault.request("POST", "secret/data/open", {"data": {"v": "1"}}).ok, "KV is ready")
    for path in ("secret/data/guarded", "secret/data/lab/a", "secret/data/late", "secret/data/timed"):
        vault.write(path, data={"v": "plaintext-1"})
    for path in ("old-name/a", "upgraded/a", "dropped/a"):
        vault.write(path, v="1")
    for name in ("limited", "dropped", "open"):
        vault.write(f"transit/keys/{name}")
    for name in ("read", "timed", "dropped"):
        vault.write(f"sys/policies/acl/{name}", policy=READ_ALL)
    overruled = 'path "a/shop/*" { capabilities = ["read"] }\npath "a/+/prod/*" { capabilities = ["deny"] }'
    vault.write("sys/policies/acl/overruled", policy=overruled)
    mssql = {"plugin_name": "mssql-database-plugin", "connection_url": "sqlserver://127.0.0.1:1"}
    vault.write("database/config/mssql", **mssql, verify_connection=False)
    vault.write("ldap/config", **LDAP)
    vault.write("ldap/static-role/app", username="app", rotation_period="24h", skip_import_rotation=True)
    vault.write("ssh/config/ca", key_type="ed25519")
    vault.write("auth/userpass/users/ann", password="plaintext-ann")
    vault.write("auth/office/users/ann", password="plaintext-ann")
    vault.write("auth/approle/role/app", secret_id_num_uses=2)
    vault.write("auth/approle/role/dropped", token_ttl=60)
    vault.write("sys/auth/gcp", type="gcp")
    vault.write("auth/gcp/role/app", type="gce", bound_projects="shop")
    entities = {name: vault.write("identity/entity", name=name)["data"]["id"] for name in ("ann", "dropped", "twin")}
    vault.write("identity/group", name="ops", member_entity_ids=[entities["ann"], entities["dropped"]])
    method = vault.write("identity/mfa/method/totp", issuer="x")["data"]["method_id"]
    vault.write("identity/mfa/method/totp/admin-generate", method_id=method, entity_id=entities["ann"])
    tokens = {
        name: vault.write("auth/token/create-orphan", **settings)["auth"]["client_token"]
        for name, settings in {
            "read": {"policies": ["read"]},
            "timed": {"policies": ["timed"]},
            "limited": {"policies": ["read"], "num_uses": 3},
            "root": {"policies": ["root"]},
        }.items()
    }
    login = {"role_id": vault.read("auth/approle/role/app/role-id")["role_id"]}
    login["secret_id"] = vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
    return {"tokens": tokens, "entities": entities, "login": login, "method": method}


def change_holdfast(cluster: Api, holdfast: Holdfast, held: dict[str, Any]) -> None:
    for path in ("sys/mounts/dropped", "sys/policies/acl/dropped", "auth/approle/role/dropped", "ssh/config/ca"):
        cluster.call("DELETE", path)
    cluster.call("DELETE", "identity/entity/name/dropped")
    cluster.write("transit/keys/dropped/config", deletion_allowed=True)
    cluster.call("DELETE", "transit/keys/dropped")
    cluster.write("sys/remount", **{"from": "old-name", "to": "new-name"})
    cluster.write("upgraded/a", v="2")
    cluster.write("sys/mounts/upgraded/tune", options={"version": "2"}, max_lease_ttl="2h", description="tuned")
    cluster.write("secret/data/late", data={"v": "plaintext-2"})
    held["ssh"] = cluster.write("ssh/config/ca", key_type="ed25519")["data"]["public_key"]
    cluster.write("sys/mounts/totp", type="totp")
    cluster.write("totp/keys/a", key=base64.b32encode(TOTP_KEY).decode())
    cluster.write("ldap/static-role/new", username="new", rotation_period="48h", skip_import_rotation=True)

    cluster.write("auth/gcp/role/app", bound_zones="zone-a")
    cluster.write("sys/auth/people", type="userpass")
    accessor = cluster.read("sys/auth")["people/"]["accessor"]
    template = f"secret/data/home/{{{{identity.entity.aliases.{accessor}.name}}}}"
    cluster.write("sys/policies/acl/own", policy=f'path "{template}" {{ capabilities = ["read"] }}')
    cluster.write("auth/people/users/bob", password="plaintext-bob")
    cluster.write("secret/data/home/bob", data={"v": "bob's"})
    bob = cluster.write("identity/entity", name="bob")["data"]["id"]
    cluster.write("identity/entity-alias", name="bob", mount_accessor=accessor, canonical_id=bob)
    cluster.write("identity/group", name="owners", member_entity_ids=[bob], policies=["own"])
    cluster.write(
        "identity/entity/merge", from_entity_ids=[held["entities"]["twin"]], to_entity_id=held["entities"]["ann"]
    )
    method = cluster.write("identity/mfa/method/totp", issuer="y")["data"]["method_id"]
    cluster.write(
        "identity/mfa/login-enforcement/new", mfa_method_ids=[method], identity_entity_ids=[held["entities"]["ann"]]
    )
    cluster.write("identity/mfa/method/totp/admin-destroy", method_id=held["method"], entity_id=held["entities"]["ann"])

    assert cluster.request("POST", "auth/approle/login", held["login"], token="").ok
    cluster.read("secret/data/open", token=held["tokens"]["limited"])
    cluster.write("auth/token/revoke", token=held["tokens"]["root"])
    timed = 'path "secret/data/timed" { capabilities = ["read"]\n allowed_times = ["Mon 08:00-09:00"] }'
    cluster.write("sys/policies/acl/timed", policy=f"{READ_ALL}\n{timed}")
    cluster.write("secret/resource-policy/guarded", policy=json.dumps({"Version": "2012-10-17", "Statement": [DENIAL]}))
    cluster.write("transit/versions/limited/1", enabled=False)
    for name, path in {"lab": "secret/data/lab", "office": "auth/office"}.items():
        holdfast(f"network-rule write {name} -path={path} -cidr=127.0.0.0/8")
        holdfast(f"network-rule promote {name}")


@dataclass(frozen=True)
class Returned:
    """The original Vault after a rollback, and what the command did before that."""

    vault: RaftVault
    saved: SavedCluster
    other: SavedCluster
    held: dict[str, Any]
    preview: Report
    report: Report
    seal_config: Path

    def reason(self, kind: str, name: str) -> str:
        (finding,) = (item for item in self.report.findings if (item.kind, item.name) == (kind, name))
        return f"{finding.severity}: {finding.reason}"


@pytest.fixture(scope="module")
def returned(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Returned]:
    folder = tmp_path_factory.mktemp("rollback")
    (identity := folder / "identity").write_text(f"{pyrage.x25519.Identity.generate()}\n")
    identity.chmod(0o600)
    seal = {"providers": {"age": {"type": "age", "identity_file": str(identity)}}}
    with raft_vault() as vault, running_cluster(1, configured(seal=seal)) as running:
        held, holdfast = fill_vault(vault), Holdfast(running)
        held["import"] = cut_over(vault, running, folder / "vault.snap", code=3)
        holdfast("operator seal-provider add -type=age -name=age")
        other = SavedCluster.of(running, folder / "other.hfsnap")
        with contextlib.closing(Api.of_cluster(running)) as cluster:
            change_holdfast(cluster, holdfast, held)
        saved = SavedCluster.of(running, folder / "final.hfsnap")
        vault.start(vault_command())
        vault.write("secret/data/late", data={"v": "only in Vault"})
        held["stopped"], held["mounts"] = saved.command(vault), set(vault.read("sys/mounts"))
        preview, report = saved.run(vault, dry_run=True), saved.run(vault)
        yield Returned(vault, saved, other, held, preview, report, running.cluster.nodes[0].config_file)


def test_nothing_changes_until_the_findings_are_accepted(returned: Returned) -> None:
    stopped = returned.held["stopped"]
    assert (stopped.code, "-accept-findings" in stopped.err, "dropped/" in returned.held["mounts"]) == (1, True, True)
    assert "plaintext-" not in stopped.out


def test_the_preview_names_the_deletions_and_restrictions_of_the_rollback(returned: Returned) -> None:
    def summary(report: Report) -> object:
        deletions = {change for change in report.changes if change.action in ("delete", "revoke")}
        return deletions, {
            (item.kind, item.name) for item in report.findings if item.severity in ("withheld", "failed")
        }

    assert summary(returned.preview) == summary(returned.report)


def test_both_directions_name_a_policy_whose_effect_changes(returned: Returned) -> None:
    kind, path, detail = "changed effect (denials)", "sys/policies/acl/overruled", "line 2 overrules line 1."
    assert f"{kind} {path}: {detail} A token with both rules is denied more" in returned.held["import"]
    assert returned.reason(kind, path).startswith(f"note: {detail} Vault applies the grant")
    assert "unknown effect" not in returned.held["import"]
    assert [item for item in returned.report.findings if item.kind == "unknown effect"] == []


def test_deletions_are_applied_to_vault(returned: Returned) -> None:
    paths = ("sys/policies/acl/dropped", "auth/approle/role/dropped", "transit/keys/dropped", "dropped/a")
    for path in (*paths, "identity/entity/name/dropped", "identity/entity/name/twin"):
        assert returned.vault.request("GET", path).status_code == 404, path
    assert returned.vault.read("identity/entity/name/ann")["merged_entity_ids"] == [returned.held["entities"]["twin"]]


def test_objects_that_the_import_left_out_are_untouched(returned: Returned) -> None:
    assert "consul/" in returned.vault.read("sys/mounts")
    assert returned.vault.list("database/config") == ["mssql"]


def test_mounts_are_moved_tuned_and_upgraded(returned: Returned) -> None:
    vault = returned.vault
    assert (vault.read("new-name/a"), vault.read("upgraded/data/a?version=1")["data"]) == ({"v": "1"}, {"v": "2"})
    assert vault.read("sys/mounts/upgraded/tune").items() >= {"max_lease_ttl": 7200, "description": "tuned"}.items()


def test_keys_and_static_roles_are_copied_to_vault(returned: Returned) -> None:
    vault = returned.vault
    assert vault.read("ssh/config/ca")["public_key"].split()[:2] == returned.held["ssh"].split()[:2]
    before, code, after = time.time(), vault.read("totp/code/a")["code"], time.time()
    totp = TOTP(TOTP_KEY, 6, SHA1(), 30)
    assert code.encode() in {totp.generate(moment) for moment in range(int(before), int(after) + 1)}
    assert vault.read("ldap/static-role/new")["rotation_period"] == 48 * 3600


def test_a_restriction_is_added_although_vault_omits_it_from_a_read(returned: Returned) -> None:
    assert returned.vault.read("auth/gcp/role/app")["bound_zones"] == ["zone-a"]


def test_version_written_to_vault_after_cutover_is_preserved(returned: Returned) -> None:
    assert returned.vault.read("secret/data/late")["data"] == {"v": "only in Vault"}
    assert [item.name for item in returned.report.findings if item.severity == "failed"] == ["secret/late"]


def test_templates_and_memberships_use_vaults_identifiers(returned: Returned) -> None:
    vault = returned.vault
    assert "set a password" in returned.reason("user", "auth/people/users/bob")
    vault.write("auth/people/users/bob", password="new")
    token = vault.write("auth/people/login/bob", password="new")["auth"]["client_token"]
    assert vault.read("secret/data/home/bob", token=token)["data"] == {"v": "bob's"}
    (method,) = vault.read("identity/mfa/login-enforcement/new")["mfa_method_ids"]
    assert vault.read(f"identity/mfa/method/totp/{method}")["issuer"] == "y"


def test_spent_uses_and_deleted_mfa_secrets_are_not_restored(returned: Returned) -> None:
    vault, held = returned.vault, returned.held
    assert [vault.request("POST", "auth/approle/login", held["login"], token="").ok for _ in range(2)] == [True, False]
    assert not vault.request("GET", "secret/data/open", token=held["tokens"]["limited"]).ok
    enrolment = {"method_id": held["method"], "entity_id": held["entities"]["ann"]}
    assert vault.write("identity/mfa/method/totp/admin-generate", **enrolment)["data"]["url"]  # only without a secret


def test_restrictions_that_vault_lacks_disable_their_objects(returned: Returned) -> None:
    def allows(token: str, path: str) -> bool:
        method, body = ("POST", {"plaintext": "eA=="}) if path.startswith("transit") else ("GET", None)
        return returned.vault.request(method, path, body, token=returned.held["tokens"][token]).ok

    for path in ("secret/data/open", "secret/data/timed", "transit/encrypt/open"):
        assert allows("read", path), path
    for path in ("secret/data/guarded", "secret/data/lab/a", "transit/encrypt/limited"):
        assert not allows("read", path), path
    assert (allows("timed", "secret/data/open"), allows("timed", "secret/data/timed")) == (True, False)
    assert "office/" not in returned.vault.read("sys/auth")
    assert returned.reason("mount", "auth/office/").startswith("withheld")


def test_a_seal_provider_decrypts_the_snapshot(returned: Returned) -> None:
    flags = ("-dry-run", "-format=json", f"-seal-config={returned.seal_config}")
    assert returned.saved.command(returned.vault, *flags, stdin="").json["dry_run"]


def test_wrong_keys_tokens_and_targets_are_rejected(returned: Returned) -> None:
    vault, saved = returned.vault, returned.saved
    assert "different key shares" in saved.command(vault, stdin=saved.shares[0]).err
    assert "root token" in saved.command(vault, VAULT_TOKEN=returned.held["tokens"]["read"]).err
    with pytest.raises(FailedPrecondition, match="omit -empty"):
        saved.run(vault, is_empty=True)
    with pytest.raises(FailedPrecondition, match="another snapshot"):
        returned.other.run(vault)
    with raft_vault() as other:
        with pytest.raises(FailedPrecondition, match="use the original Vault"):
            saved.run(other)
        other.write("sys/policies/acl/theirs", policy=READ_ALL)
        with pytest.raises(FailedPrecondition, match="needs a new Vault"):
            saved.run(other, is_empty=True)
        assert set(other.list("sys/policies/acl")) == {"default", "root", "theirs"}


def test_a_snapshot_of_a_secondary_is_rejected(returned: Returned) -> None:
    head = replace(read_head(returned.saved.file), replication=ReplicationState(role=Role.SECONDARY, epochs=()))
    with (
        mock.patch.object(loaded, "read_head", return_value=head),
        pytest.raises(FailedPrecondition, match="secondary"),
    ):
        returned.saved.run(returned.vault)


@pytest.mark.exhaustive
def test_a_complete_rollback_is_not_repeated(returned: Returned) -> None:
    with raft_vault() as empty:
        assert returned.saved.command(empty, "-empty", *returned.saved.accept_flags(empty, is_empty=True)).code == 4
        empty.write("new-name/a", v="newer")
        again = returned.saved.command(empty, "-empty", "-accept-findings")
        assert (again.code, "already complete" in again.out, empty.read("new-name/a")) == (0, True, {"v": "newer"})


@pytest.mark.exhaustive
def test_parameters_that_vault_writes_and_reads_in_different_forms_are_carried(tmp_path: Path) -> None:
    inferred = {"inferred_entity_type": "ec2_instance", "inferred_aws_region": "us-east-1", "bound_ami_id": "ami-1"}
    objects: dict[str, dict[str, Any]] = {
        "aws/role/app": {"auth_type": "iam", **inferred},
        "gcp/role/app": {"type": "gce", "bound_projects": "shop", "bound_labels": "a:b"},
        "radius/config": {"host": "127.0.0.1", "secret": "a-long-shared-secret", "unregistered_user_policies": "a,b"},
    }
    with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster, raft_vault() as vault:
        for path, data in objects.items():
            cluster.write(f"sys/auth/{path.partition('/')[0]}", type=path.partition("/")[0])
            cluster.write(f"auth/{path}", **data)
        report = SavedCluster.of(running, tmp_path / "final.hfsnap").run(vault, is_empty=True)
        assert [item for item in report.findings if item.severity in ("failed", "withheld")] == []
        assert vault.read("auth/aws/role/app")["bound_ami_id"] == ["ami-1"]
        assert vault.read("auth/gcp/role/app")["bound_labels"] == {"a": "b"}
        assert vault.read("auth/radius/config")["unregistered_user_policies"] == ["a", "b"]
