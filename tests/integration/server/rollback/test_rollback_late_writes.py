"""A rollback recognizes an older copy of Vault, and discards nothing that was written there unless that is accepted."""

import contextlib
import shutil
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.servers.vault_server import vault_command
from support.vault.rollbacks import SavedCluster
from support.vault.vault_snapshots import Api, RaftVault, raft_vault

from holdfast.proto.errors import FailedPrecondition

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault")]

NAMES = ("untouched", "changed", "both", "removed", "deleted")
LATE = ("changed", "both", "removed", "created")
CASES = {
    *(f"{kind}{name}" for kind in ("kv-secret:plain/", "policy:") for name in ("both", "removed", "created")),
    *("kv-secret:upgraded/a", "kv-secret:dropped/folder/new", "kv-secret:dropped-2/a", "transit-key:dropped-keys/new"),
}


def policy(value: str) -> str:
    return f'path "{value}" {{ capabilities = ["read"] }}'


def write(api: Api, names: tuple[str, ...], value: str) -> None:
    for name in names:
        api.write(f"plain/{name}", v=value, number=2**53 + 1, ratio=1.50, text="\u00e9<")
        api.write(f"sys/policies/acl/{name}", policy=f"\n{policy(value)}\n")


def delete(api: Api, name: str) -> None:
    for folder in ("plain", "sys/policies/acl"):
        api.call("DELETE", f"{folder}/{name}")


def fill_vault(vault: RaftVault) -> None:
    for path, version in {"plain": "1", "upgraded": "1", "dropped": "1", "dropped-2": "2", "versioned": "2"}.items():
        vault.write(f"sys/mounts/{path}", type="kv", options={"version": version})
    vault.write("sys/mounts/dropped-keys", type="transit")
    vault.write("dropped-keys/keys/old")
    write(vault, NAMES, "imported")
    for path in ("upgraded/a", "upgraded/b", "dropped/a"):
        vault.write(path, v="imported")
    for path in ("dropped-2/data/a", "dropped-2/data/b", "versioned/data/a"):
        eventually(lambda path=path: vault.request("POST", path, {"data": {"v": "1"}}).ok, "KV is ready")


def change_holdfast(cluster: Api) -> None:
    write(cluster, ("untouched", "both", "created"), "holdfast")
    delete(cluster, "removed")
    cluster.write("sys/mounts/upgraded/tune", options={"version": "2"})
    cluster.call("DELETE", "versioned/metadata/a")
    for path in ("dropped", "dropped-2", "dropped-keys"):
        cluster.call("DELETE", f"sys/mounts/{path}")


def restore(vault: RaftVault, snapshot: bytes, marker: str) -> None:
    vault.write(f"sys/policies/acl/{marker}", policy=policy("a"))
    headers = {"X-Vault-Token": vault.token}
    assert vault._http.post(f"{vault.url}/v1/sys/storage/raft/snapshot", snapshot, headers=headers, timeout=120).ok
    eventually(lambda: vault.request("GET", f"sys/policies/acl/{marker}").status_code == 404, "Vault has restored it")


@dataclass(frozen=True)
class Cutover:
    """A stopped Vault with copies of its data, and the snapshot of the cluster that replaced it."""

    vault: RaftVault
    saved: SavedCluster
    backups: dict[str, bytes]

    def start(self, copy: str) -> RaftVault:
        self.vault.stop()
        shutil.rmtree(self.vault.directory / "raft")
        shutil.copytree(self.saved.file.parent / copy, self.vault.directory / "raft")
        self.vault.start(vault_command())
        return self.vault


@pytest.fixture(scope="module")
def cutover(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cutover]:
    folder, backups = tmp_path_factory.mktemp("rollback"), {}
    with raft_vault() as vault:
        vault.stop()
        shutil.copytree(vault.directory / "raft", folder / "older")
        vault.start(vault_command())
        backups["lacks the imported mounts"] = vault.save_snapshot(folder / "backup.snap").read_bytes()
        fill_vault(vault)
        token = vault.write("auth/token/create-orphan", policies=["default"])["auth"]["client_token"]
        backups["has tokens that were revoked"] = vault.save_snapshot(folder / "backup.snap").read_bytes()
        vault.write("auth/token/revoke", token=token)
        time.sleep(2.5)  # Vault records both times in whole seconds
        file = vault.save_snapshot(folder / "vault.snap")
        vault.write("versioned/data/a", data={"v": "before the import began"})
        vault.write("auth/token/create-orphan", policies=["default"])
        vault.stop()
        shutil.copytree(vault.directory / "raft", folder / "final")
        with running_cluster(1) as running, contextlib.closing(Api.of_cluster(running)) as cluster:
            Holdfast(running)("migrate vault-snapshot", str(file), stdin="\n".join(vault.keys[:2]))
            Holdfast(running)("migrate activate -yes")
            change_holdfast(cluster)
            saved = SavedCluster.of(running, folder / "final.hfsnap")
        yield Cutover(vault, saved, backups)


def read_all(vault: RaftVault) -> dict[str, Any]:
    paths = [f"{folder}/{name}" for folder in ("plain", "sys/policies/acl") for name in (*LATE, "deleted")]
    paths += ["upgraded/a", "dropped/folder/new", "dropped-2/data/a", "dropped-keys/keys/new"]
    return {path: vault.request("GET", path).json().get("data") for path in paths}


def test_an_older_data_directory_is_rejected(cutover: Cutover) -> None:
    with pytest.raises(FailedPrecondition, match="older copy"):
        cutover.saved.run(cutover.start("older"), dry_run=True)


@pytest.mark.parametrize("sign", ["lacks the imported mounts", "has tokens that were revoked"])
def test_restored_older_backup_requires_acceptance(cutover: Cutover, sign: str) -> None:
    vault = cutover.start("final")
    restore(vault, cutover.backups[sign], "not-in-the-backup")
    (finding,) = (item for item in cutover.saved.run(vault, dry_run=True).findings if item.case == "older-copy:vault")
    assert sign in finding.reason


def test_differences_of_an_older_copy_are_not_kept(cutover: Cutover) -> None:
    vault = cutover.start("final")
    write(vault, ("changed",), "older")
    report = cutover.saved.run(vault, dry_run=True, accepted=["older-copy:vault"])
    assert report.unaccepted == ["kv-secret:plain/changed", "policy:changed"]


def test_a_vault_that_another_cluster_has_rolled_back_to_is_rejected(cutover: Cutover) -> None:
    vault = cutover.start("final")
    vault.write("sys/policies/acl/holdfast-rollback", policy="# Rollback from the Holdfast cluster other")
    with pytest.raises(FailedPrecondition, match="another Holdfast cluster"):
        cutover.saved.run(vault, dry_run=True)


def test_later_writes_are_discarded_only_when_each_is_accepted(cutover: Cutover) -> None:
    vault, saved = cutover.start("final"), cutover.saved
    assert saved.run(vault, dry_run=True).unaccepted == []
    write(vault, LATE, "plaintext-late")
    delete(vault, "deleted")
    for path in ("upgraded/a", "dropped/folder/new", "dropped-2/data/a", "dropped-keys/keys/new"):
        vault.write(path, data={"v": "plaintext-late"})
    before = read_all(vault)
    stopped = saved.command(vault, "-accept-findings")
    assert (stopped.code, "plaintext-" in stopped.out) == (1, False)
    assert {word.removeprefix("-accept=") for word in stopped.out.split() if word.startswith("-accept=")} == CASES
    assert set(saved.run(vault).unaccepted) == CASES  # as if they had arisen after the preview
    assert read_all(vault) == before

    assert saved.run(vault, accepted=CASES).unaccepted == []
    assert [vault.read(f"plain/{name}")["v"] for name in ("changed", "both")] == ["plaintext-late", "holdfast"]
    assert vault.read("sys/policies/acl/changed")["policy"].strip() == policy("plaintext-late")
    assert not [folder for folder in ("plain", "sys/policies/acl") if "deleted" in vault.list(folder)]
    assert vault.read("sys/policies/acl/both")["policy"].strip() == policy("holdfast")
    assert vault.read("upgraded/data/a")["data"] == {"v": "imported"}
    assert not [path for path in vault.read("sys/mounts") if path.startswith("dropped")]


def test_write_after_incomplete_rollback_requires_acceptance(cutover: Cutover) -> None:
    vault = cutover.start("final")
    failed = [item.name for item in cutover.saved.run(vault).findings if item.severity == "failed"]
    assert failed == ["versioned/a"]  # written between Vault's snapshot and the import
    assert vault.read("versioned/data/a")["data"] == {"v": "before the import began"}
    write(vault, ("both",), "late")
    assert cutover.saved.run(vault).unaccepted == ["kv-secret:plain/both", "policy:both"]
    assert vault.read("plain/both")["v"] == "late"
