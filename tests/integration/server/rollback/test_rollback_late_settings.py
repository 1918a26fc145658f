"""A rollback distinguishes the roles, users and settings that Holdfast changed from those changed in Vault."""

import contextlib
import itertools
import shutil
from collections.abc import Iterator
from typing import Any

import pytest
from integration.server.rollback.test_rollback_late_writes import Cutover
from support.processes.running import eventually, running_cluster
from support.vault.rollbacks import SavedCluster, cut_over
from support.vault.vault_snapshots import Api, raft_vault

from holdfast.proto.errors import Unavailable

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault")]

FOLDERS = {
    "auth/approle/role/": ("role:auth/approle/role/", lambda n: {"secret_id_num_uses": n}),
    "auth/userpass/users/": ("user:auth/userpass/users/", lambda n: {"password": "x", "token_policies": [f"p{n}"]}),
    "auth/token/roles/": ("token-role:auth/token/roles/", lambda n: {"allowed_policies": [f"p{n}"]}),
    "pki/roles/": ("role:pki/roles/", lambda n: {"allowed_domains": [f"{n}.example"], "key_usage": []}),
    "kv/metadata/": ("kv-metadata:kv/", lambda n: {"custom_metadata": {"n": str(n)}, "delete_version_after": f"{n}h"}),
    "identity/entity/name/": ("entity:identity/", lambda n: {"policies": [f"p{n}"]}),
}
"""For each folder, the beginning of its cases, and the parameters of an object's nth value."""
SETTINGS = {
    "kv/config": ("configuration:kv/config", lambda n: {"max_versions": 10 + n, "delete_version_after": f"{n}00h"}),
    "pki/config/crl": ("configuration:pki/config/crl", lambda n: {"expiry": f"{n}00h"}),
    "transit/keys/a/config": ("transit-settings:transit/a", lambda n: {"auto_rotate_period": f"{n}00h"}),
}
UNCONFIGURED = {
    "aws/config/identity": {"ec2_metadata": "region"},
    "cert/config": {"disable_binding": True},
    "gcp/config": {"iam_metadata": "role"},
    "ldap/config": {"url": "ldaps://127.0.0.1:1", "groupattr": "ou", "userdn": "dc=example"},
}
"""Configurations of auth methods that only Holdfast writes. Vault reads them with defaults."""
CONNECTION = {
    "plugin_name": "postgresql-database-plugin",
    "connection_url": "postgresql://{{username}}:{{password}}@127.0.0.1:1/shop",
    "username": "engine",
    "verify_connection": False,
}
LATE = ("vault", "both", "removed", "created")


def change(api: Api, number: int, written: tuple[str, ...], deleted: str = "") -> None:
    for folder, (_, parameters) in FOLDERS.items():
        for name in written:
            api.write(folder + name, **parameters(number))
        if deleted:
            api.call("DELETE", folder + deleted)
    for path, (_, parameters) in SETTINGS.items():
        api.write(path, **parameters(number))


def set_members(api: Api, *names: str) -> None:
    api.write(
        "identity/group/name/team", member_entity_ids=[api.read(f"identity/entity/name/{n}")["id"] for n in names]
    )


def read_all(api: Api) -> dict[str, Any]:
    paths = [folder + name for folder in FOLDERS for name in (*LATE, "deleted")]
    paths += ["kv/config", "kv/data/hidden", "pki/config/crl", "pki/config/urls", "transit/keys/a"]
    paths += ["auth/approle/role/same/role-id"]
    reads = {path: api.request("GET", path).json().get("data") or {} for path in paths}
    return {path: {name: read[name] for name in read if "group_ids" not in name} for path, read in reads.items()}


@pytest.fixture(scope="module")
def cutover(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cutover]:
    folder = tmp_path_factory.mktemp("rollback")
    with raft_vault() as vault:
        for path in ("auth/approle", "auth/userpass", "mounts/pki", "mounts/transit"):
            vault.write(f"sys/{path}", type=path.partition("/")[2])
        vault.write("sys/mounts/kv", type="kv-v2")
        for name in ("hidden", "restored"):
            eventually(
                lambda name=name: vault.request("POST", f"kv/data/{name}", {"data": {"a": "b"}}).ok, "KV is ready"
            )
        vault.write("kv/delete/restored", versions=[1])
        vault.write("transit/keys/a")
        for path in UNCONFIGURED:
            vault.write(f"sys/auth/{path.partition('/')[0]}", type=path.partition("/")[0])
        vault.write("sys/mounts/database", type="database")
        vault.write("database/config/shop", **CONNECTION, password="imported")
        change(vault, 1, ("same", "holdfast", "vault", "both", "removed", "deleted"))
        set_members(vault, "same", "holdfast")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            cut_over(vault, running, folder / "vault.snap")
            cluster.write("kv/undelete/restored", versions=[1])
            change(cluster, 2, ("holdfast", "both", "created"), "removed")
            cluster.write("kv/data/holdfast", data={"a": "b"})
            cluster.write("pki/config/cluster", path="https://vault.example/v1/pki")
            for path, parameters in UNCONFIGURED.items():
                cluster.write(f"auth/{path}", **parameters)
            set_members(cluster, "same", "created")
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        shutil.copytree(vault.directory / "raft", folder / "final")
        yield Cutover(vault, saved, {})


def test_changes_in_vault_are_discarded_only_when_each_is_accepted(cutover: Cutover) -> None:
    vault, saved = cutover.start("final"), cutover.saved
    assert saved.run(vault, dry_run=True).unaccepted == []
    change(vault, 3, LATE, "deleted")
    vault.write("kv/delete/hidden", versions=[1])
    vault.write("pki/config/urls", ocsp_servers="https://ocsp.example")
    vault.write("auth/approle/role/same/role-id", role_id="replaced")
    set_members(vault, "holdfast")
    cases = {case + name for case, _ in FOLDERS.values() for name in ("both", "removed", "created")}
    cases |= {case for case, _ in SETTINGS.values()}
    before = read_all(vault)
    stopped = saved.command(vault, "-format=json", "-accept-findings")
    assert (stopped.code, set(stopped.json["unaccepted"])) == (1, cases)
    assert set(saved.run(vault).unaccepted) == cases  # as if they had arisen after the preview
    assert read_all(vault) == before

    ended = saved.command(vault, *(f"-accept={case}" for case in cases))
    assert ended.code == 3, ended
    assert [vault.read(f"auth/approle/role/{name}")["secret_id_num_uses"] for name in ("vault", "both")] == [3, 2]
    kept = [path for path in before if path.endswith(("/vault", "/deleted", "/hidden", "/urls", "/role-id"))]
    after = read_all(vault)
    assert [after[path] for path in kept] == [before[path] for path in kept]
    members = vault.read("identity/group/name/team")["member_entity_ids"]
    assert members == [vault.read("identity/entity/name/created")["id"]]  # each side has removed one
    assert {item.kind for item in saved.run(vault, dry_run=True).changes} == {"user"}  # passwords cannot be compared


def test_a_root_password_that_only_vault_changed_remains(cutover: Cutover) -> None:
    vault = cutover.start("final")
    vault.write("database/config/shop", **CONNECTION, password="rotated-in-vault")
    assert not cutover.saved.run(vault).is_incomplete
    uuid = vault.read("sys/mounts/database")["uuid"]
    assert "rotated-in-vault" in vault.read(f"sys/raw/logical/{uuid}/config/shop")["value"]


def test_writes_of_interrupted_rollback_need_no_acceptance(cutover: Cutover) -> None:
    vault, saved, seen = cutover.start("final"), cutover.saved, set[str]()
    for interruptions in itertools.count():
        with contextlib.suppress(Unavailable):
            assert not saved.run(vault, seen=seen).is_incomplete
            break
        assert saved.run(vault, dry_run=True).unaccepted == [], interruptions
    assert vault.read("pki/roles/holdfast")["key_usage"] == []
    assert vault.read("kv/metadata/holdfast")["delete_version_after"] == "2h0m0s"
    assert len(seen) > 4 * len(FOLDERS)
