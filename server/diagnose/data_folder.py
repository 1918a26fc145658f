"""Checks the data folder: ownership, free space, file system type and fsync."""

import os
import secrets
import stat
import time
from collections.abc import Iterator
from pathlib import Path

from holdfast.common.file_kinds import exists, is_directory
from holdfast.server.diagnose.finding import Context, Finding, failed, passed, warned
from holdfast.server.diagnose.locks import held_by_a_process
from holdfast.server.process.setup import describe_ownership_repair, find_foreign_file

FREE_BYTES_FAIL = 256 * 1024 * 1024
FREE_BYTES_WARN = 2 * 1024 * 1024 * 1024
FREE_SHARE_WARN = 0.1
SYNC_S_WARN = 0.02
"""The fsync latency above which a warning is reported. Every write waits for an fsync on a majority of the nodes."""

_SYNCS = 20
_BLOCK = bytes(4096)
IN_MEMORY = ("tmpfs", "ramfs")
UNFIT = ("nfs", "nfs4", "cifs", "smb3", "9p", "fuse", "fuseblk", "overlay", "vboxsf")


def check_data_folder(context: Context) -> Iterator[Finding]:
    """Check the data folder, or its nearest existing parent if it does not exist yet."""
    folder = context.data_dir
    yield (finding := check_folder(folder))
    existing = next(path for path in (folder, *folder.parents) if is_directory(path))
    yield check_space(existing)
    yield check_file_system(file_system(existing), folder)
    if finding.result != "fail":
        yield check_sync(existing)
    yield check_lock(folder)


def check_folder(folder: Path) -> Finding:
    """Check that the folder is writable and private to this user, or can be created."""
    check = "data_dir.folder"
    if not exists(folder):
        parent = next(path for path in folder.parents if exists(path))
        if not os.access(parent, os.W_OK | os.X_OK):
            return failed(
                check,
                f"{folder} does not exist and cannot be created in {parent}",
                f"create the folder: mkdir {folder}",
            )
        return passed(check, f"{folder} will be created at the first start")
    if not is_directory(folder):
        return failed(check, f"{folder} is not a folder", "correct data_dir")
    status = folder.stat()
    if not os.access(folder, os.R_OK | os.W_OK | os.X_OK):
        return failed(check, f"{folder} is not writable by this user", f"make the node's user the owner of {folder}")
    if status.st_uid != os.geteuid():
        return warned(
            check,
            f"{folder} belongs to user {status.st_uid}",
            "run diagnose as the node's user, or change the folder's owner",
        )
    if foreign := find_foreign_file(folder):
        return failed(check, f"{foreign} belongs to another user", describe_ownership_repair(folder))
    mode = stat.S_IMODE(status.st_mode)
    if mode & 0o077:
        return warned(check, f"other users can access {folder} (mode {mode:04o})", f"chmod 0700 {folder}")
    return passed(check, f"only this user can access {folder}")


def check_space(folder: Path) -> Finding:
    """Check the free disk space."""
    status = os.statvfs(folder)
    return judge_space(status.f_bavail * status.f_frsize, status.f_blocks * status.f_frsize)


def judge_space(free_bytes: int, total_bytes: int) -> Finding:
    """Evaluate the free space. A snapshot needs space for a second copy of the state."""
    check, detail = "data_dir.space", f"{free_bytes // 2**20} MiB free of {total_bytes // 2**20} MiB"
    if free_bytes < FREE_BYTES_FAIL:
        return failed(check, detail, "free disk space before the node runs out of it")
    if free_bytes < FREE_BYTES_WARN or free_bytes < total_bytes * FREE_SHARE_WARN:
        return warned(
            check, detail, "free disk space or enlarge the volume; a snapshot needs a second copy of the state"
        )
    return passed(check, detail)


def check_file_system(kind: str, folder: Path) -> Finding:
    """Check that the file system is durable and supports fsync and file locks."""
    check = "data_dir.file_system"
    if kind in IN_MEMORY:
        return failed(
            check, f"{folder} is on {kind}, in memory", "put data_dir on a disk: otherwise a reboot loses all data"
        )
    if kind in UNFIT or kind.startswith("fuse."):
        return warned(
            check,
            f"{folder} is on {kind}",
            "put data_dir on a local ext4 or xfs file system: the node relies on fsync and file locks",
        )
    return passed(check, kind)


def check_sync(folder: Path) -> Finding:
    """Check that fsync works, and measure its latency."""
    check, probe = "data_dir.sync", folder / f".diagnose-{secrets.token_hex(8)}"
    times: list[float] = []
    try:
        with probe.open("xb", buffering=0) as file:
            for _ in range(_SYNCS):
                begun = time.perf_counter()
                file.write(_BLOCK)
                os.fsync(file.fileno())
                times.append(time.perf_counter() - begun)
    except OSError as error:
        return failed(check, f"a synced write in {folder} fails: {error.strerror}", "check the disk and its mount")
    finally:
        probe.unlink(missing_ok=True)
    return judge_sync(sorted(times)[_SYNCS // 2])


def judge_sync(median_s: float) -> Finding:
    """Evaluate the median fsync latency."""
    detail = f"4 KiB written and synced in {median_s * 1000:.2f} ms (median of {_SYNCS})"
    if median_s > SYNC_S_WARN:
        return warned("data_dir.sync", detail, "use a faster disk: every write waits for a sync")
    return passed("data_dir.sync", detail)


def check_lock(folder: Path) -> Finding:
    """Report whether a running node holds the folder's lock. Both results pass."""
    held = held_by_a_process(folder / "lock")
    if held is None:
        return warned("data_dir.lock", "the lock cannot be checked", "run diagnose as the node's user")
    return passed("data_dir.lock", "held: a node runs" if held else "not held: no node runs")


def file_system(folder: Path) -> str:
    """Return the type of the folder's file system, or "unknown"."""
    mounts, path = Path("/proc/mounts"), str(folder.resolve())
    best, description = "", "unknown"
    for line in mounts.read_text().splitlines() if exists(mounts) else ():
        _, point, kind = line.split()[:3]
        point = point.replace("\\040", " ")
        if (point == "/" or path == point or path.startswith(f"{point}/")) and len(point) >= len(best):
            best, description = point, kind
    return description
