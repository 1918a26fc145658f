"""Each configured path hangs, before or after its first use. It keeps a fixed number of threads, and stops nothing."""

import asyncio
import io
import os
import subprocess
import sys
import threading
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.audit_devices.common import destinations
from holdfast.audit_devices.common.destinations import Destinations
from holdfast.audit_devices.file import FileDevice
from holdfast.audit_devices.http import HttpDevice
from holdfast.audit_devices.socket import SocketDevice
from holdfast.audit_devices.syslog import SyslogDevice
from holdfast.cluster.runtime import Runtime
from holdfast.common import path_threads
from holdfast.core.audit import table
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.binary.host.handshake import check_handshake
from holdfast.core.plugin.internal.audit_device import Chain
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable
from holdfast.server.audit import auditing
from holdfast.server.certificates import pki
from holdfast.server.certificates.reload import Certificates
from holdfast.server.config import ApiConfig, ClusterConfig, NodeConfig, TlsFiles
from holdfast.server.process.disk import DiskWatch
from holdfast.server.process.setup import DataFolder
from holdfast.server.seal.provider_entries import ProviderEntries
from holdfast.server.service.backup_target import BackupTargetMonitor
from holdfast.server.snapshots.schedule import SnapshotSchedule
from holdfast.server.snapshots.snapshot_config import SnapshotSettings
from holdfast.server.snapshots.targets import FolderTarget
from holdfast.server.telemetry.metrics import Metrics

Use = Callable[[], Awaitable[object]]
_CALLS = [(io, "open"), *((os, name) for name in ("open", "stat", "lstat", "statvfs", "scandir", "listdir"))]


class Share:
    """A directory in which every call blocks while `working` is clear."""

    def __init__(self, path: Path) -> None:
        path.mkdir()
        self.path = path
        self.working = threading.Event()
        self.working.set()
        self.blocked: list[threading.Thread] = []

    def call(self, function: Callable[..., Any], path: Any = ".", *args: Any, **options: Any) -> Any:
        if not self.working.is_set() and str(path).startswith(str(self.path)):
            assert threading.current_thread() is not threading.main_thread(), "the event loop would hang"
            self.blocked.append(threading.current_thread())
            self.working.wait(60)
        return function(path, *args, **options)

    async def wait_for_a_call(self) -> None:
        async with asyncio.timeout(30):
            while not self.blocked:  # noqa: ASYNC110
                await asyncio.sleep(0.001)


@pytest.fixture
def share(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Share]:
    share = Share(tmp_path / "share")
    for module, name in _CALLS:
        monkeypatch.setattr(module, name, partial(share.call, getattr(module, name)))
    yield share
    share.working.set()


def use_device(kind: Any, **options: str) -> Callable[[Path], Use]:
    async def use(directory: Path) -> None:
        settings = {name: value.format(directory) for name, value in options.items()}
        await (await kind().open(settings, Chain(lambda _: ""), node_id="n1")).close()

    return lambda directory: partial(use, directory)


def use_audit_trial(directory: Path) -> Use:
    devices = AuditDevices({"file": FileDevice()}, node_id="n1", runtime=Runtime())
    device = table.Device(type="file", uuid="u", created="", options={"file_path": f"{directory}/audit.log"})

    async def use() -> None:
        async with devices.try_destination(device):
            pass

    return use


def create_schedule(directory: Path) -> SnapshotSchedule:
    unused: Any = None
    seal: Any = SimpleNamespace(status=lambda: SimpleNamespace(cluster_id="8a7f0011-1"))
    return SnapshotSchedule(
        SnapshotSettings(target=str(directory)),
        FolderTarget(directory),
        folder=directory.with_name("work"),
        maker=unused,
        consensus=LocalConsensus(),
        seal=seal,
        metrics=Metrics(version="test"),
        check_disk_space=lambda: None,
        runtime=Runtime(),
    )


def load_certificates(directory: Path) -> Certificates:
    pki.create_ca(directory, "test")
    files = pki.issue_node(directory, "n1")
    tls = TlsFiles(cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(directory / "ca.crt"))
    api = ApiConfig(bind="127.0.0.1:1", tls=tls)
    cluster = ClusterConfig(bind="127.0.0.1:2", tls=tls)
    return Certificates(NodeConfig(node_id="n1", data_dir=str(directory), api=api, cluster=cluster), runtime=Runtime())


def use_plugin(directory: Path) -> Use:
    settings: Any = SimpleNamespace(directory=directory, allowed_env=set(), allow_args=False)
    entry: Any = SimpleNamespace(command="plugin", name="plugin", sha256="", env=(), args=())
    return partial(check_handshake, settings, entry)


def on_the_loop(function: Callable[[], object]) -> Use:
    async def use() -> None:
        function()

    return use


USERS: dict[str, Callable[[Path], Use]] = {
    "audit file": use_device(FileDevice, file_path="{}/audit.log"),
    "audit socket": use_device(SocketDevice, socket_type="unix", address="{}/socket"),
    "syslog socket": use_device(SyslogDevice, address="unix://{}/socket"),
    "syslog CA": use_device(SyslogDevice, address="tls://127.0.0.1:1", ca_file="{}/ca.crt"),
    "http CA": use_device(HttpDevice, uri="https://127.0.0.1:1", ca_file="{}/ca.crt"),
    "http authorization": use_device(HttpDevice, uri="https://127.0.0.1:1", authorization_file="{}/token"),
    "audit trial": use_audit_trial,
    "audit search": lambda path: on_the_loop(lambda: FileDevice().log_file({"file_path": f"{path}/a"}, node_id="n1")),
    "snapshot list": lambda path: create_schedule(path).stored,
    "snapshot download": lambda path: partial(create_schedule(path).download, "one.hfsnap", lambda _: None),
    "snapshot check": lambda path: BackupTargetMonitor(FolderTarget(path), lambda: True).step,
    "certificate poll": lambda path: load_certificates(path).reload_if_changed,
    "certificate reload": lambda path: on_the_loop(load_certificates(path).reload),
    "configuration": lambda path: on_the_loop(partial(ProviderEntries({}, path / "node.yaml"), "kms")),
    "plugin directory": use_plugin,
}


@pytest.mark.parametrize("user", USERS)
async def test_hanging_path_keeps_only_its_own_threads(user: str, share: Share) -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    use = USERS[user](share.path)
    for is_first_use in (True, False):
        share.working.clear()
        counts = []
        for _ in range(5):
            attempt = asyncio.ensure_future(use())
            await share.wait_for_a_call()
            await asyncio.sleep(0.01)
            attempt.cancel()
            with suppress(asyncio.CancelledError):
                await attempt
            counts.append(len(share.blocked))
        assert max(counts) <= (2 if user == "audit trial" else 1), f"{is_first_use=}"
        assert all(thread.daemon for thread in share.blocked), "the process could not exit"
        await asyncio.to_thread(int)
        share.working.set()
        for thread in share.blocked:
            await asyncio.to_thread(thread.join, 30)
        share.blocked.clear()
        with suppress(OSError, HoldfastError):  # most of the files do not exist
            await use()


async def test_device_is_replaced_while_it_cannot_open(share: Share, tmp_path: Path) -> None:
    asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
    devices = AuditDevices({"file": FileDevice()}, node_id="n1", runtime=Runtime())
    node = await CoreNode(audit=devices, system=audit_mounts(devices)).bootstrap()

    async def enable(name: str, directory: Path) -> None:
        await node.ask("update", f"sys/audit/{name}", {"type": "file", "options": {"file_path": f"{directory}/{name}"}})

    await enable("share", share.path)
    await enable("local", tmp_path)
    devices.sealed("a restart")
    await devices.close()
    share.working.clear()
    await node.ask("read", "sys/mounts")
    await share.wait_for_a_call()
    await enable("new", tmp_path)
    await node.ask("delete", "sys/audit/share")
    await node.ask("update", "secret/data/later", {"data": {"a": 1}})
    assert "secret/data/later" in (tmp_path / "new").read_text()
    share.working.set()
    await devices.close()


def test_hanging_protected_path_stops_no_device_and_stays_protected(
    share: Share, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "moved").mkdir()
    (share.path / "link").symlink_to(tmp_path / "moved")
    own = Destinations(protected=(str(share.path),))
    own.check_path(tmp_path / "audit.log", "file_path")
    share.working.clear()
    monkeypatch.setattr(destinations, "_RESOLVE_TIMEOUT_S", 0.01)
    own.check_path(tmp_path / "audit.log", "file_path")
    with pytest.raises(FailedPrecondition, match="node's own files"):
        own.check_path(tmp_path / "moved" / "audit.log", "file_path")


@pytest.mark.parametrize("fault", ["hangs", "fails"])
async def test_data_disk_is_checked_beside_a_broken_audit_directory(fault: str, share: Share, tmp_path: Path) -> None:
    (share.path / "loop").symlink_to("loop")
    if fault == "hangs":
        share.working.clear()
    with DataFolder(tmp_path / "data") as data:
        watch = DiskWatch(data, 2**62, node_id="n1", folders=lambda: [share.path / "loop"], consensus=LocalConsensus())
        await watch.step()
        assert watch.available_bytes < 0


async def test_shutdown_leaves_a_device_that_never_closes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(auditing, "CLOSE_TIMEOUT_S", 0.01)
    stalled: Any = SimpleNamespace(_tasks=(), devices=SimpleNamespace(close=asyncio.Event().wait))
    async with asyncio.timeout(30):
        await auditing.Auditing.stop(stalled)


def test_process_exits_although_a_shared_thread_hangs() -> None:
    program = """
import asyncio, threading
from holdfast.server.process import event_loop
async def work():
    asyncio.get_running_loop().run_in_executor(None, threading.Event().wait)
    return 7
event_loop.EXIT_TIMEOUT_S = 0.01
raise SystemExit(event_loop.run_process(work()))
"""
    assert subprocess.run([sys.executable, "-c", program], timeout=60, check=False).returncode == 7


async def test_waiting_calls_are_limited_and_cancelled_ones_never_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(path_threads, "WAITING_MAX", 1)
    started = threading.Event()
    working = threading.Event()
    calls = []
    first = asyncio.ensure_future(path_threads.run_for_path("key", lambda: (started.set(), working.wait(60))))
    await asyncio.to_thread(started.wait, 30)
    second = asyncio.ensure_future(path_threads.run_for_path("key", lambda: calls.append("cancelled")))
    await asyncio.sleep(0)
    with pytest.raises(Unavailable):
        await path_threads.run_for_path("key", int)
    second.cancel()
    await asyncio.wait([second])
    working.set()
    await first
    await path_threads.run_for_path("key", lambda: calls.append("later"))
    assert calls == ["later"]
