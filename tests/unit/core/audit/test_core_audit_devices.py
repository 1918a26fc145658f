"""Enabling and disabling audit devices, and device failures."""

import errno
import hashlib
import json
import shutil
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from structlog.testing import capture_logs
from support.node.core_node import CoreNode

from holdfast.audit_devices.file import FileDevice
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit.broker import AuditBroker
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.audit.table import TABLE_PATH
from holdfast.core.plugin.internal.audit_device import Chain
from holdfast.proto.errors import (
    AlreadyExists,
    AuditFailed,
    FailedPrecondition,
    Inconsistent,
    InvalidArgument,
    NotFound,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction


def devices_of_a_node() -> AuditDevices:
    return AuditDevices(
        {"file": FileDevice()}, node_id="n1", runtime=Runtime(wall_clock=datetime(2026, 11, 24, tzinfo=UTC).timestamp)
    )


async def a_node() -> tuple[CoreNode, AuditDevices]:
    devices = devices_of_a_node()
    node = CoreNode(audit=devices, system=audit_mounts(devices))
    return await node.bootstrap(), devices


def lines(path: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in path.read_text().splitlines()]


def kinds(path: Path) -> list[tuple[str, str]]:
    return [(line["type"], line.get("event") or line["request"]["path"]) for line in lines(path)]


async def test_requests_are_audited_from_enable_to_disable(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    node, devices = await a_node()
    await node.ask("update", "secret/data/before", {"data": {"a": 1}})
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(path)}})
    assert list(await node.ask("read", "sys/audit")) == ["file/"]
    await node.ask("update", "secret/data/x", {"data": {"password": "hunter2"}})
    with pytest.raises(Unauthenticated):
        await node.ask("read", "secret/data/x", token="hfs.guess")
    await node.ask("delete", "sys/audit/file")
    await node.ask("read", "secret/data/x")
    await devices.close()
    assert kinds(path) == [
        ("event", "audit_device_test"),
        ("request", "sys/audit"),
        ("response", "sys/audit"),
        ("request", "secret/data/x"),
        ("response", "secret/data/x"),
        ("request", "secret/data/x"),
        ("response", "secret/data/x"),
        ("request", "sys/audit/file"),
        ("response", "sys/audit/file"),
    ]
    text = path.read_text()
    assert "hunter2" not in text
    assert "hfs.guess" not in text
    refused = [line for line in lines(path) if line.get("error")]
    assert {line["error_code"] for line in refused} == {"UNAUTHENTICATED"}


async def test_audit_hash_matches_logged_value(tmp_path: Path) -> None:
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "audit.log")}})
    await node.ask("update", "secret/data/x", {"data": {"password": "hunter2"}})
    hashed = (await node.ask("update", "sys/audit-hash/file", {"input": "hunter2"}))["hash"]
    assert hashed in (tmp_path / "audit.log").read_text()
    with pytest.raises(NotFound):
        await node.ask("update", "sys/audit-hash/other", {"input": "hunter2"})
    await devices.close()


async def test_device_that_fails_test_entry_is_not_enabled(tmp_path: Path) -> None:
    node, devices = await a_node()
    with pytest.raises(FailedPrecondition, match="No such file"):
        await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "none" / "audit.log")}})
    assert await node.ask("read", "sys/audit") == {}
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    await devices.close()


@pytest.mark.parametrize(
    ("data", "error"),
    [
        ({"type": "carrier-pigeon"}, InvalidArgument),
        ({"options": {"file_path": "/x", "colour": "red"}}, InvalidArgument),
        ({"options": {"file_path": ["/x"]}}, InvalidArgument),
        ({"options": "file_path"}, InvalidArgument),
    ],
)
async def test_invalid_device_is_rejected(data: dict[str, Any], error: type[Exception]) -> None:
    node, _ = await a_node()
    with pytest.raises(error):
        await node.ask("update", "sys/audit/file", data)


async def test_duplicate_device_path_is_rejected(tmp_path: Path) -> None:
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "audit.log")}})
    with pytest.raises(AlreadyExists):
        await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "other.log")}})
    assert not (tmp_path / "other.log").exists()
    await devices.close()


async def one_whose_folder_is_gone(folder: Path) -> tuple[CoreNode, AuditDevices]:
    """A node with a device that it cannot open any more."""
    folder.mkdir()
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(folder / "audit.log")}})
    devices.sealed("a restart")  # closes the device
    await devices.close()
    (folder / "audit.log").unlink()
    folder.rmdir()
    return node, devices


async def test_node_rejects_requests_until_audit_device_opens(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    folder = tmp_path / "logs"
    monkeypatch.setattr("holdfast.core.audit.devices.REOPEN_S", 0.0)
    node, devices = await one_whose_folder_is_gone(folder)
    with pytest.raises(AuditFailed):
        await node.ask("read", "sys/mounts")
    folder.mkdir()
    await node.ask("read", "sys/mounts")
    await devices.close()
    assert kinds(folder / "audit.log") == [("request", "sys/mounts"), ("response", "sys/mounts")]


async def test_enable_request_is_audited_before_device_is_tested(tmp_path: Path) -> None:
    node, devices = await one_whose_folder_is_gone(tmp_path / "logs")
    with pytest.raises(AuditFailed):
        await node.ask("update", "sys/audit/other", {"type": "file", "options": {"file_path": str(tmp_path / "other")}})
    assert not (tmp_path / "other").exists()
    await devices.close()


async def test_sealing_is_recorded_and_closes_the_device(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(path)}})
    await node.ask("read", "sys/mounts")
    devices.sealed("contact with a quorum was lost")
    await devices.close()
    again = await FileDevice().open({"file_path": str(path)}, Chain(lambda _: ""), node_id="n1")  # no device holds it
    await again.close()
    last = lines(path)[-1]
    assert (last["type"], last["event"]) == ("event", "sealed")
    assert last["data"] == {"reason": "contact with a quorum was lost"}


async def test_cluster_verifies_only_its_own_audit_lines(tmp_path: Path) -> None:
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "audit.log")}})
    await node.ask("read", "sys/mounts")
    line = (tmp_path / "audit.log").read_bytes().splitlines()[-1]
    asked = {
        "digest": hashlib.sha256(line[: line.rindex(b',"mac":"') + 1]).hexdigest(),
        "mac": json.loads(line)["chain"]["mac"],
    }
    forged = asked | {"digest": hashlib.sha256(line.replace(b"mounts", b"secret")).hexdigest()}
    answer = await node.ask("update", "sys/audit-verify", {"lines": [asked, forged]})
    assert answer == {"valid": [True, False]}
    for malformed in ([], "x", [1], [{"digest": "zz", "mac": ""}], [asked] * 1001):
        with pytest.raises(InvalidArgument):
            await node.ask("update", "sys/audit-verify", {"lines": malformed})
    await devices.close()


async def test_unreadable_audit_table_fails_requests() -> None:
    node, _ = await a_node()
    txn = Transaction(node.consensus, node.barrier)
    txn.put(TABLE_PATH, b"\xc1")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(Inconsistent):
        await node.ask("read", "sys/mounts")


async def test_stale_transaction_does_not_undo_device_enable(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    node, devices = await a_node()
    stale = Transaction(node.consensus, node.barrier)
    await stale.get(TABLE_PATH)
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(path)}})
    await node.ask("read", "sys/mounts")
    assert (await devices.current(stale)).active
    await node.ask("read", "sys/mounts")  # by the same open device
    await devices.close()
    assert [kind for kind, _ in kinds(path)] == ["event", "request", "response", "request", "response"]


async def test_reenabled_device_waits_for_file_release(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    node, devices = await a_node()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(path)}})
    await node.ask("read", "sys/mounts")
    devices.sealed("for a moment")
    await node.ask("read", "sys/mounts")  # the node is unsealed again before the last entry is written
    await devices.close()
    assert [kind for kind, _ in kinds(path)] == ["event", "request", "response", "event", "request", "response"]


async def test_audit_file_is_reusable_immediately_after_disable(tmp_path: Path) -> None:
    options = {"file_path": str(tmp_path / "audit.log")}
    node, devices = await a_node()
    for _ in range(3):
        await node.ask("update", "sys/audit/file", {"options": options})
        await node.ask("read", "sys/mounts")
        await node.ask("delete", "sys/audit/file")
    await node.ask("update", "sys/audit/file", {"options": options})
    await node.ask("read", "sys/mounts")
    (device,) = (enabled.device for enabled in devices._enabled.values())
    await node.ask("delete", "sys/audit/file")  # this node's next request is the check of the file
    assert not await devices.test_here(Transaction(node.consensus, node.barrier), "file/", device)
    await devices.close()


async def test_vault_device_options_are_stored_when_accurate(tmp_path: Path) -> None:
    node, devices = await a_node()
    options = {"file_path": str(tmp_path / "audit.log"), "log_raw": "false", "format": "json"}
    await node.ask("update", "sys/audit/file", {"options": options})
    assert (await node.ask("read", "sys/audit"))["file/"]["options"] == options
    with pytest.raises(InvalidArgument, match="log_raw is always false"):
        await node.ask("update", "sys/audit/raw", {"type": "file", "options": options | {"log_raw": "true"}})
    await devices.close()


async def test_device_failure_and_recovery_are_logged_once() -> None:
    class Full:
        name = "file/"
        full = True

        async def record(self, entry: bytes) -> None:
            if self.full:
                raise OSError(errno.ENOSPC, "No space left on device")

    device = Full()
    broker = AuditBroker([device])
    with capture_logs() as logs:
        for _ in range(3):
            with pytest.raises(AuditFailed, match="audit_device_fails"):
                await broker.record(b"{}")
        device.full = False
        await broker.record(b"{}")
    assert [(line["event"], line["device"], line.get("error")) for line in logs] == [
        ("audit_device_fails", "file/", "No space left on device"),
        ("audit_device_works_again", "file/", None),
    ]


async def test_discarding_device_does_not_stand_in_for_one_that_fails(tmp_path: Path) -> None:
    node, devices = await a_node()
    await node.ask("update", "sys/audit/nowhere", {"type": "file", "options": {"file_path": "discard"}})
    assert list(await node.ask("read", "sys/audit")) == ["nowhere/"]
    (tmp_path / "logs").mkdir()
    await node.ask("update", "sys/audit/file", {"options": {"file_path": str(tmp_path / "logs/audit.log")}})
    shutil.rmtree(tmp_path / "logs")
    with pytest.raises(AuditFailed):
        await node.ask("read", "sys/audit")
    await devices.close()
