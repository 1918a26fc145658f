"""The file handling of quorum recovery: the data folders of stopped nodes and the reports about them.

This module locks the folders so that no node starts meanwhile, and reads them completely to detect damage.
`cluster/raft/recovery.py` compares the logs and decides.
"""

import hashlib
import os
import socket
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import msgspec

from holdfast.cluster.raft import recovery
from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.lineage import ID_BYTES
from holdfast.cluster.raft.membership import Configuration
from holdfast.cluster.raft.recovery import Plan, Survivor
from holdfast.cluster.raft.snapshot_install import reconcile
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.common.file_kinds import exists
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, Fatal, InvalidArgument
from holdfast.proto.snapshot_file import SUFFIX, SnapshotDamaged, SnapshotReader
from holdfast.server.config import parse_address
from holdfast.server.process import identity, upgrade_copy
from holdfast.server.process.setup import DataFolder
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.rocksdb import RocksStore
from holdfast.storage.rocksdb_home import RocksHome

REPORT_FORMAT = "holdfast recovery report, format 1"
REPORT_BYTES_MAX = 64 * 1024 * 1024
RESTORE_FOLDER = "restore"
"""The subfolder of a data folder that holds the snapshot files of restores."""

GIVE_UP_RESTORE = "--give-up-restore"
"""The option that abandons a restore whose snapshot file is lost."""

PROBE_TIMEOUT_S = 2.0
"""The connection timeout when checking that a lost member is really down."""


class _Report(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    format: str
    sha256: str
    survivor: Survivor


@dataclass
class Stopped:
    """A stopped node's data folder, locked and open."""

    data_dir: Path
    journal: Journal
    survivor: Survivor


@contextmanager
def opened(data_dir: Path) -> Iterator[Stopped]:
    """Lock a stopped node's folder and read all of it.

    Like a starting node, this saves a copy of data below the floor, and completes or rolls back an operation that a
    crash interrupted. It changes nothing else.

    Raises FailedPrecondition if the folder is not a cluster member's, ConfigError if a node is running on it, and
    Corruption if it is damaged.
    """
    if not exists(data_dir / "journal") or not exists(data_dir / identity.FILE):
        raise FailedPrecondition(f"{data_dir} is not the data folder of a node (it lacks journal or {identity.FILE})")
    owner_uid = data_dir.stat().st_uid
    if owner_uid != os.geteuid():
        raise FailedPrecondition(
            f"{data_dir} belongs to another user (id {owner_uid}), whose node could not use files written by"
            f" you. Run this command as that user: sudo -u '#{owner_uid}' ..."
        )
    with ExitStack() as held:
        held.enter_context(DataFolder(data_dir))
        owner = identity.read(data_dir)
        assert owner is not None, "it was there a moment ago"
        if owner.left_behind:
            raise FailedPrecondition(
                f"{data_dir}: {owner.node_id} was removed by an earlier recovery. Omit this data folder"
            )
        try:
            upgrade_copy.save_if_below_floor(data_dir)
            journal_store = RocksStore.open(data_dir / "journal")
            held.callback(journal_store.close)
            home = RocksHome.open(data_dir / "state")
            held.callback(home.close)
            journal = Journal(journal_store, initial=None)
            machine = StateMachine(home.store)
            reconcile(journal, machine)
            for _ in home.store.scan(b""):
                pass  # reading verifies the checksums
        except Fatal as error:
            raise type(error)(f"{data_dir} ({owner.node_id}): {error.message}. Recover without this node") from error
        yield Stopped(
            data_dir,
            journal,
            recovery.survey(
                journal,
                machine,
                node_id=owner.node_id,
                cluster_name=owner.cluster_name,
                files=snapshot_files(data_dir / RESTORE_FOLDER),
            ),
        )


def snapshot_files(folder: Path) -> list[str]:
    """Return the SHA-256 digests of the intact, correctly named snapshot files in the folder."""
    digests: list[str] = []
    for path in sorted(folder.glob(f"*{SUFFIX}")):
        try:
            with path.open("rb") as file:
                reader = SnapshotReader(file)
                reader.verify()
        except OSError, SnapshotDamaged:
            continue  # treat a damaged file as missing
        if reader.digest.hex() == path.name.removesuffix(SUFFIX):
            digests.append(reader.digest.hex())
    return digests


def encode_report(survivor: Survivor) -> bytes:
    """Encode a report as JSON, with a checksum that reveals damage or edits."""
    body = msgspec.json.encode(survivor)
    report = _Report(format=REPORT_FORMAT, sha256=hashlib.sha256(body).hexdigest(), survivor=survivor)
    return msgspec.json.encode(report) + b"\n"


def write_report(path: Path, survivor: Survivor) -> None:
    """Write a report. Raises AlreadyExists (a report is never overwritten) or InvalidArgument."""
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with open(descriptor, "wb") as file:
            file.write(encode_report(survivor))
            file.flush()
            os.fsync(file.fileno())
    except FileExistsError:
        raise AlreadyExists(f"{path} exists and is not overwritten; choose another name") from None
    except OSError as error:
        raise InvalidArgument(f"{path} cannot be written: {error.strerror or error}; choose another path") from error


def read_report(path: Path) -> Survivor:
    """Read a report. Raises InvalidArgument if it is unreadable, damaged or edited."""
    try:
        if path.stat().st_size > REPORT_BYTES_MAX:
            raise InvalidArgument(f"{path} is too large to be a recovery report")
        report = msgspec.json.decode(path.read_bytes(), type=_Report)
    except OSError as error:
        raise InvalidArgument(f"{path} cannot be read: {error.strerror or error}") from None
    except MALFORMED:
        raise InvalidArgument(f"{path} is not a recovery report, or was damaged in transfer; create it again") from None
    body = msgspec.json.encode(report.survivor)
    if report.format != REPORT_FORMAT or hashlib.sha256(body).hexdigest() != report.sha256:
        raise InvalidArgument(f"{path} is damaged, or was written by another version; create it again")
    return report.survivor


def inspect(data_dir: Path) -> Survivor:
    """Return the summary of a stopped node's folder. Raises the errors of `opened`."""
    with opened(data_dir) as stopped:
        return stopped.survivor


def gather(data_dirs: Sequence[Path], reports: Sequence[Path]) -> list[Survivor]:
    """Return the survivors from the given folders and reports."""
    return [inspect(data_dir) for data_dir in data_dirs] + [read_report(path) for path in reports]


Probe = Callable[[str], bool]
"""Tests whether a program accepts connections at host:port, to confirm that a lost member is down."""


def accepts(address: str) -> bool:
    """Tests whether a program accepts connections at host:port, to confirm that a lost member is down."""
    try:
        with socket.create_connection(parse_address(address), timeout=PROBE_TIMEOUT_S):
            return True
    except OSError:
        return False


def check_silent(plan: Plan, probe: Probe = accepts) -> None:
    """Raise FailedPrecondition if another member accepts connections, because it may still be serving requests."""
    others = [member for member in plan.best.members if member.node_id != plan.best.node_id]
    alive = [member for member in others if probe(member.cluster_address)]
    if alive:
        shown = ", ".join(f"{member.node_id} ({member.cluster_address})" for member in alive)
        raise FailedPrecondition(
            f"a process accepts connections at the address of {shown}. If it is the node, stop it and include"
            " its data folder or report; if its machine is partly running, switch it off first"
        )


def check_complete(plan: Plan, data_dir: Path) -> None:
    """Raise FailedPrecondition if the best survivor lacks the snapshot file of a pending restore."""
    for sha256, holders in plan.lacking:
        destination = data_dir / RESTORE_FOLDER / (sha256 + SUFFIX)
        source = (
            f"{' or '.join(holders)} has it: copy it from {RESTORE_FOLDER}/ of that data folder"
            if holders
            else "No survivor has it: copy it from where it was restored from (under another name, the "
            "SHA-256 decides; extract an archive from Vault's API with `tar -xzOf FILE --exclude=SHA256SUMS.sealed`),"
            f" or from {RESTORE_FOLDER}/ of a lost node's data folder"
        )
        otherwise = "" if holders else f". If the file is lost, see {GIVE_UP_RESTORE}"
        raise FailedPrecondition(
            f"the log of {plan.best.node_id} holds a restore that was not applied yet, and its data folder"
            f" lacks the snapshot file (SHA-256 {sha256}), so the node would wait for the file forever."
            f" Nothing was done. {source} to {destination}, readable for the node's user, and run this"
            f" again{otherwise}"
        )


@dataclass(frozen=True)
class Recovered:
    """The result of a recovery: the folder that was changed, and its new membership."""

    plan: Plan
    data_dir: Path
    configuration: Configuration
    index: int


def apply(
    data_dirs: Sequence[Path],
    reports: Sequence[Path],
    *,
    cluster_address: str,
    api_address: str,
    confirm: Callable[[Plan], None],
    random_bytes: Callable[[int], bytes],
    probe: Probe = accepts,
    give_up_restore: bool = False,
) -> Recovered:
    """Make the best survivor the only member. Its folder must be in `data_dirs`; all folders stay locked throughout.

    cluster_address, api_address: the node's new addresses; empty keeps the current ones.
    confirm: receives the plan, and raises to abort.
    give_up_restore: see `recovery.plan`.

    Raises the errors of `opened`, `recovery.plan`, `check_complete` and `check_silent`.
    """
    with ExitStack() as held:
        stopped = [held.enter_context(opened(data_dir)) for data_dir in data_dirs]
        plan = recovery.plan(
            [node.survivor for node in stopped] + [read_report(path) for path in reports],
            give_up_restore=give_up_restore,
        )
        best = next((node for node in stopped if node.survivor is plan.best), None)
        if best is None:
            raise FailedPrecondition(
                f"{plan.best.node_id} has the best log, and its data folder is not here: run this on its machine, with "
                "the reports of the others"
            )
        check_complete(plan, best.data_dir)
        check_silent(plan, probe)
        confirm(plan)
        old = next(member for member in plan.best.members if member.node_id == plan.best.node_id)
        member = Member(
            node_id=old.node_id,
            cluster_address=cluster_address or old.cluster_address,
            api_address=api_address or old.api_address,
        )
        configuration = recovery.recover(
            best.journal,
            member=member,
            term=plan.term,
            recovery_id=random_bytes(ID_BYTES),
            given_up_from=plan.given_up_from,
        )
        return Recovered(plan, best.data_dir, configuration, best.journal.last_index)
