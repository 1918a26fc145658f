"""A file device on a stalled disk cannot close. That must not keep other devices from opening."""

import asyncio
import threading
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.core_node import CoreNode

from holdfast.audit_devices import file
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts


class Disk:
    """A directory in which the file device's writes block while `working` is clear."""

    def __init__(self, directory: Path) -> None:
        directory.mkdir()
        self.directory = directory
        self.working = threading.Event()
        self.working.set()


@pytest.fixture
def disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Disk]:
    disk = Disk(tmp_path / "stalled")
    write = file._FileSink._write_some

    def write_when_working(sink: file._FileSink, data: memoryview) -> int:
        if sink._settings.path.parent == disk.directory:
            disk.working.wait(60)
        return write(sink, data)

    monkeypatch.setattr(file._FileSink, "_write_some", write_when_working)
    yield disk
    disk.working.set()


async def enable(node: CoreNode, name: str, path: Path) -> None:
    await node.ask("update", f"sys/audit/{name}", {"type": "file", "options": {"file_path": str(path)}})


async def node_with_a_stalled_device(disk: Disk, healthy: Path) -> tuple[CoreNode, AuditDevices]:
    devices = AuditDevices({"file": file.FileDevice()}, node_id="n1", runtime=Runtime())
    node = await CoreNode(audit=devices, system=audit_mounts(devices)).bootstrap()
    await enable(node, "a-stalled", disk.directory / "audit.log")
    await enable(node, "b-healthy", healthy)
    await node.ask("read", "sys/mounts")
    disk.working.clear()
    await node.ask("read", "sys/mounts")
    return node, devices


async def test_a_device_is_enabled_after_a_stalled_one_was_disabled(disk: Disk, tmp_path: Path) -> None:
    node, devices = await node_with_a_stalled_device(disk, tmp_path / "healthy.log")
    await node.ask("delete", "sys/audit/a-stalled")
    async with asyncio.timeout(30):
        await enable(node, "new", tmp_path / "new.log")
        await node.ask("delete", "sys/audit/b-healthy")
        await node.ask("update", "secret/data/later", {"data": {"a": 1}})
    assert "secret/data/later" in (tmp_path / "new.log").read_text()
    disk.working.set()
    await devices.close()


async def test_a_healthy_device_reopens_after_an_unseal_beside_a_stalled_one(disk: Disk, tmp_path: Path) -> None:
    node, devices = await node_with_a_stalled_device(disk, tmp_path / "healthy.log")
    devices.sealed("contact with a quorum was lost")
    async with asyncio.timeout(30):
        await node.ask("update", "secret/data/later", {"data": {"a": 1}})
    assert "secret/data/later" in (tmp_path / "healthy.log").read_text()

    disk.working.set()
    await devices.close()
    assert "secret/data/later" in (disk.directory / "audit.log").read_text(), "it reopens once its file is released"
