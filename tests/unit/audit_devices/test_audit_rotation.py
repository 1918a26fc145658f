"""Rotated audit files stay writable, verifiable and searchable across restarts."""

import errno
import gzip
import itertools
import os
import stat
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from holdfast.audit_devices import file as file_module
from holdfast.audit_devices.file import FileDevice
from holdfast.client.cli.commands import audit_chain
from holdfast.client.cli.commands.audit_chain import Chains
from holdfast.core.audit import AuditEntry
from holdfast.core.audit.worker_chains import ENDED, STARTED
from holdfast.core.audit_search import scanner
from holdfast.core.audit_search.messages import Filter, GapReason, Query, Result, ScanJob, shift
from holdfast.core.plugin.internal.audit_device import Chain, chain_mac

MAC = chain_mac(b"k" * 32)
START = "2020-01-01T00:00:00.000000000Z"


@pytest.fixture
def log(tmp_path: Path) -> Path:
    return tmp_path / "audit.log"


def event(name: str = "audit_device_test", **data: Any) -> bytes:
    return AuditEntry(type="event", time=shift(START, 1), operation=name, data=data).encode()


LARGE = event(text="x" * 1024)


def worker_chain(run: int, worker: int = 1) -> Chain:
    chain = Chain(MAC, f"node-1/device/{shift(START, run)}/worker-{worker}", worker=worker)
    chain.name_lines()
    return chain


async def run_device(log: Path, *entries: bytes, chain: Chain | None = None, **options: str) -> None:
    sink = await FileDevice().open({"file_path": str(log), **options}, chain or Chain(MAC), node_id="node-1")
    try:
        for entry in entries or [event()]:
            await sink.write(entry)
    finally:
        await sink.close()


def worker_files(log: Path) -> list[Path]:
    return sorted(log.parent.glob("audit.worker-*"))


def verify(*files: Path) -> Chains:
    return audit_chain.verify_files(files)


def search(log: Path) -> Result:
    query = Query(filter=Filter(type="any"), start=START, end=shift(START, 60), interval_s=60)
    return scanner.scan(ScanJob(file=str(log), query=query, deadline=1e12))


@pytest.mark.parametrize("call", ["rename", "unlink"])
async def test_failed_rotation_fails_no_entry(log: Path, monkeypatch: pytest.MonkeyPatch, call: str) -> None:
    def deny(*_: object) -> None:
        raise PermissionError(errno.EACCES, "Permission denied")

    with monkeypatch.context() as patched:
        patched.setattr(os, call, deny)  # file permissions do not restrict root
        await run_device(log, *[event()] * 30, rotate_bytes="1KiB", rotate_max_files="1")
    result = search(log)
    assert (result.total, result.gaps) == (30, [])


async def test_restart_does_not_reset_the_age_of_a_file(log: Path) -> None:
    for _ in range(2):
        await run_device(log, rotate_duration="24h")
    assert verify(log).first_seq == 2


@pytest.mark.parametrize("suffixes", [(".2", ".1"), ("-20200101", "-20200102"), (".00000001", ".1", ".00000002")])
async def test_chain_continues_after_rotation_of_a_stopped_node(log: Path, suffixes: tuple[str, ...]) -> None:
    rotated = [log.with_name(log.name + suffix) for suffix in suffixes]
    for second, file in enumerate(rotated):
        await run_device(log)
        os.utime(log.rename(file), (second, second))
    await run_device(log)
    assert verify(*rotated, log).problems == []
    assert search(log).gaps == []


@pytest.mark.parametrize(
    ("retained", "problems"), [((0, 1, 2), 0), ((1, 2), 0), ((2,), 0), ((0, 2), 1), ((1,), 1), ((), 3)]
)
async def test_only_the_oldest_chains_of_a_worker_may_be_absent(
    log: Path, retained: tuple[int, ...], problems: int
) -> None:
    await run_device(log, *(event(STARTED, chain=worker_chain(run).id) for run in range(3)))
    await run_device(log, chain=worker_chain(9, worker=2))
    for run in retained:
        await run_device(log, chain=worker_chain(run))
    chains = verify(log, *worker_files(log))
    assert len(chains.problems) == problems
    if not problems:
        assert chains.complete_from_start == (0 in retained)


@pytest.mark.parametrize(("begin", "end"), list(itertools.combinations(range(7), 2)))
async def test_only_the_oldest_lines_of_a_worker_may_be_absent(log: Path, begin: int, end: int) -> None:
    for run in range(2):
        chain = worker_chain(run)
        await run_device(log, event(STARTED, chain=chain.id), event(ENDED, chain=chain.id, lines=3))
        await run_device(log, *[event()] * 3, chain=chain)
    [file] = worker_files(log)
    lines = file.read_bytes().splitlines(keepends=True)
    file.write_bytes(b"".join(lines[:begin] + lines[end:]))
    is_rotation = begin == 0 and end < len(lines)
    assert (verify(log, file).problems == []) == is_rotation


@pytest.mark.parametrize(("name", "problems"), [(STARTED, 1), (ENDED, 0)])
def test_receiver_file_needs_only_the_chains_that_start_in_it(log: Path, name: str, problems: int) -> None:
    main = Chain(MAC, f"node-1/device/{START}")
    main.name_lines()
    log.write_bytes(main.written([event(name, chain=worker_chain(0).id)]) + worker_chain(1).written([event()]))
    assert len(verify(log).problems) == problems


@pytest.mark.parametrize("restarts", [0, 1])
async def test_search_reports_compressed_worker_files(log: Path, restarts: int) -> None:
    await run_device(log)
    await run_device(log, chain=worker_chain(0))
    (file,) = worker_files(log)
    file.with_name(file.name + ".1.gz").write_bytes(gzip.compress(file.read_bytes()))
    file.unlink()
    if restarts:
        await run_device(log, chain=worker_chain(1))
    assert [gap.reason for gap in search(log).gaps] == [GapReason.MISSING_ENTRIES]


async def test_search_reports_worker_files_that_expired_at_a_restart(log: Path) -> None:
    await run_device(log)
    for run in range(3):
        assert search(log).gaps == []
        await run_device(
            log, event(text="x" * 1024), chain=worker_chain(run), rotate_bytes="1KiB", rotate_max_files="1"
        )
    assert [gap.reason for gap in search(log).gaps] == [GapReason.MISSING_ENTRIES]


@pytest.fixture(params=["native", "without extended attributes"])
def file_system(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    def reject(*_: object) -> None:
        raise OSError(errno.ENOTSUP, "Operation not supported")

    if request.param != "native":
        monkeypatch.setattr(os, "getxattr", reject)
        monkeypatch.setattr(os, "setxattr", reject)


@pytest.mark.usefixtures("file_system")
@pytest.mark.parametrize("worker", [0, 1])
@pytest.mark.parametrize(("archived", "rotations"), [("audit*.log.*", 5), ("audit*", 3)])
async def test_archived_file_names_are_not_reused_after_a_restart(
    log: Path, worker: int, archived: str, rotations: int
) -> None:
    archive = log.with_name("archive")
    archive.mkdir()
    for run in range(3):
        await run_device(log, LARGE, LARGE, chain=worker_chain(run) if worker else None, rotate_bytes="1KiB")
        for file in log.parent.glob(archived):
            file.rename(archive / file.name)
    assert sorted(int(file.suffix[1:]) for file in archive.glob("*.log.*")) == list(range(1, rotations + 1))
    assert len(list(log.parent.glob(".*"))) <= 1


@pytest.mark.usefixtures("file_system")
async def test_start_stores_the_number_of_existing_files(log: Path) -> None:
    rotated = log.with_name("audit.log.00000007")
    rotated.touch()
    await run_device(log, LARGE, rotate_bytes="1KiB")
    rotated.unlink()
    await run_device(log, rotate_bytes="1KiB")
    assert log.with_name("audit.log.00000008").exists()


@pytest.mark.parametrize("worker", [0, 1])
async def test_unknown_number_skips_one_for_each_earlier_line(log: Path, worker: int) -> None:
    chain = worker_chain(0) if worker else Chain(MAC)
    chain.written([LARGE] * 7)
    await run_device(log, LARGE, chain=chain)
    await run_device(log, chain=worker_chain(1) if worker else None, rotate_bytes="1KiB")
    assert [file.suffix for file in log.parent.glob("*.log.*")] == [".00000008"]


@pytest.mark.usefixtures("file_system")
async def test_numbers_continue_after_compressed_files(log: Path) -> None:
    log.with_name("audit.log.00000007.gz").touch()
    sink = await FileDevice().open({"file_path": str(log), "rotate_bytes": "1KiB"}, Chain(MAC), node_id="node-1")
    await sink.write(LARGE)
    await sink.write(LARGE)
    for file in log.parent.glob("*.log.*"):
        file.unlink()
    await sink.write(LARGE)
    await sink.close()
    assert [file.name for file in log.parent.glob("*.log.*")] == ["audit.log.00000009"]


async def test_new_files_get_the_mode_despite_the_umask(log: Path) -> None:
    before = os.umask(0o077)
    try:
        for chain in (None, worker_chain(0)):
            await run_device(log, *[event()] * 10, chain=chain, mode="0640", rotate_bytes="1KiB")
    finally:
        os.umask(before)
    assert {stat.S_IMODE(file.stat().st_mode) for file in log.parent.glob("audit*")} == {0o640}


async def test_existing_file_keeps_its_mode(log: Path) -> None:
    log.touch(0o600)
    await run_device(log, mode="0644")
    assert stat.S_IMODE(log.stat().st_mode) == 0o600


async def test_device_waits_for_logrotate_to_create_the_file(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    steps = ["create", "chown"]

    def advance_logrotate(_: float) -> None:
        if steps.pop(0) == "create":
            log.touch(exist_ok=False)

    sink = await FileDevice().open({"file_path": str(log)}, Chain(MAC), node_id="node-1")
    await sink.write(event())
    rotated = log.rename(log.with_name("audit.log.1"))
    with monkeypatch.context() as patched:
        patched.setattr(file_module, "time", SimpleNamespace(time=time.time, sleep=advance_logrotate))
        patched.setattr(os, "access", lambda *_: not steps)  # file permissions do not restrict root
        await sink.write(event())
    await sink.close()
    assert steps == []
    assert verify(rotated, log).problems == []


@pytest.mark.parametrize("vault_lines", [1, 500])
@pytest.mark.parametrize("own_lines", [1, 100])
async def test_search_is_complete_in_a_file_that_vault_began(log: Path, vault_lines: int, own_lines: int) -> None:
    log.write_text('{"request":{"operation":"read"},"time":"2019-01-01T00:00:00Z","type":"response"}\n' * vault_lines)
    await run_device(log, *[event()] * own_lines)
    result = search(log)
    assert (result.total, result.gaps) == (own_lines, [])


async def test_search_reports_a_damaged_first_line(log: Path) -> None:
    await run_device(log, event(), event())
    log.write_bytes(log.read_bytes()[1:])
    assert search(log).gaps


@pytest.mark.parametrize(
    ("prefix", "end", "gaps"), [("", "}", 0), ("vault: ", "}", 0), ("", "", 1), ("", ',"chain":1}', 1)]
)
async def test_search_tells_vault_lines_from_damaged_ones(log: Path, prefix: str, end: str, gaps: int) -> None:
    await run_device(log)
    line = '{"time":"2019-01-01T00:00:00Z","type":"response","request":{"operation":"read","path":"kv/payroll"}'
    log.write_text(f"{prefix}{line}{end}\n{log.read_text()}")
    assert len(search(log).gaps) == gaps


@pytest.mark.parametrize("worker", [0, 1])
async def test_verify_accepts_files_in_any_order(log: Path, worker: int) -> None:
    await run_device(log, *[LARGE] * 4, chain=worker_chain(0) if worker else None, rotate_bytes="1KiB")
    files = sorted(log.parent.glob("audit*"))
    for order in itertools.permutations(files):
        assert verify(*order).problems == []
        assert verify(*(file for file in order if file.suffix != ".00000002")).problems


async def test_failed_write_does_not_extend_a_truncated_file(log: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def truncate_and_fail(*_: object) -> int:
        log.write_bytes(b"")
        raise OSError(errno.ENOSPC, "No space left on device")

    sink = await FileDevice().open({"file_path": str(log)}, Chain(MAC), node_id="node-1")
    await sink.write(event())
    with monkeypatch.context() as patched:
        patched.setattr(type(sink), "_write_some", truncate_and_fail)
        with pytest.raises(OSError, match="No space"):
            await sink.write(event())
    await sink.write(event())
    await sink.close()
    assert verify(log).problems == []
