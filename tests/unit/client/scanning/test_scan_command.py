"""`holdfast scan`: file encodings, gitignore rules and secret extraction."""

import json
import os
import re
import subprocess
from pathlib import Path, PureWindowsPath
from unittest import mock

import pytest
from support.processes.command import CommandResult, run_cli

from holdfast.client.cli.commands import scan as scan_command
from holdfast.client.scanning import files

PAGE = Path(__file__).parents[4] / "docs/reference/scan.md"
VALUE = "Tr0ub4dor" + "-and-3"


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    folder = tmp_path / "shop"
    folder.mkdir()
    monkeypatch.chdir(folder)
    return folder


def scan(line: str) -> CommandResult:
    return run_cli({}, Path("/nowhere"), f"scan {line}")


def places(ended: CommandResult) -> list[str]:
    return [f"{one['file']}:{one['line']}" for one in ended.json["findings"]]


def test_finding_shows_location_without_value(folder: Path) -> None:
    (folder / "config").mkdir()
    (folder / "config/.env").write_text(f"A=1\nDB_PASSWORD={VALUE}\n")
    told = scan(".")
    assert told.code == 1
    assert "config/.env:2:13" in told.out
    assert "holdfast scan -extract config/.env | holdfast kv put secret/shop/config/env -" in told.out
    for output in (told.out, scan("-format=json .").out, scan("-format=yaml .").out):
        assert VALUE[:4] not in output
    assert scan("-extract config/.env").json == {"DB_PASSWORD": VALUE}
    assert scan("-exclude='config/*' .").code == 0
    assert "nothing.here" in scan("nothing.here").err
    assert scan("nothing.here").code == 2


def test_secrets_are_output_only_to_programs_and_one_file_at_a_time(folder: Path) -> None:
    for name in ("a.env", "b.env"):
        (folder / name).write_text(f"DB_PASSWORD={VALUE}\n")
    refused = scan("-extract a.env b.env")
    assert (refused.code, refused.out) == (1, "")
    with mock.patch("holdfast.client.cli.commands.scan.sys"):
        refused = scan("-extract a.env")
    assert refused.code == 1
    assert VALUE not in refused.out + refused.err


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
def test_utf8_is_read_with_or_without_a_mark(folder: Path, encoding: str) -> None:
    (folder / "settings.ini").write_bytes(f"; für den Betrieb\r\npassword={VALUE}\r\n".encode(encoding))
    assert places(scan("-format=json .")) == ["settings.ini:2"]
    assert scan("-extract settings.ini").json == {"password": VALUE}


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "utf-32", "cp1251"])
def test_text_in_another_encoding_is_named_and_fails_the_scan(folder: Path, encoding: str) -> None:
    (folder / "settings.ini").write_bytes(f"; настройки\r\npassword={VALUE}\r\n".encode(encoding))
    ended = scan("-format=json .")
    assert (ended.code, ended.json["skipped"]) == (3, {"settings.ini": "not UTF-8"})
    assert re.search(r"settings\.ini was not scanned.*Save it as UTF-8", scan(".").err)
    extracted = scan("-extract settings.ini")
    assert (extracted.code, extracted.out) == (3, "")
    assert scan("-exclude=settings.ini .").code == 0

    (folder / "a.env").write_text(f"DB_PASSWORD={VALUE}\n")
    ended = scan(".")
    assert ended.code == 1
    assert "settings.ini" in ended.err


def test_binary_files_are_only_counted_and_large_text_files_are_named(folder: Path) -> None:
    (folder / "logo.png").write_bytes(b"\x89PNG\r\n\x1a\n\0\0\0\rIHDR" + bytes(range(256)))
    (folder / "old.dat").write_bytes(bytes(range(1, 256)) * 5000)
    (folder / "app.exe").write_bytes(b"MZ\x90\0\x03\0\0\0" + "VS_VERSION_INFO".encode("utf-16-le"))
    with mock.patch.object(files, "FILE_BYTES_MAX", 1024**2):
        ended = scan("-format=json .")
        assert (ended.code, ended.json["left_out"], ended.err) == (0, {"binary": 3}, "")
        (folder / "big.log").write_bytes(b"x" * (1024**2 + 1))
        ended = scan("-format=json .")
    assert (ended.code, ended.json["skipped"]) == (3, {"big.log": "larger than 1 MiB"})


@pytest.mark.requires("git")
@pytest.mark.parametrize("repository", [True, False])
def test_gitignored_files_are_skipped_unless_tracked(folder: Path, repository: bool) -> None:
    (folder / "sub").mkdir()
    (folder / ".gitignore").write_text("*.local\n!keep.local\n")
    (folder / "sub/.gitignore").write_text("/dist\n")
    (folder / "sub/dist").mkdir()
    for name in ("a.local", "keep.local", "sub/b.local", "sub/dist/c.env", "sub/d.env", "tracked.local"):
        (folder / name).write_text(f"DB_PASSWORD={VALUE}\n")
    if repository:
        subprocess.run(["git", "init", "-q"], check=True)
        subprocess.run(["git", "add", "-f", "tracked.local"], check=True)
    expected = ["keep.local:1", "sub/d.env:1", *(["tracked.local:1"] if repository else [])]
    assert places(scan("-format=json .")) == expected
    assert places(scan("-format=json sub")) == (["sub/d.env:1"] if repository else ["sub/b.local:1", "sub/d.env:1"])
    assert len(places(scan("-format=json -ignored ."))) == 6


@pytest.mark.requires("git")
def test_program_configured_by_repository_is_not_executed(folder: Path) -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    (folder / "spy").write_text("#!/bin/sh\ntouch ran\n")
    (folder / "spy").chmod(0o755)
    subprocess.run(["git", "config", "core.fsmonitor", str(folder / "spy")], check=True)
    assert scan(".").code == 0
    assert not (folder / "ran").exists()


def test_documented_commands_work(folder: Path) -> None:
    (folder / "config").mkdir()
    (folder / "config/.env").write_text(f"DB_PASSWORD={VALUE}\n")
    first, second = "".join(
        re.findall(r"<!-- try: scan -->\n```sh\n(.*?)```", PAGE.read_text(), re.DOTALL)
    ).splitlines()
    assert second in run_cli({}, folder, first.removeprefix("holdfast ")).out
    assert run_cli({}, folder, second.partition(" | ")[0].removeprefix("holdfast ")).json == {"DB_PASSWORD": VALUE}


def test_proposed_lines_are_quoted_for_the_shell(folder: Path) -> None:
    (folder / "my file;x.env").write_text(f"DB_PASSWORD={VALUE}\n")
    [line] = json.loads(scan("-format=json .").out)["proposals"].values()
    assert line == "holdfast scan -extract 'my file;x.env' | holdfast kv put 'secret/shop/my file;x.env' -"


@pytest.mark.parametrize(
    ("file", "text", "value"),
    [
        ("a.env", "#password=old7Zt3v\npassword=mid7Zt3v\npassword=new7Zt3v # note\n", "new7Zt3v"),
        ("a.env", "password=kq8Zt3(v Lw9)\r\n", "kq8Zt3(v Lw9)"),
        ("a.env", 'password="kq8Zt3 \\"v\nLw9"\n', 'kq8Zt3 "v\nLw9'),
        ("a.env", "password='kq8Zt3$v#'\n", "kq8Zt3$v#"),
        ("a.xml", "<a>é<!-- <password>old7Zt3v</password> -->\n<password>kq8Z&amp;t3;v</password></a>", "kq8Z&t3;v"),
        ("a.xml", "<p><name>password</name><value><![CDATA[kq8Z<t3v]]></value></p>", "kq8Z<t3v"),
        ("web.config", '<add c="Server=db;password=kq8Z&lt;t3v;Timeout=3"/>', "kq8Z<t3v"),
        ("a.yaml", "# password: old7Zt3v\npassword: 'kq8Z''t3v'\n", "kq8Z't3v"),
        ("a.yaml", "password: >-\n  kq8Zt3v\n  Lw9\n", "kq8Zt3v Lw9"),
        ("a.yaml", "x: &a kq8Zt3v\npassword: *a\n", "kq8Zt3v"),
        ("a.yaml", "kind: Secret\ndata:\n  password: a3E4WnQzdg==\n", "kq8Zt3v"),
        ("a.yaml", "environment:\n- password=kq8Zt3v x;y=1\n", "kq8Zt3v x;y=1"),
        ("a.properties", "! password=old7Zt3v\npassword kq8Z\\:t3\\\n   v\\u00e9 \n", "kq8Z:t3vé "),
        ("a.json", '{// "password": "old7Zt3v"\n"password": "kq8Z\\u0026t3v",}', "kq8Z&t3v"),
        ("a.toml", "[db]\npassword = '''\nkq8Z\\t3v''' # note\n", "kq8Z\\t3v"),
        ("a.ini", "; password=old7Zt3v\npassword = kq8Zt3v Lw9\n", "kq8Zt3v Lw9"),
        ("a.py", '# password = "old7Zt3v"\npassword = "kq8Z\\"t3v"\n', 'kq8Z"t3v'),
        ("a.env", '# note\rpassword="ab3De 9xZ"\r', "ab3De 9xZ"),
        ("a.env", "URL=postgres://app:kq8Z%40t3v@db/x\n", "kq8Z@t3v"),
    ],
)
def test_extract_returns_the_value_that_the_program_reads(folder: Path, file: str, text: str, value: str) -> None:
    (folder / file).write_bytes(text.encode())
    assert list(scan(f"-extract {file}").json.values()) == [value]


@pytest.mark.parametrize(
    ("file", "text", "reason"),
    [
        ("a.env", "password=kq8Zt3#v\n", "as a comment"),
        ("a.env", 'password="kq8Zt3$v"\n', "as a variable"),
        ("a.env", 'password="kq8Zt3v\n', "not closed"),
        ("a.env", "#password=kq8Zt3v\n", "commented out"),
        ("a.ini", "password=kq8Zt3v ; note\n", "as a comment"),
        ("a.ini", "password=kq8Zt3v\npassword=kq8Zt4v\n", "repeated names"),
        ("a.yaml", "password: 01234567\n", "as a number"),
        ("a.yaml", "password: kq8Zt3v\n{{ if }}\n", "not valid YAML"),
        ("a.xml", "<password>\n  kq8Zt3v\n</password>", "white space"),
        ("a.py", 'password = "kq8Zt3v" + suffix\n', "further text"),
        ("a.sh", "password=kq8Zt3\\!v\n", "escapes"),
        ("a.txt", "password: kq8Zt3v and more\n", "further text"),
    ],
)
def test_extract_rejects_a_value_that_programs_read_differently(
    folder: Path, file: str, text: str, reason: str
) -> None:
    (folder / file).write_text(text)
    ended = scan(f"-extract {file}")
    assert (ended.code, ended.out) == (1, "")
    assert reason in ended.err
    assert "kq8Z" not in ended.err


def test_extract_names_the_sensitive_settings_that_it_omits(folder: Path) -> None:
    (folder / "a.env").write_text(f"DB_PASSWORD={VALUE}\nADMIN_PASSWORD=abc\nHOST=db\n")
    ended = scan("-extract a.env")
    assert ended.json == {"DB_PASSWORD": VALUE}
    assert ended.err.endswith("secrets: ADMIN_PASSWORD.\n")


def test_git_in_the_scanned_directory_is_not_run(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "git").write_text("#!/bin/sh\ntouch ran\n")
    (folder / "git").chmod(0o755)
    (folder / ".gitignore").write_text("ignored.env\n")
    for name in ("app.env", "ignored.env"):
        (folder / name).write_text(f"DB_PASSWORD={VALUE}\n")
    monkeypatch.setenv("PATH", ".", prepend=os.pathsep)  # the search order of Windows
    assert places(scan("-format=json .")) == ["app.env:1"]
    assert not (folder / "ran").exists()


def test_suggested_command_needs_no_quotes_for_a_windows_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(scan_command, "Path", PureWindowsPath)
    command = scan_command._proposal(r"config\.env", "secret/shop")
    assert command == "holdfast scan -extract config/.env | holdfast kv put secret/shop/config/env -"
