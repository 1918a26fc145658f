"""Small files are written atomically and durably, with the requested mode."""

import errno
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import pytest

from holdfast.common.files import create_file, replace_file, save_file
from holdfast.proto.errors import FailedPrecondition


@pytest.fixture
def file(tmp_path: Path) -> Iterator[Path]:
    """An existing file, under the umask 027."""
    path = tmp_path / "state"
    path.write_bytes(b"old")
    umask = os.umask(0o027)
    yield path
    os.umask(umask)


@pytest.mark.parametrize(("mode", "expected"), [(None, 0o640), (0o600, 0o600), (0o644, 0o644)])
def test_the_umask_applies_only_without_a_mode(file: Path, mode: int | None, expected: int) -> None:
    replace_file(file, b"new", mode=mode)
    assert stat.S_IMODE(file.stat().st_mode) == expected


def test_the_content_is_synced_before_the_rename_and_the_directory_after_it(file: Path) -> None:
    syncs = []

    def record(descriptor: int) -> None:
        syncs.append((os.fstat(descriptor).st_ino, file.read_bytes()))

    with mock.patch("os.fsync", record):
        replace_file(file, b"new")
    assert syncs == [(file.stat().st_ino, b"old"), (file.parent.stat().st_ino, b"new")]


def test_a_failed_write_leaves_only_the_old_file(file: Path) -> None:
    with (
        mock.patch("os.fsync", side_effect=OSError(errno.ENOSPC, "No space left on device")),
        pytest.raises(FailedPrecondition, match="state cannot be written: No space left"),
    ):
        save_file(file, b"new", mode=0o600)
    assert [path.read_bytes() for path in file.parent.iterdir()] == [b"old"]


def test_create_file_never_overwrites(file: Path) -> None:
    with pytest.raises(FileExistsError):
        create_file(file, b"new", mode=0o600)
    assert [path.read_bytes() for path in file.parent.iterdir()] == [b"old"]
