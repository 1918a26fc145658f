"""Values, references, notes and errors of dotenv files."""

from pathlib import Path

import pytest

from holdfast.client.cli.app import App
from holdfast.client.cli.data_files import parse_file
from holdfast.client.local_errors import LocalError

PRELUDE = "PASSWORD='p$w'\nEMPTY=\n"


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("postgres://app:${PASSWORD}@db", "postgres://app:p$w@db"),
        ('"${PASSWORD}${EMPTY}"', "p$w"),
        ("'${PASSWORD}'", "${PASSWORD}"),
        ("${PORT:-5432}", "5432"),
        ("${PASSWORD:-x}", "p$w"),
        ("1\nA=${A}2", "12"),
        (r'"\t\d"#note', "\t\\d"),
        (r"'it\'s'", "it's"),
        *((text, text) for text in ("~/data", "#fff", r"C:\new", '{"a":1}', "it's", "$5", "$(date)", "`date`")),
    ],
)
def test_value_is_read(written: str, value: str) -> None:
    assert parse_file(f"{PRELUDE}A={written}", "env", "file")["A"] == value


@pytest.mark.parametrize(
    ("written", "advice"),
    [
        ("${hidden}", "no earlier line sets"),
        ("${hidden}\nhidden=1", "no earlier line sets"),
        ("$hidden", "Write a reference as"),
        ("hidden$$", "Write a reference as"),
        ("${PASSWORD:?hidden}", "Write a reference as"),
        ("${hidden:-${PASSWORD}}", "Write a reference as"),
        ("${EMPTY:-hidden}", "default of an empty variable"),
        (r'"\${PASSWORD}hidden"', "backslash"),
    ],
)
def test_unclear_reference_is_rejected(monkeypatch: pytest.MonkeyPatch, written: str, advice: str) -> None:
    monkeypatch.setenv("hidden", "from the environment")
    with pytest.raises(LocalError, match=f"line 3: .*{advice}") as failure:
        parse_file(f"{PRELUDE}A={written}", "env", "file")
    assert "hidden" not in failure.value.message


def test_references_insert_at_most_one_mebibyte_in_all() -> None:
    at_limit = f"A={'é' * 512}\nB={'${A}' * 1024}\nC=x\n"
    assert len(parse_file(at_limit, "env", "file")["B"].encode()) == 2**20
    with pytest.raises(LocalError, match="line 4: the references expand to more than 1 MiB"):
        parse_file(at_limit + "D=${C}", "env", "file")


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("KEY=${A}", "references were expanded from this file"),
        ("KEY=1\nKEY=hidden", "the last of several"),
        ("KEY=$(hidden)", "no command was run"),
        ("KEY=a#hidden", "not a comment"),
        (r'KEY="hidden\temp"', "control character"),
    ],
)
def test_command_names_the_keys_to_check(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], line: str, note: str
) -> None:
    (tmp_path / ".env").write_text(f"A=hidden\nB='${{A}}#`'\n{line}")
    App().data((f"@{tmp_path / '.env'}",))
    (warning,) = capsys.readouterr().err.replace(str(tmp_path), "").splitlines()
    assert note in warning
    assert warning.endswith((" in KEY.", " for KEY."))
    assert "hidden" not in warning
