"""A path that leads nowhere differs from one that cannot be examined."""

import errno
import os
import socket
from pathlib import Path
from unittest import mock

import pytest

from holdfast.client.scanning.files import Files
from holdfast.common.file_kinds import exists, is_directory, is_file, is_pipe, is_socket, is_symlink
from holdfast.server.config import ConfigError
from holdfast.server.config_file import load

PREDICATES = (exists, is_directory, is_file, is_pipe, is_socket, is_symlink)


def deny(name: str):
    """Make a file inaccessible, also for root."""
    real = os.stat

    def stat(path, **options):
        if Path(path).name == name:
            raise PermissionError(errno.EACCES, "Permission denied", str(path))
        return real(path, **options)

    return mock.patch("os.stat", stat)


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("file", {exists, is_file}),
        (".", {exists, is_directory}),
        ("pipe", {exists, is_pipe}),
        ("socket", {exists, is_socket}),
        ("link", {exists, is_file, is_symlink}),
        ("missing", set()),
        ("file/below", set()),
        ("nul\0", set()),
    ],
)
def test_each_kind_is_recognized(name: str, expected: set, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("file").touch()
    os.mkfifo("pipe")
    Path("link").symlink_to("file")
    with socket.socket(socket.AF_UNIX) as bound:
        bound.bind("socket")
    assert {predicate for predicate in PREDICATES if predicate(Path(name))} == expected


def test_a_loop_of_links_is_only_a_link_and_its_target_is_unknown(tmp_path: Path) -> None:
    (loop := tmp_path / "loop").symlink_to(loop)
    assert [predicate for predicate in PREDICATES[1:] if predicate(loop)] == [is_symlink]
    with pytest.raises(OSError, match="symbolic links"):
        exists(loop)


@pytest.mark.parametrize("predicate", PREDICATES)
def test_an_inaccessible_path_is_an_error(predicate, tmp_path: Path) -> None:
    with deny("private"), pytest.raises(PermissionError):
        predicate(tmp_path / "private")


def test_a_configuration_directory_with_an_inaccessible_file_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text("ui = true")
    (tmp_path / "seal.hcl").touch()
    with deny("seal.hcl"), pytest.raises(ConfigError, match=r"seal\.hcl: cannot be read: Permission denied"):
        load(tmp_path)


def test_a_scan_does_not_pass_over_an_inaccessible_file(tmp_path: Path) -> None:
    (tmp_path / "app.env").touch()
    with deny("app.env"), pytest.raises(PermissionError):
        list(Files(ignored=True).texts(tmp_path))
