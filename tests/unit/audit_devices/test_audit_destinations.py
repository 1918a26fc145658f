"""The files, sockets and addresses that an audit device may use."""

import asyncio
import itertools
import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from holdfast.audit_devices import file as file_module
from holdfast.audit_devices.common.destinations import Destinations
from holdfast.audit_devices.file import FileDevice
from holdfast.audit_devices.http import HttpDevice
from holdfast.audit_devices.socket import SocketDevice
from holdfast.audit_devices.syslog import SyslogDevice
from holdfast.core.plugin.internal.audit_device import AuditDeviceType, AuditSink, Chain, SingleWriter, chain_mac
from holdfast.proto.errors import FailedPrecondition

MAC = chain_mac(b"k" * 32)
ENTRY = b'{"time":"2026-01-01T00:00:00Z","type":"event","node_id":"n1"}'
VAULT_ENTRY = b'{"auth":{},"request":{"id":"1","operation":"update","path":"sys/audit/test"},"type":"request"}\n'


async def open_device(kind: AuditDeviceType, worker: int = 0, **options: object) -> AuditSink:
    settings = {name: str(value) for name, value in options.items()}
    return await kind.open(settings, Chain(MAC, worker=worker), node_id="n1")


async def append(kind: AuditDeviceType, worker: int = 0, **options: object) -> None:
    sink = await open_device(kind, worker, **options)
    try:
        await sink.write(ENTRY)
    finally:
        await sink.close()


def contents(folder: Path) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def spellings(target: Path, links: Path) -> Iterator[str]:
    """Yield paths that all lead to `target`. links: an empty directory."""
    yield str(target)
    yield f"{links}/../{os.path.relpath(target, links.parent)}"
    yield str(target).replace("/n1/", "/{node_id}/")
    (links / "folder").symlink_to(target.parent)
    yield f"{links}/folder/{target.name}"
    yield f"{links}/folder/../{target.parent.name}/{target.name}"
    (links / "symbolic").symlink_to(target)
    yield f"{links}/symbolic"
    if target.exists():
        (links / "hard").hardlink_to(target)
        yield f"{links}/hard"


@pytest.mark.parametrize("content", [None, b"", VAULT_ENTRY, b"Bearer secret\n"])
@pytest.mark.parametrize("name", ["n1/data/state/LOCK", "n1/key", "n1/disk/000001.log"])
async def test_protected_file_is_rejected_under_every_name(tmp_path: Path, name: str, content: bytes | None) -> None:
    for folder in ("n1/data/state", "n1/disk", "links"):
        (tmp_path / folder).mkdir(parents=True)
    (tmp_path / "n1/data/raft").symlink_to(tmp_path / "n1/disk")
    if content is not None:
        (tmp_path / name).write_bytes(content)
    destinations = Destinations((f"{tmp_path}/n1/data", f"{tmp_path}/n1/key"), allowed=("/", "*:*"))
    for path in spellings(tmp_path / name, tmp_path / "links"):
        before, literal = contents(tmp_path), path.replace("{node_id}", "n1")
        for kind, options in (
            (FileDevice, {"file_path": path}),
            (SocketDevice, {"socket_type": "unix", "address": literal}),
            (SyslogDevice, {"address": f"unix://{literal}"}),
            (HttpDevice, {"uri": "https://127.0.0.1:1/", "authorization_file": literal}),
        ):
            with pytest.raises(FailedPrecondition, match="own files"):
                await open_device(kind(destinations), 0, **options)
        with pytest.raises(SingleWriter):
            await append(FileDevice(destinations), worker=1, file_path=path)
        assert contents(tmp_path) == before


async def test_worker_file_is_checked_too(tmp_path: Path) -> None:
    (tmp_path / "key").touch()
    (tmp_path / "audit.worker-1.log").hardlink_to(tmp_path / "key")
    device = FileDevice(Destinations((f"{tmp_path}/key",), allowed=(f"{tmp_path}/audit.log",)))
    with pytest.raises(SingleWriter):
        await append(device, worker=1, file_path=tmp_path / "audit.log")
    await append(device, worker=2, file_path=tmp_path / "audit.log")
    assert (tmp_path / "key").read_bytes() == b""


@pytest.mark.parametrize("replacement", ["protected", "other content"])
async def test_reopen_repeats_the_checks(tmp_path: Path, replacement: str) -> None:
    path, key = tmp_path / "audit.log", tmp_path / "key"
    key.touch()
    sink = await open_device(FileDevice(Destinations((str(key),))), file_path=path)
    path.unlink()
    if replacement == "protected":
        path.hardlink_to(key)
    else:
        path.write_text("notes\n")
    before = contents(tmp_path)
    for _ in range(2):
        with pytest.raises(FailedPrecondition):
            await sink.write(ENTRY)
    assert contents(tmp_path) == before
    path.unlink()
    await sink.write(ENTRY)
    await sink.close()


@pytest.mark.parametrize(
    "content",
    [
        b"no newline",
        b"\nnotes\n",
        b"\0" * 4096,
        b"MANIFEST-000005\n",
        b"secret\n" + VAULT_ENTRY,
        b'{"type":"service_account"}\n',
        b'{"time":"2026-01-01T00:00:00Z","level":"info"}',
        b'{"chain":{},"request":{}}\n',
        b'{"a":' * 10_000 + b"\n",
    ],
    ids=range(9),
)
async def test_file_that_is_not_an_audit_log_is_unchanged(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(FailedPrecondition, match="not an audit log"):
        await append(FileDevice(), file_path=tmp_path / "file")
    assert (tmp_path / "file").read_bytes() == content


@pytest.mark.parametrize(
    ("content", "kept"),
    [
        (b"", True),
        (b"\n", True),
        (VAULT_ENTRY, True),
        (b"@cee: " + VAULT_ENTRY, True),
        (VAULT_ENTRY.replace(b'"1"', b'"%b"' % (b"1" * 100_000)), True),
        (ENTRY[:-3], False),
    ],
    ids=["empty", "emptied", "vault", "prefix", "long", "interrupted"],
)
async def test_audit_log_is_continued(tmp_path: Path, content: bytes, kept: bool) -> None:
    path = tmp_path / "audit.log"
    path.write_bytes(content)
    (tmp_path / "backup").hardlink_to(path)
    await append(FileDevice(Destinations((f"{tmp_path}/data",))), file_path=path)
    assert path.read_bytes().startswith((content if kept else b"") + ENTRY[:-1] + b',"chain":{"seq":1,')


async def test_rotation_deletes_only_audit_logs(tmp_path: Path) -> None:
    (tmp_path / "backup.20260101").write_text("a dated backup")
    os.mkfifo(tmp_path / "backup.20260102")
    sink = await open_device(FileDevice(), file_path=tmp_path / "backup", rotate_bytes=1024, rotate_max_files=1)
    for _ in range(30):
        await sink.write(ENTRY)
    await sink.close()
    assert (tmp_path / "backup.20260101").read_text() == "a dated backup"
    assert len(list(tmp_path.glob("[!.]*"))) == 4


async def test_pipe_recovers_from_a_stalled_reader(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(file_module, "_PIPE_TIMEOUT_MS", 0)
    os.mkfifo(path := tmp_path / "pipe")
    reader = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    sink = await open_device(FileDevice(), file_path=path)
    await sink.write(ENTRY)
    with pytest.raises(BlockingIOError):
        await sink.write(b'{"long":"%b"}' % (b"x" * 2**21))
    received = os.read(reader, 2**21)
    await sink.write(ENTRY)
    await sink.close()
    first, _, last = (received + os.read(reader, 2**21)).splitlines()
    os.close(reader)
    assert json.loads(first)["chain"]["id"] != json.loads(last)["chain"]["id"]
    assert FileDevice().log_file({"file_path": str(path)}, node_id="n1") is None
    with pytest.raises(SingleWriter):
        await open_device(FileDevice(), worker=1, file_path=path)


async def test_dev_stdout_is_standard_output(capfd: pytest.CaptureFixture[str]) -> None:
    await append(FileDevice(Destinations(allowed=("stdout",))), file_path="/dev/stdout")
    assert json.loads(capfd.readouterr().out)["type"] == "event"


async def test_allowed_destinations(tmp_path: Path) -> None:
    for folder in ("logs", "logs-other"):
        (tmp_path / folder).mkdir()
    (tmp_path / "logs/out").symlink_to(tmp_path / "logs-other")
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
    network = [
        (SocketDevice, {"address": address}),
        (SocketDevice, {"address": address, "socket_type": "udp"}),
        (SyslogDevice, {"address": f"tcp://{address}"}),
        (HttpDevice, {"uri": f"http://{address}/"}),
    ]
    async with server:
        for (kind, options), entry in itertools.product(network, (address, "127.0.0.*:*")):
            await (await open_device(kind(Destinations(allowed=(entry,))), 0, **options)).close()
        destinations = Destinations(allowed=(f"{tmp_path}/logs", "127.0.0.1:1", "127.0.0.2:*"))
        await append(FileDevice(destinations), file_path=tmp_path / "logs/audit.log")
        for kind, options in (
            *network,
            *((FileDevice, {"file_path": f"{tmp_path}/{name}/a"}) for name in ("logs-other", "logs/out", "logs/..")),
            (FileDevice, {"file_path": "stdout"}),
            (SocketDevice, {"address": f"{tmp_path}/socket", "socket_type": "unix"}),
            (SyslogDevice, {"address": f"unix://{tmp_path}/socket"}),
            (HttpDevice, {"uri": "https://127.0.0.1:1/", "authorization_file": f"{tmp_path}/header"}),
        ):
            with pytest.raises(FailedPrecondition, match="allowed_destinations"):
                await open_device(kind(destinations), 0, **options)


async def test_authorization_without_a_scheme_must_be_listed(tmp_path: Path) -> None:
    (file := tmp_path / "token").write_text("eyJhbGciOi.service.account\n")
    server = await asyncio.start_server(lambda _, writer: writer.close(), "127.0.0.1", 0)
    options = {"uri": f"https://127.0.0.1:{server.sockets[0].getsockname()[1]}/", "authorization_file": file}
    async with server:
        with pytest.raises(FailedPrecondition, match="scheme"):
            await open_device(HttpDevice(), 0, **options)
        with pytest.raises(OSError):  # noqa: PT011  (the file was accepted, and the server speaks no TLS)
            await open_device(HttpDevice(Destinations(allowed=(str(file), "127.0.0.1:*"))), 0, **options)


@pytest.mark.parametrize("option", ["ca_file", "authorization_file"])
async def test_pipe_is_not_read_as_a_file(tmp_path: Path, option: str) -> None:
    os.mkfifo(tmp_path / "pipe")
    with pytest.raises(FailedPrecondition, match="cannot be read"):
        await open_device(HttpDevice(), 0, uri="https://127.0.0.1:1/", **{option: tmp_path / "pipe"})


@pytest.mark.parametrize("beginning", [b"\n", b"cleared\n", b'end of a line"}}\n'])
async def test_log_whose_beginning_was_overwritten_is_continued(tmp_path: Path, beginning: bytes) -> None:
    path = tmp_path / "audit.log"
    sink = await open_device(FileDevice(), file_path=path)
    path.write_bytes(beginning)
    await sink.write(ENTRY)
    await sink.close()
    await append(FileDevice(), file_path=path)
    assert [json.loads(line)["chain"]["seq"] for line in path.read_bytes().splitlines()[1:]] == [1, 2]


async def test_log_in_a_shared_directory_is_rotated_and_cannot_alias_the_nodes_files(tmp_path: Path) -> None:
    device = FileDevice(Destinations((str(tmp_path),), shared={str(tmp_path): ()}))
    for worker in (0, 1):
        for _ in range(20):
            await append(device, worker, file_path=tmp_path / "a.log", rotate_bytes=1024, rotate_max_files=1)
    assert len(list(tmp_path.glob("[!.]*"))) == 4
    (tmp_path / "state").mkdir()
    (tmp_path / "state/1.log").touch()
    (tmp_path / "hard.log").hardlink_to(tmp_path / "state/1.log")
    (tmp_path / "logs").symlink_to(tmp_path / "state")
    for name in ("hard.log", "logs/2.log", "logs/../lock"):
        with pytest.raises(FailedPrecondition, match="own files"):
            await append(device, file_path=tmp_path / name)
