"""Verification by way of the snapshot: it detects a damaged cluster, a faulty translator and a later write to Vault."""

import contextlib
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.client.migration.snapshot.translators import kv
from holdfast.client.migration.verification import checks

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

POLICY = 'path "v2/data/{{identity.entity.name}}" { capabilities = ["read"] }'
NAMES = ("lost", "altered", "unchanged")


@dataclass
class Migration:
    vault: RaftVault
    cluster: Api
    holdfast: Holdfast
    snapshot: Path
    tokens: dict[str, Any]
    import_output: dict[str, Any]
    import_code: int

    def verify(self) -> set[tuple[str, str, str]]:
        """Return the differences. The sample is one object, so the bulk comparison must find nearly all of them."""
        with mock.patch.object(checks, "SAMPLE_SIZE", 1):
            ended = self.holdfast.run(
                "migrate verify -format=json", f"-snapshot={self.snapshot}", stdin="\n".join(self.vault.keys)
            )
        assert ended.code == 2, ended.err
        return {tuple(difference.values()) for difference in ended.json["differences"]}


def fill(vault: RaftVault) -> dict[str, Any]:
    for version in "12":
        vault.write(f"sys/mounts/v{version}", type="kv", options={"version": version})
    eventually(lambda: vault.request("POST", "v2/data/faulty", {"data": {"value": "faulty"}}).ok, "KV is ready")
    vault.write("sys/mounts/consul", type="consul")
    vault.write("sys/mounts/transit", type="transit")
    vault.write("sys/auth/userpass", type="userpass")
    vault.write("sys/auth/approle", type="approle")
    vault.write("sys/auth/kubernetes", type="kubernetes")
    vault.write("auth/kubernetes/role/web", bound_service_account_names="web", bound_service_account_namespaces="shop")
    for name in NAMES:
        vault.write(f"v1/{name}", value=name)
        for number in range(2):
            vault.write(f"v2/data/{name}", data={"value": number})
        vault.write(f"sys/policies/acl/{name}", policy=POLICY)
        vault.write(f"identity/entity/name/{name}", policies=[name])
        vault.write(f"transit/keys/{name}")
        vault.write(f"auth/approle/role/{name}", token_policies=name)
    vault.write("auth/userpass/users/ann", password="first")
    vault.write("auth/approle/role/unchanged/secret-id")
    tokens = {name: vault.write("auth/token/create", policies=[name], ttl="1h")["auth"] for name in NAMES}
    vault.call("POST", "cubbyhole/note", {"value": "first"}, token=tokens["unchanged"]["client_token"])
    tokens["brief"] = vault.write("auth/token/create", policies=["default"], ttl="3s")["auth"]
    vault.request("POST", "cubbyhole/note", {"value": "brief"}, token=tokens["brief"]["client_token"])
    return tokens


@pytest.fixture(scope="module")
def migration() -> Iterator[Migration]:
    """Import with a translator that corrupts the secret v2/faulty. Vault deletes an expired token in the meantime."""
    parse_data = kv._parse_data
    with raft_vault() as vault, running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
        tokens = fill(vault)
        snapshot = vault.save_snapshot(vault.directory / "vault.snap")
        eventually(
            lambda: tokens["brief"]["accessor"] not in vault.list("auth/token/accessors"), "the token is deleted"
        )
        holdfast = Holdfast(running, VAULT_ADDR=vault.url, VAULT_TOKEN=vault.token)
        with mock.patch.object(kv, "_parse_data", lambda text: parse_data(text.replace(b"faulty", b"other"))):
            ended = holdfast.run(
                "migrate vault-snapshot -format=json -verify", str(snapshot), stdin="\n".join(vault.keys)
            )
        assert ended.out, ended.err
        yield Migration(vault, cluster, holdfast, snapshot, tokens, ended.json, ended.code)


def test_only_the_faulty_translation_differs_after_the_import(migration: Migration) -> None:
    verification = migration.import_output["verification"]
    assert verification["differences"] == [{"kind": "secret", "name": "v2/faulty", "problem": "differs in version 1"}]
    assert migration.import_code == 5


def test_a_mount_that_the_import_left_out_is_listed_separately(migration: Migration) -> None:
    left_out = [{"kind": "mount", "name": "consul/", "problem": "only in Vault"}]
    assert migration.import_output["verification"]["reported"] == left_out
    assert migration.holdfast.run("migrate verify -format=json").json["reported"] == left_out


def test_verification_fails_only_on_differences_that_are_not_accepted(migration: Migration, tmp_path: Path) -> None:
    accepted = tmp_path / "accepted.txt"
    accepted.touch()
    line = f"migrate verify -format=json -accepted={accepted}"
    new = {item["subject"]: item["id"] for item in migration.holdfast.run(line).json["not_accepted"]}
    assert new.keys() >= {"mount consul/", "secret v2/faulty"}
    for omitted, code in (("mount consul/", 2), ("secret v2/faulty", 2), ("", 0)):
        accepted.write_text("\n".join(f"{id_} {subject}" for subject, id_ in new.items() if subject != omitted))
        assert migration.holdfast.run(line).code == code


def test_missing_altered_and_extra_objects_are_reported(migration: Migration) -> None:
    cluster, tokens, before = migration.cluster, migration.tokens, migration.verify()
    cluster.write("transit/keys/lost/config", deletion_allowed=True)
    entity_ids = {name: cluster.read(f"identity/entity/name/{name}")["id"] for name in NAMES}
    for folder in ("v1", "v2/metadata", "identity/entity/name", "transit/keys", "auth/approle/role"):
        cluster.call("DELETE", f"{folder}/lost")
    cluster.write("auth/token/revoke-accessor", accessor=tokens["lost"]["accessor"])
    cluster.call("DELETE", "sys/policies/acl/lost")
    cluster.write("v2/delete/altered", versions=[1])
    cluster.write("v2/data/extra", data={"value": 0})
    for name in ("altered", "extra"):
        cluster.write(f"v1/{name}", value="other")
        cluster.write(f"sys/policies/acl/{name}", policy=f"{POLICY}\n")
        cluster.write(f"identity/entity/name/{name}", policies=["other"])
        cluster.write(f"auth/approle/role/{name}", token_policies="other")
    entity_ids["extra"] = cluster.read("identity/entity/name/extra")["id"]
    cluster.write("transit/keys/altered/rotate")
    cluster.write("transit/keys/extra")
    cluster.write("auth/token/renew-accessor", accessor=tokens["altered"]["accessor"], increment="2h")
    accessors = {name: token["accessor"] for name, token in tokens.items()}
    accessors["extra"] = cluster.write("auth/token/create", policies=["default"])["auth"]["accessor"]
    expected = {
        (kind, prefix + names.get(name, name), problem)
        for kind, prefix, names, changed in (
            ("secret", "v1/", {}, "data"),
            ("secret", "v2/", {}, "version 1"),
            ("policy", "", {}, "policy"),
            ("entity", "identity/entity/id/", entity_ids, "policies"),
            ("transit key", "transit/keys/", {}, "latest_version"),
            ("approle role", "auth/approle/role/", {}, "token_policies"),
            ("token", "", accessors, "expire_time"),
        )
        for name, problem in (
            ("lost", "only in Vault"),
            ("altered", f"differs in {changed}"),
            ("extra", "only in Holdfast"),
        )
    }
    assert migration.verify() - before == expected


def test_widened_bindings_and_changed_tuning_are_reported(migration: Migration) -> None:
    before = migration.verify()
    migration.cluster.write("auth/kubernetes/role/web", bound_service_account_names="*")
    migration.cluster.write("transit/config/keys", disable_upsert=True)
    migration.cluster.write("sys/auth/userpass/tune", user_lockout_config={"lockout_threshold": 50})
    assert migration.verify() - before == {
        ("kubernetes role", "auth/kubernetes/role/web", "differs in bound_service_account_names"),
        ("transit configuration", "transit/config/keys", "differs in disable_upsert"),
        ("mount", "auth/userpass/", "differs in user_lockout_threshold"),
    }


def test_vault_writes_after_snapshot_are_reported(migration: Migration) -> None:
    vault, token, before = migration.vault, migration.tokens["unchanged"], migration.verify()
    vault.write("v1/unchanged", value="late")
    vault.write("v2/data/late", data={"value": "late"})
    vault.write("v2/destroy/unchanged", versions=[1])
    vault.write("auth/userpass/users/ann/password", password="second")
    vault.call("POST", "cubbyhole/note", {"value": "second"}, token=token["client_token"])
    vault.write("auth/token/renew", token=token["client_token"], increment="2h")
    vault.write("sys/policies/acl/unchanged", policy=POLICY)  # the same content is not a change
    assert migration.verify() - before == {
        (kind, name, f"{action} in Vault after the snapshot")
        for kind, name, action in (
            ("secret", "v1/unchanged", "changed"),
            ("secret", "v2/late", "created"),
            ("secret", "v2/unchanged", "changed"),
            ("storage entry", "auth/userpass/user/ann", "changed"),
            ("cubbyhole secret", "cubbyhole/note", "changed"),
            ("token", token["accessor"], "changed"),
        )
    }


def test_a_snapshot_that_the_cluster_did_not_import_is_rejected(migration: Migration, tmp_path: Path) -> None:
    migration.vault.write("sys/policies/acl/later", policy=POLICY)
    other = migration.vault.save_snapshot(tmp_path / "other.snap")
    keys = "\n".join(migration.vault.keys)
    assert "has not imported this" in migration.holdfast("migrate verify", f"-snapshot={other}", stdin=keys, code=2)
