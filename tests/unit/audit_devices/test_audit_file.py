"""The file audit device: ordering, rotation, external rotation and disk failures."""

import asyncio
import itertools
import json
import os
import stat
import threading
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from holdfast.audit_devices import file as file_module
from holdfast.audit_devices.file import FileDevice
from holdfast.core.plugin.internal.audit_device import FIRST, Chain, chain_mac
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument

MAC = chain_mac(b"k" * 32)


async def opened(path: Path, **options: str) -> Any:
    return await FileDevice().open({"file_path": str(path), **options}, Chain(MAC), node_id="node-1")


def entry(number: int) -> bytes:
    return json.dumps({"n": number}).encode()


def numbers(path: Path) -> list[int]:
    return [json.loads(line)["n"] for line in path.read_bytes().splitlines()]


def assert_one_chain(*files: Path) -> None:
    """Assert that the lines form one hash chain from its start."""
    chain = Chain(MAC)
    for line in b"".join(path.read_bytes() for path in files).splitlines():
        stored = json.loads(line)
        assert stored.pop("chain")["seq"] == chain.seq + 1
        assert chain.line(json.dumps(stored).encode()) == line
        chain.advance(line)


async def test_entries_are_lines_in_order_and_the_file_is_private(tmp_path: Path) -> None:
    sink = await opened(tmp_path / "audit.log")
    await asyncio.gather(*(sink.write(entry(number)) for number in range(500)))
    await sink.close()
    path = tmp_path / "audit.log"
    assert numbers(path) == list(range(500))
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert_one_chain(path)


async def test_empty_batch_returns(tmp_path: Path) -> None:
    sink = await opened(tmp_path / "audit.log")
    await asyncio.wait_for(sink.write_all([]), 5)
    await sink.close()
    assert numbers(tmp_path / "audit.log") == []


async def test_reopened_device_continues_hash_chain(tmp_path: Path) -> None:
    for number in range(3):
        sink = await opened(tmp_path / "audit.log")
        await sink.write(entry(number))
        await sink.close()
    assert numbers(tmp_path / "audit.log") == [0, 1, 2]
    assert_one_chain(tmp_path / "audit.log")


async def test_partial_line_after_crash_is_truncated(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    sink = await opened(path)
    await sink.write(entry(0))
    await sink.close()
    with path.open("ab") as file:
        file.write(b'{"n": 1, "half')
    sink = await opened(path)
    await sink.write(entry(2))
    await sink.close()
    assert numbers(path) == [0, 2]
    assert_one_chain(path)


async def test_files_are_rotated_by_size_and_the_oldest_removed(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"

    sink = await opened(path, rotate_bytes="1KiB", rotate_max_files="2")
    for number in range(60):
        await sink.write(entry(number))
    await sink.close()
    sink = await opened(path, rotate_bytes="1KiB", rotate_max_files="2")
    await sink.write(entry(60))
    await sink.close()
    files = sorted(tmp_path.glob("audit*"))
    assert files[0] == path
    assert len(files) == 3
    kept = [*files[1:], path]
    found = [number for file in kept for number in numbers(file)]
    assert found == list(range(found[0], 61))
    assert all(file.stat().st_size < 1024 + 300 for file in kept)


async def test_chain_continues_over_rotated_files_and_a_restart_right_after_a_rotation(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    sink = await opened(path, rotate_bytes="1KiB")
    for number in range(20):
        await sink.write(entry(number))
    await sink.close()
    os.rename(path, path.with_name("audit.log.00000009"))  # as a crash between rename and first write leaves it
    sink = await opened(path, rotate_bytes="1KiB")
    await sink.write(entry(20))
    await sink.close()
    assert_one_chain(*sorted(tmp_path.glob("audit.log.*")), path)


@pytest.mark.parametrize("wall_clock_rate", [1, 100, -100])
async def test_files_are_rotated_by_age(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wall_clock_rate: int) -> None:
    path = tmp_path / "audit.log"
    now = [1_000_000.0]
    monkeypatch.setattr(file_module, "elapsed_s", lambda: now[0])
    monkeypatch.setattr(file_module.time, "time", lambda: 1e9 + now[0] * wall_clock_rate)
    sink = await opened(path, rotate_duration="1h")
    for number in range(4):
        await sink.write(entry(number))
        now[0] += 3000
    await sink.close()
    assert [numbers(file) for file in [*sorted(tmp_path.glob("audit.log.*")), path]] == [[0, 1], [2, 3]]


async def test_externally_rotated_file_is_recreated(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"
    sink = await opened(path)
    await sink.write(entry(0))
    os.rename(path, tmp_path / "moved")
    await sink.write(entry(1))
    await sink.close()
    assert numbers(tmp_path / "moved") == [0]
    assert numbers(path) == [1]
    assert_one_chain(tmp_path / "moved", path)


async def test_failed_write_leaves_whole_lines_and_the_chain_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "audit.log"
    write = os.write
    left = [0]

    def failing(descriptor: int, data: bytes) -> int:
        if left[0] == 0:
            return write(descriptor, data)
        left[0] -= 1
        if left[0] == 0:
            raise OSError(28, "No space left on device")
        return write(descriptor, data[:10])

    monkeypatch.setattr(file_module.os, "write", failing)
    sink = await opened(path)
    await sink.write(entry(0))
    left[0] = 3
    with pytest.raises(OSError, match="No space"):
        await sink.write(entry(1))
    assert numbers(path) == [0]
    await sink.write(entry(2))
    await sink.close()
    assert numbers(path) == [0, 2]
    assert_one_chain(path)


@pytest.mark.parametrize("works", [True, False])
async def test_writeback_starts_early(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, works: bool) -> None:
    begun: list[tuple[int, int]] = []

    def advise(_descriptor: int, start: int, length: int, advice: int) -> None:
        assert advice == os.POSIX_FADV_DONTNEED
        begun.append((start, length))
        if not works:
            raise OSError("not on this file system")

    monkeypatch.setattr(os, "posix_fadvise", advise)
    monkeypatch.setattr(file_module, "WRITE_BACK_BYTES", 1000)
    sink = await opened(tmp_path / "audit.log", rotate_bytes="100000")
    for number in range(800):
        await sink.write(entry(number))
    await sink.close()
    first = sorted(tmp_path.glob("audit*"))[1]
    assert begun[0][0] == 0
    assert all(1000 <= length < 2000 for _, length in begun)
    in_first = begun[: next(at for at, (start, _) in enumerate(begun) if at and not start)]
    assert all(start + length == following for (start, length), (following, _) in itertools.pairwise(in_first))
    assert first.stat().st_size - sum(in_first[-1]) < 1000
    assert len(list(tmp_path.glob("audit*"))) > 1


async def test_two_devices_never_share_a_file(tmp_path: Path) -> None:
    sink = await opened(tmp_path / "audit.log")
    with pytest.raises(FailedPrecondition, match="node_id"):
        await opened(tmp_path / "audit.log")
    await sink.close()
    other = await opened(tmp_path / "{node_id}.log")
    await other.close()
    assert (tmp_path / "node-1.log").exists()


@pytest.mark.parametrize(
    "make",
    [
        lambda path: path.mkdir(),
        lambda path: path.symlink_to("/dev/null"),
        lambda path: os.mkfifo(path),  # without a reader
    ],
)
async def test_non_regular_file_is_rejected(tmp_path: Path, make: Callable[[Path], None]) -> None:
    make(tmp_path / "audit.log")
    with pytest.raises((OSError, HoldfastError)):
        await opened(tmp_path / "audit.log")


@pytest.mark.parametrize(
    ("options", "field"),
    [
        ({}, "file_path"),
        ({"file_path": "relative.log"}, "file_path"),
        ({"file_path": "/a", "mode": "rw"}, "mode"),
        ({"file_path": "/a", "mode": "0400"}, "mode"),
        ({"file_path": "/a", "mode": "0755"}, "mode"),
        ({"file_path": "/a", "rotate_bytes": "many"}, "rotate_bytes"),
        ({"file_path": "/a", "rotate_bytes": "1"}, "rotate_bytes"),
        ({"file_path": "/a", "rotate_duration": "soon"}, "rotate_duration"),
        ({"file_path": "/a", "rotate_max_files": "-1"}, "rotate_max_files"),
        ({"file_path": "/a", "sync": "perhaps"}, "sync"),
    ],
)
def test_invalid_options_are_rejected_by_name(options: Mapping[str, str], field: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        FileDevice().check(options)
    assert refused.value.field == field


def test_first_line_is_marked_as_chain_start() -> None:
    assert json.loads(Chain(MAC).line(b'{"n":0}'))["chain"]["prev"] == FIRST


async def test_file_opened_after_timeout_is_closed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    go_on, opened_late = threading.Event(), threading.Event()
    open_file = file_module._FileSink._open_file

    def slow(sink: Any, **more: Any) -> None:
        go_on.wait(30)
        open_file(sink, **more)
        opened_late.set()

    with monkeypatch.context() as patched:
        patched.setattr(file_module._FileSink, "_open_file", slow)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.05):
                await opened(tmp_path / "audit.log")
        go_on.set()
        async with asyncio.timeout(30):  # until the delayed open has finished
            await asyncio.to_thread(opened_late.wait, 30)
    async with asyncio.timeout(30):
        while True:
            try:
                sink = await opened(tmp_path / "audit.log")
                break
            except FailedPrecondition:
                await asyncio.sleep(0.01)
    await sink.write(entry(1))
    await sink.close()
    assert numbers(tmp_path / "audit.log") == [1]


async def test_hung_disk_bounds_queue_and_drops_cancelled_entries(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    begun, go_on = threading.Event(), threading.Event()
    write = os.write

    def hanging(descriptor: int, data: Any) -> int:
        begun.set()
        go_on.wait(30)
        return write(descriptor, data)

    sink = await opened(tmp_path / "audit.log")
    with monkeypatch.context() as patched:
        patched.setattr(file_module.os, "write", hanging)
        first = asyncio.create_task(sink.write(entry(0)))
        assert await asyncio.to_thread(begun.wait, 30)
        waiting = [asyncio.create_task(sink.write(entry(n))) for n in range(1, file_module._WAITING_MAX + 1)]
        await asyncio.sleep(0)
        with pytest.raises(FailedPrecondition, match="queue is full"):
            await sink.write(entry(9_999))
        for task in waiting[1:]:
            task.cancel()
        await asyncio.wait(waiting[1:])
        go_on.set()
        await asyncio.gather(first, waiting[0])
    await sink.write(entry(7))
    await sink.close()
    assert numbers(tmp_path / "audit.log") == [0, 1, 7]
    assert_one_chain(tmp_path / "audit.log")


def test_chain_does_not_continue_from_forged_last_line(tmp_path: Path) -> None:
    path = tmp_path / "audit.log"

    async def write(number: int) -> None:
        sink = await opened(path)
        await sink.write(entry(number))
        await sink.close()

    asyncio.run(write(1))
    genuine = path.read_bytes()
    forger = Chain(chain_mac(b"x" * 32))
    for forged in (forger.line(entry(2)) + b"\n", genuine[:-2] + b',"n":3}\n', genuine.replace(b'"n":', b'"m":')):
        path.write_bytes(forged)
        asyncio.run(write(4))
        chain = json.loads(path.read_bytes().splitlines()[-1])["chain"]
        assert (chain["seq"], chain["prev"]) == (1, FIRST)
    path.write_bytes(genuine)
    asyncio.run(write(4))
    assert_one_chain(path)


async def test_lines_go_to_standard_output_where_containers_collect_them(capfd: pytest.CaptureFixture[str]) -> None:
    for _ in range(2):
        sink = await FileDevice().open({"file_path": "stdout"}, Chain(MAC, "node-1/x"), node_id="node-1")
        await asyncio.gather(*(sink.write(entry(number)) for number in range(3)))
        await sink.close()
    lines = [json.loads(line) for line in capfd.readouterr().out.splitlines()]
    assert [line["n"] for line in lines] == [0, 1, 2, 0, 1, 2]
    assert [line["chain"]["seq"] for line in lines] == [1, 2, 3, 1, 2, 3]
    assert {line["chain"]["id"] for line in lines} == {"node-1/x"}
    assert FileDevice().folder({"file_path": "stdout"}, node_id="node-1") is None
    with pytest.raises(InvalidArgument):
        FileDevice().check({"file_path": "stdout", "sync": "true"})
