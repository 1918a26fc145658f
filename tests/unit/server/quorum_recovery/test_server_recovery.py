"""Quorum recovery on real data directories: preconditions, survivor reports and ownership."""

import hashlib
import json
import subprocess
from pathlib import Path

import pytest
from support.inputs.snapshot_files import file_of
from support.processes.command import CommandResult, holdfastd
from support.virtual.raft_machine import entries_of, put

from holdfast.cluster.raft import membership, restore
from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.raft.entries import Kind, follow
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.recovery import Plan, plan
from holdfast.cluster.raft.restore import Restoration
from holdfast.proto.errors import AlreadyExists, Corruption, FailedPrecondition, InvalidArgument
from holdfast.server.config import ConfigError
from holdfast.server.process import identity
from holdfast.server.process.identity import Identity
from holdfast.server.process.setup import DataFolder
from holdfast.server.quorum_recovery import data_folders
from holdfast.server.quorum_recovery.report import plan_text
from holdfast.storage.rocksdb import RocksStore

MEMBERS = tuple(
    Member(node_id=f"node-{n}", cluster_address=f"127.0.0.{n}:1", api_address=f"127.0.0.{n}:8200") for n in range(1, 6)
)


def stopped(folder: Path, node_id: str, count: int) -> Path:
    """Return the data directory of a stopped node with `count` entries after the bootstrap entry."""
    with DataFolder(folder):
        identity.claim(folder, node_id=node_id, cluster_name="production")
        store = RocksStore.open(folder / "journal")
        journal = Journal(store, initial=membership.initial(MEMBERS))
        for entry in entries_of(journal.last, *[put(b"k", b"%d" % n) for n in range(count)], term=1):
            journal.append(entry)
        journal.setCurrentTerm(1, None)
        journal.mark_log_complete()
        journal.note_founded()
        journal.sync()
        store.close()
        RocksStore.open(folder / "state").close()
    return folder


def recover(*arguments: str) -> CommandResult:
    return holdfastd("recover", *arguments)


def apply(
    data_dirs: list[Path], reports: list[Path], *, agree: bool = True, answering: str = "", **options: bool
) -> data_folders.Recovered:
    def confirm(_plan: Plan) -> None:
        if not agree:
            raise FailedPrecondition("no")

    return data_folders.apply(
        data_dirs,
        reports,
        cluster_address="",
        api_address="moved.example.org:8200",
        confirm=confirm,
        random_bytes=lambda count: b"r" * count,
        probe=lambda address: address == answering,
        **options,
    )


def test_unwritable_report_is_not_a_fatal_error(tmp_path: Path) -> None:
    survivor = data_folders.inspect(stopped(tmp_path / "4", "node-4", 5))
    with pytest.raises(InvalidArgument, match="choose another path"):
        data_folders.write_report(tmp_path / "missing/report.json", survivor)


def test_recovery_accepts_report_in_place_of_data_directory(tmp_path: Path) -> None:
    better, other = stopped(tmp_path / "4", "node-4", 5), stopped(tmp_path / "5", "node-5", 3)
    report = tmp_path / "node-5.json"
    data_folders.write_report(report, data_folders.inspect(other))
    assert data_folders.read_report(report) == data_folders.inspect(other)
    with pytest.raises(AlreadyExists, match="not overwritten"):
        data_folders.write_report(report, data_folders.inspect(better))
    done = apply([better], [report])
    assert "node-4: its log is the most complete" in plan_text(done.plan)
    assert done.configuration.members == (
        Member(node_id="node-4", cluster_address="127.0.0.4:1", api_address="moved.example.org:8200"),
    )
    again = data_folders.inspect(better)
    assert (again.members, again.lineage, again.last.index) == (done.configuration.members, b"r".hex() * 8, 7)
    with pytest.raises(FailedPrecondition, match="only voter"):
        apply([better], [])


@pytest.mark.parametrize("damage", ["cut", "edited", "empty", "other", "reordered"])
def test_altered_report_is_rejected(damage: str, tmp_path: Path) -> None:
    report = tmp_path / "report.json"
    whole = data_folders.encode_report(data_folders.inspect(stopped(tmp_path / "4", "node-4", 5)))
    edited = json.loads(whole)
    edited["survivor"]["last"]["index"] = 999
    texts = {
        "cut": whole[:-9],
        "edited": json.dumps(edited).encode(),
        "empty": b"",
        "other": b'{"format": "x"}',
        "reordered": whole.replace(b"report, format 1", b"report, format 2"),
    }
    report.write_bytes(texts[damage])
    with pytest.raises(InvalidArgument, match=r"report\.json"):
        data_folders.read_report(report)


def test_recovery_aborts_with_live_member_or_without_confirmation(tmp_path: Path) -> None:
    folder = stopped(tmp_path / "4", "node-4", 5)
    before = data_folders.inspect(folder)
    with pytest.raises(FailedPrecondition, match=r"accepts connections at the address of node-2 \(127.0.0.2:1\)"):
        apply([folder], [], answering="127.0.0.2:1")
    with pytest.raises(FailedPrecondition, match="no"):
        apply([folder], [], agree=False)
    assert data_folders.inspect(folder) == before


def test_only_best_survivor_is_modified(tmp_path: Path) -> None:
    worse, better = stopped(tmp_path / "4", "node-4", 2), stopped(tmp_path / "5", "node-5", 3)
    report = tmp_path / "5.json"
    data_folders.write_report(report, data_folders.inspect(better))
    with pytest.raises(FailedPrecondition, match="node-5 has the best log, and its data folder is not here"):
        apply([worse], [report])
    with pytest.raises(InvalidArgument, match="node-5 is given twice"):
        apply([better], [report])


def with_restore(folder: Path, sha256: bytes) -> Path:
    """The log ends with a restore that has not been applied."""
    store = RocksStore.open(folder / "journal")
    journal = Journal(store, initial=None)
    payload = restore.encode(Restoration(sha256, replace_keys=False))
    journal.append(
        follow(journal.last, term=1, cluster_time_ms=journal.last.cluster_time_ms, kind=Kind.RESTORE, payload=payload)
    )
    journal.sync()
    store.close()
    return folder


def test_recovery_does_not_leave_survivor_waiting_for_restore_file(tmp_path: Path) -> None:
    file = file_of([(b"c1", b"v"), (b"s1", b"v")])
    sha256 = hashlib.sha256(file).digest()
    name = f"{sha256.hex()}.hfsnap"
    better = with_restore(stopped(tmp_path / "4", "node-4", 5), sha256)
    other = stopped(tmp_path / "5", "node-5", 3)
    before = data_folders.inspect(better)
    assert before.restores == ((7, sha256.hex()),)
    with pytest.raises(FailedPrecondition, match="No survivor has it: copy it from where it was restored"):
        apply([better, other], [])
    (other / "restore").mkdir()
    (other / "restore" / name).write_bytes(file)
    (better / "restore").mkdir()
    for damaged in (file[:-1], file_of([(b"c1", b"other")])):
        (better / "restore" / name).write_bytes(damaged)
        with pytest.raises(FailedPrecondition, match="node-5 has it: copy it"):
            apply([better, other], [])
    assert data_folders.inspect(better) == before, "nothing was changed"
    assert f"SHA-256 {sha256.hex()}; node-5 has it" in plan_text(plan([before, data_folders.inspect(other)]))
    (better / "restore" / name).write_bytes(file)
    assert apply([better, other], []).plan.lacking == ()


def test_restore_with_lost_file_can_be_abandoned_with_later_entries(tmp_path: Path) -> None:
    sha256 = hashlib.sha256(b"lost").digest()
    folder = str(with_restore(stopped(tmp_path / "4", "node-4", 5), sha256))
    refused = recover("apply", "--data-dir", folder, "--confirm", "production")
    assert (refused.code, "lost, see --give-up-restore" in refused.err) == (1, True)
    unasked = recover("apply", "--data-dir", folder, "--give-up-restore")
    assert unasked.code == 1
    assert "Permanently discarded: the restore at index 7" in unasked.err
    assert sha256.hex() in unasked.err
    assert data_folders.inspect(Path(folder)).last.index == 7, "nothing was done"
    done = recover("apply", "--data-dir", folder, "--give-up-restore", "--confirm", "production")
    assert done.code == 0, done.err
    after = data_folders.inspect(Path(folder))
    assert (after.last.index, after.restores, [member.node_id for member in after.members]) == (7, (), ["node-4"])


def test_other_restores_cannot_be_abandoned(tmp_path: Path) -> None:
    with pytest.raises(FailedPrecondition, match="no restore to abandon"):
        apply([stopped(tmp_path / "4", "node-4", 5)], [], give_up_restore=True)


def test_recovery_rejects_running_node(tmp_path: Path) -> None:
    folder = stopped(tmp_path / "4", "node-4", 2)
    with DataFolder(folder), pytest.raises(ConfigError, match="in use"):
        data_folders.inspect(folder)


def test_non_node_directory_is_rejected_and_unchanged(tmp_path: Path) -> None:
    with pytest.raises(FailedPrecondition, match="not the data folder of a node"):
        data_folders.inspect(tmp_path / "nowhere")
    assert not (tmp_path / "nowhere").exists()


@pytest.mark.parametrize("part", ["journal", "state"])
def test_damaged_store_is_rejected_with_the_nodes_name(part: str, tmp_path: Path) -> None:
    folder = stopped(tmp_path / "4", "node-4", 50)
    store = RocksStore.open(folder / part)
    store.write([(b"z%d" % n, b"x" * 500) for n in range(50)])
    store.sync()
    store.close()
    for table in (folder / part).glob("*.sst"):
        whole = bytearray(table.read_bytes())
        whole[20:60] = bytes(40)
        table.write_bytes(whole)
    with pytest.raises(Corruption, match=r"node-4.*Recover without this node"):
        data_folders.inspect(folder)


def test_data_directory_is_bound_to_one_node(tmp_path: Path) -> None:
    identity.claim(tmp_path, node_id="node-1", cluster_name="production")
    identity.claim(tmp_path, node_id="node-1", cluster_name="renamed")
    assert identity.read(tmp_path) == Identity(node_id="node-1", cluster_name="renamed")
    with pytest.raises(ConfigError, match="is the data folder of node-1, and this node is node-2"):
        identity.claim(tmp_path, node_id="node-2", cluster_name="renamed")


def test_excluded_node_does_not_restart_and_gives_hint(tmp_path: Path) -> None:
    folder = stopped(tmp_path / "4", "node-4", 1)
    identity.leave_behind(folder, b"\x01" * 8)
    with pytest.raises(ConfigError, match="join it as a new node"):
        identity.claim(folder, node_id="node-4", cluster_name="production")
    with pytest.raises(FailedPrecondition, match="removed by an earlier recovery"):
        data_folders.inspect(folder)


def test_excluded_node_restarts_after_the_command_in_the_manual(tmp_path: Path) -> None:
    folder = stopped(tmp_path / "4", "node-4", 1)
    identity.leave_behind(folder, b"\x01\xfe" * 8)
    with pytest.raises(ConfigError, match="If the recovery was a mistake"):
        identity.claim(folder, node_id="node-4", cluster_name="production")
    page = Path(__file__).parents[4] / "docs/operations/quorum-recovery.md"
    (command,) = [line for line in page.read_text().splitlines() if identity.FILE in line]
    subprocess.run(["sh", "-c", command.replace("/var/lib/holdfast", ".")], cwd=folder, check=True)
    identity.claim(folder, node_id="node-4", cluster_name="production")


def test_a_damaged_identity_is_corruption(tmp_path: Path) -> None:
    (tmp_path / identity.FILE).write_bytes(b'{"node_id": "node-1"')
    with pytest.raises(Corruption, match="does not decode"):
        identity.read(tmp_path)


def test_command_asks_for_the_clusters_name_and_rejects_wrong_addresses(tmp_path: Path) -> None:
    folder = str(stopped(tmp_path / "4", "node-4", 5))
    unasked = recover("apply", "--data-dir", folder)
    assert (unasked.code, "--confirm production" in unasked.err) == (1, True)
    misnamed = recover("apply", "--data-dir", folder, "--confirm", "staging")
    assert (misnamed.code, "not the cluster's name, production" in misnamed.err) == (1, True)
    odd = recover("apply", "--data-dir", folder, "--confirm", "production", "--cluster-address", "0.0.0.0:1")
    assert (odd.code, "cannot be dialled" in odd.err) == (1, True)
    none = recover("apply", "--confirm", "production")
    assert (none.code, "--data-dir" in none.err) == (1, True)
    assert json.loads(recover("inspect", "--data-dir", folder, "--format", "json").out)["data"]["recoveries"] == 0
    done = recover("apply", "--data-dir", folder, "--confirm", "production")
    assert done.code == 0, done.err
    assert json.loads(recover("inspect", "--data-dir", folder, "--format", "json").out)["data"]["recoveries"] == 1


def test_directory_with_another_owner_is_rejected_before_writing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = stopped(tmp_path / "4", "node-4", 1)
    before = sorted(path.name for path in (folder / "journal").iterdir())
    monkeypatch.setattr("os.geteuid", lambda: folder.stat().st_uid + 1)
    with pytest.raises(FailedPrecondition, match="belongs to another user"):
        data_folders.inspect(folder)
    assert sorted(path.name for path in (folder / "journal").iterdir()) == before
