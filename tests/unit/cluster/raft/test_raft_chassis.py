"""The pysyncobj base class: version check, no threads or file descriptors, and disabled unsafe methods."""

import os
import threading

import pysyncobj.syncobj
import pytest
from support.virtual.raft_machine import SingleMachine

from holdfast.cluster.raft import chassis
from holdfast.cluster.raft.chassis import ChassisMismatch
from holdfast.cluster.raft.consensus import Role
from holdfast.proto.errors import Fatal


def test_unsupported_pysyncobj_version_is_rejected_with_hint(monkeypatch: pytest.MonkeyPatch) -> None:
    chassis.check_source()
    monkeypatch.setattr(chassis, "SOURCE_SHA256", "0" * 64)
    with pytest.raises(ChassisMismatch, match="install-locked") as refused:
        SingleMachine()
    assert isinstance(refused.value, Fatal)


def test_raft_core_opens_no_thread_or_file_descriptor() -> None:
    threads, descriptors = set(threading.enumerate()), set(os.listdir("/proc/self/fd"))
    node = SingleMachine()
    node.lead()
    assert set(threading.enumerate()) <= threads
    assert set(os.listdir("/proc/self/fd")) <= descriptors


@pytest.mark.parametrize(
    "name",
    ["_applyCommand", "_checkCommandsToApply", "setCodeVersion", "addNodeToCluster", "removeNodeFromCluster",
     "transferLeadership", "forceLogCompaction", "_SyncObj__loadDumpFile", "_SyncObj__tryLogCompaction",
     "_SyncObj__doApplyCommand", "_SyncObj__sendAppendEntries", "_SyncObj__applyLogEntries",
     "_SyncObj__deleteEntriesFrom", "_SyncObj__doChangeCluster", "_SyncObj__sendNextNodeIdx"],
)  # fmt: skip
def test_unsafe_parts_are_overridden_by_their_exact_names_and_reject(name: str) -> None:
    assert hasattr(pysyncobj.syncobj.SyncObj, name), "the name exists in the base, so the override takes effect"
    with pytest.raises(AssertionError):
        getattr(SingleMachine().machine, name)()


@pytest.mark.parametrize(
    "name",
    [
        "_onTick",
        "_SyncObj__onMessageReceived",
        "_SyncObj__onBecomeLeader",
        "_SyncObj__onNodeConnected",
        "_SyncObj__onNodeDisconnected",
        "_SyncObj__generateRaftTimeout",
    ],
)
def test_override_names_match_pysyncobj_base_class(name: str) -> None:
    base, ours = getattr(pysyncobj.syncobj.SyncObj, name), getattr(type(SingleMachine().machine), name)
    assert base is not ours


def test_pysyncobj_state_matches_raft_state() -> None:
    node = SingleMachine()
    node.lead()
    status = node.machine.getStatus()
    assert status["raft_term"] == node.machine.term
    assert status["commit_idx"] == node.machine.commit
    assert status["state"] == 2
    assert status["partner_nodes_count"] == 2
    assert node.machine._isLeader()
    assert node.machine.role is Role.LEADER
