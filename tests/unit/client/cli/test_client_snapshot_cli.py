"""The snapshot commands: offline inspection, local errors and cleanup."""

from pathlib import Path

import pytest
from support.inputs.snapshot_files import file_of

from holdfast.client.cli.app import App
from holdfast.client.cli.main import run
from holdfast.client.snapshot_files import inspect, new_file
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.proto.snapshot_archive import Packer


def archive_of(snapshot: bytes, part_bytes: int = 1000) -> bytes:
    packer = Packer()
    parts = [packer.pack(snapshot[at : at + part_bytes]) for at in range(0, len(snapshot), part_bytes)]
    return b"".join(parts) + packer.end()


@pytest.mark.parametrize("part_bytes", [511, 512, 256 * 1024, 10**6])
def test_archive_is_read_like_the_snapshot_in_it(tmp_path: Path, part_bytes: int) -> None:
    snapshot = file_of([(b"s%03d" % number, bytes(9000)) for number in range(70)])
    (tmp_path / "plain").write_bytes(snapshot)
    (tmp_path / "archive").write_bytes(archive_of(snapshot, part_bytes))
    assert inspect(tmp_path / "archive") == inspect(tmp_path / "plain")


def test_inspect_shows_counts_and_hashes_without_a_cluster(
    app: App, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "file.hfsnap"
    file.write_bytes(file_of([(b"l1", b"v"), (b"s1", b"v"), (b"s2", b"v")]))
    assert run(["operator", "raft", "snapshot", "inspect", str(file)], app) == 0
    shown = capsys.readouterr().out
    assert "Records (shared)" in shown
    assert inspect(file).sha256 in shown


@pytest.mark.parametrize("command", ["inspect", "restore"])
def test_invalid_corrupt_or_missing_snapshot_is_local_error(
    app: App, tmp_path: Path, capsys: pytest.CaptureFixture[str], command: str
) -> None:
    damaged = bytearray(file_of([(b"s1", b"value")]))
    damaged[-1] ^= 1
    for name, data, words in (
        ("a", b"text", "truncated"),
        ("b", bytes(damaged), "damaged"),
        ("d", archive_of(file_of([(b"s1", b"value")]))[:-2000], "incomplete"),
        ("c", None, "No such file"),
    ):
        if data is not None:
            (tmp_path / name).write_bytes(data)
        assert run(["operator", "raft", "snapshot", command, str(tmp_path / name)], app) == 1
        assert words in capsys.readouterr().err


def test_discarded_download_leaves_destination_unchanged(tmp_path: Path) -> None:
    path = tmp_path / "file"

    def fails() -> None:
        with new_file(path, replace=False) as new:
            new.file.write(b"half")
            raise RuntimeError

    with pytest.raises(RuntimeError):
        fails()
    assert not list(tmp_path.iterdir())
    with new_file(path, replace=False) as new:
        new.file.write(b"whole")
        path.write_bytes(b"another's")
        new.sync()
        with pytest.raises(LocalError, match="exists"):
            new.keep()
    assert path.read_bytes() == b"another's"
    with new_file(path, replace=True) as new:
        new.file.write(b"whole")
        new.sync()
        new.keep()
    assert path.read_bytes() == b"whole"
    assert [p.name for p in tmp_path.iterdir()] == ["file"]


def test_missing_directory_is_local_error(tmp_path: Path) -> None:
    with pytest.raises(LocalError, match="cannot write"), new_file(tmp_path / "no" / "file", replace=False):
        pass
