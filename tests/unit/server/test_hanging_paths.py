"""Each configured path hangs, before or after its first use. It keeps a fixed number of threads, and stops nothing."""

import asyncio
import fnmatch
import io
import os
import re
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

import msgspec
import pytest
from reference.settings import list_keys
from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.audit_devices.common import destinations
from holdfast.audit_devices.common.destinations import Destinations
from holdfast.audit_devices.common.transports import Datagrams, Streams
from holdfast.audit_devices.file import FileDevice
from holdfast.audit_devices.http import HttpDevice
from holdfast.audit_devices.socket import SocketDevice
from holdfast.audit_devices.syslog import SyslogDevice
from holdfast.auth.gcp import existence
from holdfast.cluster.peer.tls import PeerTls, load_contexts, remote_contexts
from holdfast.cluster.runtime import Runtime
from holdfast.common import file_copies, path_threads
from holdfast.core.audit import broker, table
from holdfast.core.audit.devices import AuditDevices
from holdfast.core.audit.engine import audit_mounts
from holdfast.core.plugin.internal.audit_device import Chain
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.core.plugin_host.connection import Connection
from holdfast.core.plugin_host.handshake import check_handshake
from holdfast.core.plugin_host.process import open_file
from holdfast.engines.database import postgresql_connections
from holdfast.engines.database.driver import Target
from holdfast.gateways.http import tls as listener_tls
from holdfast.gateways.http.settings import ListenerSettings
from holdfast.proto.errors import AuditFailed, FailedPrecondition, HoldfastError, Unavailable, Unreachable
from holdfast.server.audit import auditing
from holdfast.server.audit import settings as audit_settings
from holdfast.server.audit.settings import OwnPaths, device_settings
from holdfast.server.certificates import pki, reload
from holdfast.server.certificates.reload import Certificates
from holdfast.server.config import ApiConfig, AuditDeviceSettings, AuditSettings, ClusterConfig, NodeConfig, TlsFiles
from holdfast.server.configuration import binary_plugins, preflight
from holdfast.server.process.disk import DiskWatch
from holdfast.server.process.setup import DataFolder
from holdfast.server.seal.provider_entries import ProviderEntries
from holdfast.server.service import backup_target
from holdfast.server.service.backup_target import BackupTargetMonitor
from holdfast.server.service.checks import Check, FailedCheck
from holdfast.server.snapshots.schedule import SnapshotSchedule
from holdfast.server.snapshots.snapshot_config import SnapshotSettings
from holdfast.server.snapshots.targets import FolderTarget
from holdfast.server.telemetry.metrics import Metrics

Use = Callable[[], Awaitable[object]]
_OS_CALLS = ("open", "access", "stat", "lstat", "statvfs", "scandir", "listdir", "mkdir")
_CALLS = [(io, "open"), *((os, name) for name in _OS_CALLS)]


class Share:
    """A directory in which every call blocks while `working` is clear."""

    def __init__(self, path: Path) -> None:
        path.mkdir()
        self.path = path
        self.working = threading.Event()
        self.working.set()
        self.blocked: list[threading.Thread] = []
        self.cached: tuple[Callable[..., Any], ...] = ()
        """The calls that still respond."""

    def call(self, function: Callable[..., Any], path: Any = ".", *args: Any, **options: Any) -> Any:
        if not self.working.is_set() and str(path).startswith(str(self.path)) and function not in self.cached:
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
    connect = socket.socket.connect
    monkeypatch.setattr(socket.socket, "connect", lambda self, address: share.call(partial(connect, self), address))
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


def create_config(directory: Path) -> NodeConfig:
    pki.create_ca(directory, "test")
    files = pki.issue_node(directory, "n1")
    tls = TlsFiles(cert_file=str(files.cert_file), key_file=str(files.key_file), ca_file=str(directory / "ca.crt"))
    api = ApiConfig(bind="127.0.0.1:1", tls=tls)
    cluster = ClusterConfig(bind="127.0.0.1:2", tls=tls)
    return NodeConfig(node_id="n1", data_dir=str(directory), api=api, cluster=cluster)


def load_certificates(directory: Path) -> Certificates:
    return Certificates(create_config(directory), runtime=Runtime())


def use_plugin(directory: Path) -> Use:
    settings: Any = SimpleNamespace(directory=directory, allowed_env=set(), allow_args=False, check_directories=None)
    entry: Any = SimpleNamespace(command="plugin", name="plugin", sha256="", env=(), args=())
    return partial(check_handshake, settings, entry)


def use_plugin_sockets(directory: Path) -> Use:
    async def use() -> None:
        async with AsyncExitStack() as resources:
            settings = SimpleNamespace(tmpdir=directory, user=None)
            connection: Any = SimpleNamespace(_settings=settings, _resources=resources)
            await Connection._make_directories(connection)

    return use


def use_transport(kind: Any) -> Callable[[Path], Use]:
    return lambda directory: partial(kind(f"{directory}/socket", bytes).connect, 60)


def use_database_file(directory: Path) -> Use:
    async def use() -> None:
        target = Target(f"postgresql:///db?host={directory.parent}&sslrootcert={directory}/ca.crt", "user", ["secret"])
        with suppress(NothingDone):
            await postgresql_connections.connect(target, Deadline(60))

    return use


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
    "plugin sockets": use_plugin_sockets,
    "stream reconnect": use_transport(Streams),
    "datagram reconnect": use_transport(Datagrams),
    "database file": use_database_file,
    "allowed destination": lambda path: on_the_loop(partial(Destinations(allowed=(str(path),)).lists, path.parent)),
}

_PATH_KEY = re.compile(r".*(file|dir|directory|folder|path|module|target|destinations|options|pgp_keys|bind)s?")
_USER_OF_KEY = {
    "api.*_file": "certificate reload",
    "cluster.tls.*_file": "certificate reload",
    "snapshots.target": "snapshot list",
    "snapshots.s3.ca_file": "snapshot list",
    "plugin_directory": "plugin directory",
    "plugin_tmpdir": "plugin sockets",
    "audit.devices[[]].options": "audit file",
    "audit.allowed_destinations": "allowed destination",
}
_EXEMPT_KEYS = {
    "data_dir": "a node cannot serve without it",
    "cluster.secret_file": "it is read only at startup",
    "*bind": "a Unix socket is created at startup, and removed at the shutdown",
    "seal.providers.*": "each call to a provider has its own process, which is killed at its deadline",
    "hsm.*": "the HSM's worker processes read them",
    "initialize.pgp_keys": "they are read in the thread of the initialization's files, before the cluster exists",
    "initialize.requests[[]].path": "it is a path of the API",
    "audit.devices[[]].path": "it is a path of the API",
}


def test_each_path_in_the_schema_has_a_row_or_a_reason() -> None:
    keys = set(filter(_PATH_KEY.fullmatch, list_keys()))
    matches = {pattern: fnmatch.filter(keys, pattern) for pattern in _USER_OF_KEY | _EXEMPT_KEYS}
    assert keys.difference(*matches.values()) == set()
    assert [pattern for pattern, matched in matches.items() if not matched] == []
    assert set(_USER_OF_KEY.values()) <= set(USERS)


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


async def test_files_are_not_reread_on_the_loop_if_only_their_status_is_cached(share: Share) -> None:
    certificates = load_certificates(share.path)
    entries = ProviderEntries({}, share.path / "node.yaml")
    (share.path / "node.yaml").write_text("node_id: n1")
    share.cached = (os.stat.args[0], os.lstat.args[0])
    share.working.clear()
    certificates.reload()
    assert entries("kms") is None
    async with asyncio.timeout(30):
        while len(share.blocked) < 2:  # noqa: ASYNC110
            await asyncio.sleep(0.001)


async def test_hang_that_begins_during_a_reload_blocks_no_port_and_the_reload_is_repeated(
    share: Share, monkeypatch: pytest.MonkeyPatch
) -> None:
    certificates = load_certificates(share.path)
    reloads = []
    certificates.on_reload(share.working.clear)
    certificates.on_reload(lambda: reloads.append(file_copies.copy_files(share.path / "ca.crt")))
    monkeypatch.setattr(reload, "READ_TIMEOUT_S", 30)
    certificates.reload()
    assert reloads == []
    share.working.set()
    for thread in share.blocked:
        await asyncio.to_thread(thread.join, 30)
    monkeypatch.setattr(file_copies, "READ_TIMEOUT_S", 30)
    certificates._followers.pop(0)
    await certificates.reload_if_changed()
    assert len(reloads) == 1


def test_libraries_read_only_the_copies_of_tls_files(tmp_path: Path) -> None:
    """A file that is gone stands for one that hangs, because `Share` does not see a library's calls."""
    config = create_config(tmp_path)
    names = config.cluster.tls
    tls = PeerTls(Path(names.cert_file), Path(names.key_file), Path(names.ca_file))
    files = preflight.TlsCopies(config)
    for path in tls.paths:
        path.unlink()
    preflight.check_certificates(config, file=Path("node.yaml"), now=Runtime().now(), files=files)
    load_contexts(tls, "n1", files=files)
    remote_contexts(tls, files.read(tls.ca_file).decode(), files)
    settings = ListenerSettings(
        bind="127.0.0.1:1", tls_require_and_verify_client_cert=True, tls_client_ca_file=names.ca_file
    )
    listener_tls.Context(settings, tls.cert_file, tls.key_file, files)


@pytest.mark.parametrize(("mode", "mode_of_copy"), [(0o400, 0o600), (0o604, 0o644)])
def test_libpq_gets_copies_that_are_as_private_as_the_files(mode: int, mode_of_copy: int, tmp_path: Path) -> None:
    (tmp_path / "key").write_text("key")
    (tmp_path / "key").chmod(mode)
    parameters = {"sslkey": f"{tmp_path}/key", "sslcert": f"{tmp_path}/missing", "sslrootcert": "system"}
    with postgresql_connections.tls_files(Target("host=db", "user", ["secret"]), parameters) as files:
        (tmp_path / "key").unlink()
        copy = Path(files.pop("sslkey"))
        assert (copy.read_text(), copy.stat().st_mode & 0o777) == ("key", mode_of_copy)
        assert files == {"sslcert": f"{tmp_path}/missing"}


def test_plugin_directory_that_hangs_at_the_start_is_checked_before_a_plugin_runs(
    share: Share, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    config = msgspec.structs.replace(
        create_config(tmp_path), plugin_directory=str(share.path), plugin_tmpdir="/tmp", plugin_allow_node_user=True
    )
    entry: Any = SimpleNamespace(command="plugin", env=(), args=())
    (share.path / "plugin").touch(0o755)
    share.path.chmod(0o777)
    share.working.clear()
    monkeypatch.setattr(binary_plugins, "_CHECK_TIMEOUT_S", 0.01)
    binary_plugins.check(config)
    settings = binary_plugins.settings_for_start(config)
    share.working.set()
    with pytest.raises(FailedPrecondition, match="could write to"):
        open_file(settings, entry)
    share.path.chmod(0o755)
    open_file(settings, entry).close()


async def test_google_credentials_file_is_not_looked_for_on_the_loop(
    share: Share, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("GOOGLE_APPLICATION_CREDENTIALS", raising=False)
    monkeypatch.setenv("CLOUDSDK_CONFIG", str(share.path))
    monkeypatch.setattr(existence, "shared_access_token", mock.AsyncMock(side_effect=Unreachable("no response")))
    unused: Any = None
    config: Any = SimpleNamespace(credentials=None)
    share.working.clear()
    lookup = asyncio.ensure_future(existence.Lookups(unused, unused, config, {})._access_token("scope"))
    await share.wait_for_a_call()
    share.working.set()
    with pytest.raises(existence._CannotLookUp):
        await lookup


async def test_health_reports_a_hanging_snapshot_target_until_it_responds(
    share: Share, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(backup_target, "TIMEOUT_S", 0)
    monitor = BackupTargetMonitor(FolderTarget(share.path), lambda: True)
    share.working.clear()
    step = asyncio.ensure_future(monitor.step())
    await share.wait_for_a_call()
    await asyncio.sleep(0.001)
    assert monitor.failures() == [FailedCheck(Check.BACKUP_TARGET)]
    share.working.set()
    await step
    assert monitor.failures() == []


async def test_health_reports_an_outage_if_the_only_device_hangs(share: Share, monkeypatch: pytest.MonkeyPatch) -> None:
    devices = AuditDevices({"file": FileDevice()}, node_id="n1", runtime=Runtime())
    node = await CoreNode(audit=devices, system=audit_mounts(devices)).bootstrap()
    await node.ask("update", "sys/audit/share", {"type": "file", "options": {"file_path": f"{share.path}/audit.log"}})
    assert not await devices.confirm_outage()
    devices.sealed("a restart")
    await devices.close()
    share.working.clear()
    monkeypatch.setitem(broker.AuditBroker.__init__.__kwdefaults__, "deadline_s", 0.01)
    with pytest.raises(AuditFailed):
        await node.ask("read", "sys/mounts")
    assert await devices.confirm_outage()
    share.working.set()
    await devices.close()


def test_declared_device_that_hangs_does_not_stop_the_start(
    share: Share, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    declared = AuditSettings(devices=(AuditDeviceSettings(type="file", options={"file_path": f"{share.path}/a.log"}),))
    config = NodeConfig(
        node_id="n1",
        data_dir=f"{tmp_path}/data",
        api=ApiConfig(bind="127.0.0.1:1"),
        cluster=ClusterConfig(bind="127.0.0.1:2"),
        audit=declared,
    )
    share.working.clear()
    monkeypatch.setattr(audit_settings, "_CHECK_TIMEOUT_S", 0.01)
    audit_settings.check(config, tmp_path / "node.yaml")
    assert list(device_settings(declared, "n1", OwnPaths())["declared"]) == ["file/"]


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
    assert not await devices.confirm_outage()
    await enable("new", tmp_path)
    await node.ask("delete", "sys/audit/share")
    await node.ask("delete", "sys/audit/local")  # a request waits only for the first device that records it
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


def test_protected_link_that_hangs_before_the_first_device_stays_protected(
    share: Share, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "keys").mkdir()
    (share.path / "keys").symlink_to(tmp_path / "keys")
    options = {"uri": "https://127.0.0.1:1", "authorization_file": f"{tmp_path}/keys/token"}
    monkeypatch.setattr(destinations, "_RESOLVE_TIMEOUT_S", 30)
    device: Any = device_settings(AuditSettings(), "n1", OwnPaths((f"{share.path}/keys",)))["types"]["http"]
    share.working.clear()
    monkeypatch.setattr(destinations, "_RESOLVE_TIMEOUT_S", 0.01)
    with pytest.raises(FailedPrecondition, match="node's own files"):
        device.check_destination(options, node_id="n1")


@pytest.mark.parametrize("directory", ["volume", "moved"])
def test_hanging_link_in_a_protected_directory_exposes_nothing_else(
    directory: str, share: Share, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("volume", "moved"):
        (tmp_path / name).mkdir()
    (tmp_path / "data").symlink_to("volume")
    (tmp_path / "data/logs").symlink_to(share.path)
    (tmp_path / "data/state").symlink_to("../moved")
    share.working.clear()
    monkeypatch.setattr(destinations, "_RESOLVE_TIMEOUT_S", 0.01)
    for _ in range(30_000):  # a call that has not started by its timeout never runs
        Destinations((f"{tmp_path}/data",)).check_path(tmp_path / "audit.log", "file_path")
        if share.blocked:
            break
        time.sleep(0.001)
    with pytest.raises(FailedPrecondition, match="node's own files"):
        Destinations((f"{tmp_path}/data",)).check_path(tmp_path / directory / "file", "authorization_file")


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
    fitness = SimpleNamespace(stop=lambda: asyncio.sleep(0))
    devices = SimpleNamespace(close=asyncio.Event().wait)
    stalled: Any = SimpleNamespace(_tasks=(), fitness=fitness, successors=fitness, devices=devices)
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


def test_lingering_thread_serves_the_next_call_and_is_not_taken_for_a_stalled_one() -> None:
    key = object()
    thread = path_threads.call_for_path(key, threading.current_thread, 60, linger_s=60)
    queue = path_threads._queues[key]
    while not queue.idle_threads:
        assert thread.is_alive()
        thread.join(0.001)
    queue.started_s -= 120
    assert path_threads.call_for_path(key, threading.current_thread, 60) is thread


def test_lingering_thread_that_hangs_is_stalled_and_stays_the_only_one() -> None:
    key = object()
    entered = threading.Event()
    released = threading.Event()

    def hang() -> None:
        entered.set()
        released.wait()

    thread = path_threads.call_for_path(key, threading.current_thread, 60, linger_s=60)
    try:
        path_threads._submit(key, hang, 1, 60)
        assert entered.wait(60)
        queue = path_threads._queues[key]
        queue.started_s -= 120
        with pytest.raises(TimeoutError, match="does not respond"):
            path_threads.call_for_path(key, threading.current_thread, 60, linger_s=60)
        assert (queue.threads, len(queue.calls)) == (1, 0)
        later = path_threads._submit(key, threading.current_thread, 1, 60)
    finally:
        released.set()
    assert later.result(60) is thread


def test_lingering_thread_ends_without_calls() -> None:
    key = object()
    path_threads.call_for_path(key, threading.current_thread, 60, linger_s=0.01).join(60)
    assert key not in path_threads._queues
