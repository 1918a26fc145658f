"""A rollback where Vault differs: later writes, stale passwords, moved aliases, merged entities and network rules."""

import asyncio
import base64
import contextlib
import json
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any
from unittest import mock

import click
import pytest
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from integration.cluster.seal.test_root_key_rotation import rotate_root_key
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.servers.postgres import CREATION, Postgres, postgres
from support.servers.vault_server import vault_command
from support.vault.rollbacks import InterruptedVault, SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.server.rollback.command import _carry_out
from holdfast.server.rollback.report import Report
from holdfast.server.rollback.vault import Rejected, Vault

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault", "initdb"), pytest.mark.exhaustive]

JWT_KEY = Ed25519PrivateKey.generate()
MOVED_ALIASES = 8
NETWORK_RULES = ("secret/lab", "transit/lab", "pki/issue/lab", "auth/machines/role/lab", "auth/people/ann")
NETWORK_RULES += ("auth/okta", "pki/crl", "sys/policies/acl/app", "identity/entity/name/service")
PASSWORD = "plaintext-password"


def log_in_with_groups(api: Api, groups: list[str]) -> Any:
    def encode(data: bytes) -> bytes:
        return base64.urlsafe_b64encode(data).rstrip(b"=")

    now = int(time.time())
    claims = {"sub": "left", "aud": "app", "nbf": now - 60, "exp": now + 3600, "groups": groups}
    message = encode(b'{"alg":"EdDSA"}') + b"." + encode(json.dumps(claims).encode())
    return api.write("auth/jwt/login", role="app", jwt=(message + b"." + encode(JWT_KEY.sign(message))).decode())


def log_in(api: Api, name: str) -> Any:
    return api.request("POST", f"auth/userpass/login/{name}", {"password": PASSWORD}, token="").json().get("auth")


def encrypt(api: Api, key: str) -> Any:
    return api.write(f"transit/encrypt/{key}", plaintext="eA==")["data"]["ciphertext"]


def add_entity(api: Api, name: str, *methods: str) -> Any:
    entity_id = api.write("identity/entity", name=name)["data"]["id"]
    for method in methods:
        accessor = api.read("sys/auth")[f"{method}/"]["accessor"]
        api.write("identity/entity-alias", name=name, mount_accessor=accessor, canonical_id=entity_id)
    if "userpass" in methods:
        api.write(f"auth/userpass/users/{name}", password=PASSWORD)
    return entity_id


def fill_identity(vault: RaftVault) -> None:
    for method in ("userpass", "jwt", "okta", "approle"):
        vault.write(f"sys/auth/{method}", type=method)
    accessors = {path[:-1]: entry["accessor"] for path, entry in vault.read("sys/auth").items()}
    add_entity(vault, "service", "token", "okta")
    for number in range(MOVED_ALIASES):
        add_entity(vault, f"from-{number}", "approle")
        add_entity(vault, f"to-{number}")

    public = JWT_KEY.public_key().public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    vault.write("auth/jwt/config", jwt_validation_pubkeys=[public.decode()], jwt_supported_algs=["EdDSA"])
    vault.write("auth/jwt/role/app", role_type="jwt", user_claim="sub", groups_claim="groups", bound_audiences="app")
    group_id = vault.write("identity/group", name="admins", type="external", policies=["admin"])["data"]["id"]
    vault.write("identity/group-alias", name="admins", mount_accessor=accessors["jwt"], canonical_id=group_id)
    add_entity(vault, "left", "jwt", "userpass")
    log_in_with_groups(vault, ["admins"])

    add_entity(vault, "successor", "userpass")
    method = vault.write("identity/mfa/method/totp", issuer="x")["data"]["method_id"]
    targets = {
        "merged": {"identity_entity_ids": [add_entity(vault, "merged")]},
        "changed": {"identity_entity_ids": [add_entity(vault, "dropped")], "auth_method_accessors": accessors["okta"]},
    }
    for name, target in targets.items():
        vault.write(f"identity/mfa/login-enforcement/{name}", mfa_method_ids=[method], **target)


def change_identity(cluster: Api) -> None:
    def entity(name: str) -> Any:
        return cluster.read(f"identity/entity/name/{name}")

    for number in range(MOVED_ALIASES):
        (alias,) = entity(f"from-{number}")["aliases"]
        settings = {name: alias[name] for name in ("name", "mount_accessor")}
        cluster.write(f"identity/entity-alias/id/{alias['id']}", canonical_id=entity(f"to-{number}")["id"], **settings)
    log_in_with_groups(cluster, ["others"])
    assert "admin" not in log_in(cluster, "left")["policies"]
    merge = {"from_entity_ids": [entity("merged")["id"]], "to_entity_id": entity("successor")["id"]}
    cluster.write("identity/entity/merge", **merge)
    cluster.call("DELETE", "identity/entity/name/dropped")
    cluster.write("identity/mfa/login-enforcement/changed", auth_method_types=["jwt"])


def fill_engines(vault: RaftVault, database: Postgres) -> dict[str, Any]:
    vault.write("sys/mounts/secret", type="kv", options={"version": "2"})
    vault.write("sys/mounts/transit", type="transit")
    for name in ("rotated", "deleted", "recreated"):
        vault.write(f"transit/keys/{name}")
    leases = {}
    for mount in ("disabled", "moved", "database"):
        database.sql(f"CREATE ROLE {mount}_engine SUPERUSER LOGIN PASSWORD 'first'")
        vault.write(f"sys/mounts/{mount}", type="database")
        vault.write(f"{mount}/config/shop", **database.config | {"username": f"{mount}_engine", "password": "first"})
        vault.write(f"{mount}/roles/app", db_name="shop", creation_statements=CREATION, default_ttl="1h")
        leases[mount] = vault.call("GET", f"{mount}/creds/app")["lease_id"]
    vault.write("sys/policies/acl/app", policy='path "database/creds/app" { capabilities = ["read"] }')
    token = vault.write("auth/token/create-orphan", policies=["app"], num_uses=5)["auth"]["client_token"]
    eventually(lambda: vault.request("POST", "secret/data/deleted", {"data": {"v": "1"}}).ok, "KV is ready")
    leases["of token"] = vault.call("GET", "database/creds/app", token=token)["lease_id"]
    login = {"role_id": "app"}
    vault.write("auth/approle/role/app", **login, token_policies="app,admin")
    login["secret_id"] = vault.write("auth/approle/role/app/secret-id")["data"]["secret_id"]
    vault.write("auth/approle/role/unreadable")
    vault.write("auth/approle/role/emptied")
    vault.write("auth/approle/role/emptied/secret-id")
    return {"token": token, "leases": leases, "login": login}


def change_engines(cluster: Api, held: dict[str, Any]) -> None:
    for name in ("deleted", "recreated"):
        cluster.write(f"transit/keys/{name}/config", deletion_allowed=True)
        cluster.call("DELETE", f"transit/keys/{name}")
    for path in ("keys/rotated/rotate", "keys/new", "keys/recreated"):
        cluster.write(f"transit/{path}")
    held["recreated"] = encrypt(cluster, "recreated")
    cluster.call("DELETE", "secret/metadata/deleted")
    cluster.call("DELETE", "auth/approle/role/unreadable")
    for name, number in {"exact": 2**53, "rounded": 2**53 + 1}.items():
        cluster.write(f"secret/data/{name}", data={"id": number})
    for mount in ("disabled", "moved"):
        cluster.write(f"{mount}/rotate-root/shop")
    cluster.call("DELETE", "sys/mounts/disabled")
    held["leases"]["before the move"] = cluster.call("GET", "moved/creds/app")["lease_id"]
    cluster.write("auth/approle/role/app", token_policies="app")
    cluster.write("sys/remount", **{"from": "moved", "to": "arrived"})
    cluster.read("auth/token/lookup-self", token=held["token"])


def add_network_rules(cluster: Api, holdfast: Holdfast) -> None:
    for path in ("lab/a", "open"):
        cluster.write(f"secret/data/{path}", data={"v": "1"})
    cluster.write("sys/policies/acl/everything", policy='path "*" { capabilities = ["read", "update"] }')
    cluster.write("transit/keys/lab")
    cluster.write("sys/auth/machines", type="approle")
    cluster.write("auth/machines/role/lab")
    cluster.write("sys/auth/people", type="userpass")
    cluster.write("sys/mounts/pki", type="pki")
    cluster.write("pki/root/generate/internal", common_name="Root", key_type="ec", ttl="700h")
    cluster.write("pki/roles/lab", allow_any_name=True, key_type="ec", ttl="1h")
    cluster.write("pki/config/cluster", path="http://127.0.0.1:1/v1/pki")
    cluster.write("pki/config/acme", enabled=True)
    for number, path in enumerate(NETWORK_RULES):
        holdfast(f"network-rule write rule-{number} -path={path} -cidr=127.0.0.0/8 -enforce")


def add_restrictions(cluster: Api) -> None:
    for mount in ("protected", "plain"):
        cluster.write(f"sys/mounts/{mount}", type="kv", options={"version": "2"})
        cluster.write(f"{mount}/data/a", data={"v": "1"})
    cluster.write("protected/config", recovery_window="168h", purge_protection=True)
    cluster.write("sys/mounts/protected-keys", type="transit")
    cluster.write("protected-keys/keys/a")
    cluster.write("protected-keys/keys/a/config", deletion_allowed=True)
    cluster.write("protected-keys/config/recovery", purge_protection=True)
    cluster.write("sys/mounts/plain/tune", identity_token_key="other")
    cluster.write("secret/data/guarded", data={"v": "1"})
    denial = {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:GetSecretValue", "Resource": "*"}
    cluster.write("secret/resource-policy/guarded", policy=json.dumps({"Version": "2012-10-17", "Statement": [denial]}))
    policies = {
        "remover": {"protected*": "delete"},
        "exceptions": {"transit/hmac/recreated": "deny", "plain/metadata/a": "deny"},
        "narrowed": {"transit/*": "update", "transit/hmac/recreated": "read"},
        "reader": {"transit/hmac/recreated": "read"},
    }
    for name, rules in policies.items():
        text = "\n".join(f'path "{path}" {{ capabilities = ["{verb}"] }}' for path, verb in rules.items())
        cluster.write(f"sys/policies/acl/{name}", policy=text)


async def read_with_one_error(vault: Vault, path: str, **query: object) -> Any:
    if path == "auth/approle/role/unreadable":
        raise Rejected(500, "internal error")
    return await Vault.read(vault, path, **query)


@dataclass(frozen=True)
class Returned:
    """The original Vault after a rollback."""

    vault: RaftVault
    held: dict[str, Any]
    report: Report

    def severities(self, kind: str, name: str) -> set[str]:
        return {item.severity for item in self.report.findings if (item.kind, item.name) == (kind, name)}

    def denies(self, method: str, path: str, *policies: str) -> bool:
        """Return whether a token with these policies is denied a request that succeeds with the root token."""
        token = self.vault.write("auth/token/create", policies=policies)["auth"]["client_token"]
        status = self.vault.request(method, path, {"input": "eA=="}, token=token).status_code
        assert self.vault.request(method, path, {"input": "eA=="}).ok, path
        return status == 403

    def decrypts(self, key: str) -> bool:
        return self.vault.request("POST", f"transit/decrypt/{key}", {"ciphertext": self.held[key]}).ok


@pytest.fixture(scope="module")
def returned(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Returned]:
    folder = tmp_path_factory.mktemp("rollback")
    with raft_vault() as vault, postgres() as database:
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            fill_identity(vault)
            held, holdfast = fill_engines(vault, database), Holdfast(running)
            file = vault.save_snapshot(folder / "vault.snap")
            holdfast("migrate vault-snapshot", str(file), stdin="\n".join(vault.keys[:2]), code=3)
            held["rehearsal"] = SavedCluster.of(running, folder / "rehearsal.hfsnap").command(vault, "-dry-run")
            vault.stop()
            holdfast("migrate activate -yes")
            change_identity(cluster)
            change_engines(cluster, held)
            add_restrictions(cluster)
            add_network_rules(cluster, holdfast)
            holdfast("operator rotate")  # the snapshot has records of several data keys, and a new root key
            rotate_root_key(running)
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        vault.start(vault_command())
        for path in ("keys/rotated/rotate", "keys/deleted/rotate", "keys/new"):
            vault.write(f"transit/{path}")
        held |= {key: encrypt(vault, key) for key in ("rotated", "deleted", "new")}
        vault.write("secret/data/deleted", data={"v": "only in Vault"})
        vault.call("DELETE", "auth/approle/role/emptied")
        for name, path in {"foreign": "secret/*", "unrelated": "elsewhere/*"}.items():
            vault.write(f"sys/policies/acl/{name}", policy=f'# Original\npath "{path}" {{ capabilities = ["read"] }}')
        with mock.patch.object(InterruptedVault, "read", read_with_one_error):
            report = saved.run(vault, accepted=["role:auth/approle/role/emptied"])
        yield Returned(vault, held, report)


def test_a_snapshot_of_a_rehearsal_is_rejected(returned: Returned) -> None:
    assert (returned.held["rehearsal"].code, "never activated" in returned.held["rehearsal"].err) == (1, True)


@pytest.mark.parametrize("key", ["rotated", "deleted", "new"])
def test_a_key_version_that_vault_created_after_the_cutover_is_not_destroyed(returned: Returned, key: str) -> None:
    assert returned.decrypts(key)
    assert returned.severities("transit key", f"transit/{key}") == {"failed"}


def test_a_key_that_holdfast_created_again_replaces_the_imported_one(returned: Returned) -> None:
    assert returned.decrypts("recreated")


def test_a_secret_that_vault_wrote_after_the_cutover_is_not_deleted(returned: Returned) -> None:
    assert returned.vault.read("secret/data/deleted")["data"] == {"v": "only in Vault"}
    assert returned.severities("kv secret", "secret/deleted") == {"failed"}


def test_engines_are_disabled_and_moved_although_vault_has_an_old_root_password(returned: Returned) -> None:
    assert {"disabled/", "moved/", "arrived/"} & set(returned.vault.read("sys/mounts")) == {"arrived/"}


@pytest.mark.parametrize("lease", ["of token", "moved", "before the move"])
def test_a_valid_lease_that_vault_does_not_retain_is_reported(returned: Returned, lease: str) -> None:
    assert returned.severities("lease", returned.held["leases"][lease]) == {"not_carried"}


def test_a_changed_role_retains_its_secret_ids(returned: Returned) -> None:
    login = returned.vault.write("auth/approle/login", **returned.held["login"])["auth"]
    assert login["policies"] == ["app", "default"]


def test_a_secret_id_that_vault_has_lost_is_reported(returned: Returned) -> None:
    assert returned.severities("secret IDs", "auth/approle/role/emptied") == {"not_carried"}


def test_a_deleted_role_is_deleted_although_reading_it_fails(returned: Returned) -> None:
    assert "unreadable" not in returned.vault.list("auth/approle/role")


def test_a_number_that_vault_rounds_is_reported(returned: Returned) -> None:
    assert returned.vault.read("secret/data/rounded")["data"]["id"] != 2**53 + 1
    assert [item.name for item in returned.report.findings if item.kind == "exact numbers"] == ["secret/rounded"]


def test_aliases_of_the_token_method_and_of_a_method_that_was_left_out_remain(returned: Returned) -> None:
    aliases = returned.vault.read("identity/entity/name/service")["aliases"]
    assert {alias["mount_type"] for alias in aliases} == {"token", "okta"}


def test_an_alias_moves_to_another_entity(returned: Returned) -> None:
    for number in range(MOVED_ALIASES):
        aliases = returned.vault.read(f"identity/entity/name/to-{number}")["aliases"]
        assert [alias["name"] for alias in aliases] == [f"from-{number}"]


def test_a_former_member_of_an_external_group_does_not_regain_its_policies(returned: Returned) -> None:
    assert log_in(returned.vault, "left") is None
    assert returned.severities("entity", "identity/left") == {"withheld"}


def test_an_mfa_enforcement_follows_a_merged_entity(returned: Returned) -> None:
    login = log_in(returned.vault, "successor")
    assert (login["client_token"], list(login["mfa_requirement"]["mfa_constraints"])) == ("", ["merged"])


def test_an_mfa_enforcement_loses_only_the_targets_that_vault_lacks(returned: Returned) -> None:
    rule = returned.vault.read("identity/mfa/login-enforcement/changed")
    assert rule["auth_method_accessors"] == [returned.vault.read("sys/auth")["okta/"]["accessor"]]
    assert (rule["auth_method_types"], rule["identity_entity_ids"]) == (["jwt"], [])


def test_a_network_rule_denies_every_path_to_its_object(returned: Returned) -> None:
    vault, body = returned.vault, {"plaintext": "eA==", "common_name": "a.example"}
    token = vault.write("auth/token/create", policies=["everything"])["auth"]["client_token"]
    denied = {
        "GET": ("secret/data/lab/a", "secret/subkeys/lab/a", "auth/machines/role/LAB/role-id"),
        "POST": ("transit/encrypt/lab", "pki/issuer/default/issue/lab"),
    }
    for method, paths in denied.items():
        for path in paths:
            assert vault.request(method, path, body).ok, path
            assert vault.request(method, path, body, token=token).status_code == 403, path
    assert vault.request("GET", "secret/data/open", token=token).ok
    assert vault.request("POST", "transit/encrypt/recreated", body, token=token).ok


def test_a_network_rule_disables_the_logins_and_acme_that_it_governs(returned: Returned) -> None:
    assert {"machines/", "people/"} & set(returned.vault.read("sys/auth")) == {"machines/"}
    assert not returned.vault.read("pki/config/acme")["enabled"]


def test_trailing_slash_does_not_bypass_denial(returned: Returned) -> None:
    assert returned.denies("GET", "secret/metadata/guarded/", "everything")
    assert returned.denies("GET", "plain/metadata/a/", "everything", "exceptions")
    assert not returned.denies("GET", "plain/metadata/a/", "everything")


def test_a_network_rule_denies_the_other_routes_of_a_built_in_path(returned: Returned) -> None:
    entity_id = returned.vault.read("identity/entity/name/service")["id"]
    for path in ("sys/policy/app", "sys/policies/acl/APP", f"identity/entity/id/{entity_id}"):
        assert returned.denies("GET", path, "everything"), path
    assert not returned.denies("GET", "identity/group/name/admins", "everything")


def test_unenforceable_network_rule_is_reported(returned: Returned) -> None:
    assert returned.severities("mount that is not carried", "auth/okta/") == {"open"}
    assert [item.name for item in returned.report.findings if item.kind == "paths without a token"] == ["pki/"]


def test_purge_protection_denies_permanent_deletions(returned: Returned) -> None:
    assert not returned.denies("DELETE", "protected/data/a", "remover")
    assert returned.denies("DELETE", "protected/metadata/a", "remover")
    assert returned.denies("DELETE", "protected-keys/keys/a", "remover")


def test_a_policy_that_only_vault_has_gains_the_denials(returned: Returned) -> None:
    assert returned.severities("policy that was not imported", "foreign") == {"withheld"}
    assert not returned.severities("policy that was not imported", "unrelated")
    assert returned.denies("GET", "secret/data/lab/a", "foreign")
    assert not returned.denies("GET", "secret/data/open", "foreign")
    assert returned.vault.read("sys/policies/acl/foreign")["policy"].startswith("# Original")


@pytest.mark.parametrize("policies", [("everything", "exceptions"), ("narrowed",)])
def test_policy_exception_covers_equivalent_routes(returned: Returned, policies: tuple[str, ...]) -> None:
    assert returned.denies("POST", "transit/hmac/recreated/sha2-512", *policies)
    assert not returned.denies("POST", "transit/hmac/new/sha2-512", *policies)
    assert returned.severities("other routes of policy", policies[-1]) == {"withheld"}


def test_cross_policy_exception_covers_equivalent_routes(returned: Returned) -> None:
    assert returned.denies("POST", "transit/hmac/recreated/sha2-512", "reader", "everything")
    assert returned.severities("other routes of policy", "reader") == {"withheld"}
    for name in ("default", "everything", "app"):
        assert not returned.severities("other routes of policy", name), name


def test_an_identity_token_key_that_does_not_exist_is_reported(returned: Returned) -> None:
    assert [item.name for item in returned.report.findings if item.kind == "identity_token_key"] == ["plain/"]


def test_an_unexpected_error_does_not_claim_that_nothing_was_changed(capsys: pytest.CaptureFixture[str]) -> None:
    plan = mock.Mock(target=mock.Mock(is_complete=False), apply=mock.AsyncMock(side_effect=KeyError("plaintext-1")))
    plan.preview = mock.AsyncMock(return_value=Report(dry_run=True, snapshot_time=""))
    with pytest.raises(click.exceptions.Exit) as raised:
        asyncio.run(_carry_out(plan, dry_run=False, accept_findings=True))
    assert (raised.value.exit_code, "plaintext-" in capsys.readouterr().err) == (2, False)
