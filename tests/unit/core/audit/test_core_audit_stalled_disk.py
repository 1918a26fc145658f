"""A file device on a stalled disk cannot close. That must not keep other devices from opening."""

import asyncio
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import pytest
from support.node.core_node import CoreNode

from holdfast.audit_devices import file
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.plugin.internal.audit_device import AuditSink, Chain
from holdfast.storage.transaction import Transaction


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


async def test_a_device_waits_for_the_close_of_its_file_under_another_name(disk: Disk, tmp_path: Path) -> None:
    node, devices = await node_with_a_stalled_device(disk, tmp_path / "healthy.log")
    (tmp_path / "link").symlink_to(disk.directory)
    txn = Transaction(node.consensus, node.barrier)
    stalled = table.decode(await txn.get(table.TABLE_PATH))["a-stalled/"]
    options = stalled.options | {"file_path": str(tmp_path / "link" / "audit.log")}
    txn.put(table.TABLE_PATH, table.encode({"linked/": msgspec.structs.replace(stalled, options=options)}))
    await node.consensus.propose(txn.batch(), timeout_s=30)  # in one step, as a restore does

    asyncio.get_running_loop().call_later(0.3, disk.working.set)
    await node.ask("update", "secret/data/later", {"data": {"a": 1}})
    await devices.close()
    assert "secret/data/later" in (disk.directory / "audit.log").read_text()


async def test_a_stalled_close_occupies_no_thread_that_another_device_needs(disk: Disk, tmp_path: Path) -> None:
    async def open_file(path: Path) -> AuditSink:
        return await file.FileDevice().open({"file_path": str(path)}, Chain(lambda _: ""), node_id="n1")

    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    stalled = await open_file(disk.directory / "audit.log")
    disk.working.clear()
    pending = asyncio.gather(stalled.write(b'{"type":"event"}'), stalled.close())
    await asyncio.sleep(0)
    async with asyncio.timeout(30):
        healthy = await open_file(tmp_path / "healthy.log")
        await healthy.close()
    assert not pending.done()
    disk.working.set()
    await pending
