"""Parsing and validation of `key=value`, `key=@file`, `key=-` and `@whole.json`."""

from pathlib import Path

import pytest

from holdfast.client.cli.input.data import FILE_BYTES_MAX, parse_data
from holdfast.client.transport.grpc_errors import LocalError


def reader(key: str) -> str:
    return '{"whole": 1}' if not key else f"typed for {key}"


def test_data_arguments_are_parsed_in_every_format(tmp_path: Path) -> None:
    (tmp_path / "key.pem").write_text("-----BEGIN\nline\n")
    (tmp_path / "more.json").write_text('{"port": 5432, "tags": ["a"]}')
    arguments = ["user=admin", "empty=", "url=a=b", f"key=@{tmp_path}/key.pem", "pw=-", r"at=\@x", r"dash=\-", "-"]
    assert parse_data([*arguments, f"@{tmp_path}/more.json"], read_input=reader).fields == {
        "user": "admin",
        "empty": "",
        "url": "a=b",
        "key": "-----BEGIN\nline\n",
        "pw": "typed for pw",
        "at": "@x",
        "dash": "-",
        "whole": 1,
        "port": 5432,
        "tags": ["a"],
    }


@pytest.mark.parametrize(
    ("argument", "exposed"),
    [
        ("password=hunter2", True),
        ("DB_PASSWD=x", True),
        ("api_key=x", True),
        ("client_secret=x", True),
        ("token=x", True),
        ("username=admin", False),
        ("monkey=x", False),
        ("token_max_ttl=8h", False),
        ("token_policies=admin", False),
        ("token_reviewer_jwt=x", True),
        ("password=-", False),
        ("password=", False),
    ],
)
def test_only_a_literal_value_of_a_secret_key_name_counts_as_exposed(argument: str, exposed: bool) -> None:
    assert bool(parse_data([argument], read_input=reader).exposed) == exposed


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b'{"a": 1, "a": 2}', "duplicate key"),
        (b"[1]", "JSON object"),
        (b'{"a": ', "line 1"),
        ('{"a": "b"}'.encode("utf-16-le"), "Save it as UTF-8"),
        ('{"a": 1,\n"b": "ä"}'.encode("cp1252"), "line 2.*Save it as UTF-8"),
        (b" " * (FILE_BYTES_MAX + 1), "1 MiB"),
    ],
)
def test_file_that_cannot_be_a_secret_is_rejected(content: bytes, words: str, tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(LocalError, match=words):
        parse_data([f"@{tmp_path}/file"], read_input=reader)


@pytest.mark.parametrize(
    "arguments", [["novalue"], ["=x"], ["a=1", "-", "whole=2"], ["@/no/such/file"], ["a=@/no/such/file"]]
)
def test_invalid_data_arguments_are_rejected(arguments: list[str]) -> None:
    with pytest.raises(LocalError):
        parse_data(arguments, read_input=reader)


def test_repeated_key_becomes_list() -> None:
    assert parse_data(["a=1", "b=x", "a=2", "a=3"], read_input=reader).fields == {"a": ["1", "2", "3"], "b": "x"}


def test_byte_order_mark_is_stripped_from_json_and_preserved_in_value_with_warning(tmp_path: Path) -> None:
    (tmp_path / "notepad.json").write_text('{"port": 5432}', encoding="utf-8-sig")
    assert parse_data([f"@{tmp_path}/notepad.json"], read_input=reader).fields == {"port": 5432}
    (tmp_path / "notepad.txt").write_text("text", encoding="utf-8-sig")
    given = parse_data([f"a=@{tmp_path}/notepad.txt"], read_input=reader)
    assert (given.fields, given.marked) == ({"a": "\ufefftext"}, ("a",))


def test_parsed_data_is_not_shown_by_repr() -> None:
    assert "hunter2" not in repr(parse_data(["password=hunter2"], read_input=reader))


@pytest.mark.parametrize(
    ("name", "text", "data"),
    [
        (".env", '# note\r\nexport A=1\r\n\r\nB="x\ny" # note\nC=\n', {"A": "1", "B": "x\ny", "C": ""}),
        ("prod.env", '{"a": 1}', {"a": 1}),
        (
            "a.yaml",
            "a: no\nb: 0123\nc: [1, true, '2']\n1: {e: 2020-01-02}",
            {"a": "no", "b": "0123", "c": [1, True, "2"], "1": {"e": "2020-01-02"}},
        ),
    ],
)
def test_a_whole_dotenv_or_yaml_file_is_read(tmp_path: Path, name: str, text: str, data: dict[str, object]) -> None:
    (tmp_path / name).write_text(text)
    assert parse_data([f"@{tmp_path / name}"], read_input=reader).fields == data


@pytest.mark.parametrize(
    ("name", "text"),
    [
        (".env", "A=1\nhidden\n"),
        (".env", "A=hidden$HOME"),
        ("a.yml", "a: hidden\na: 2"),
        ("a.yml", "a: &x [hidden]\nb: *x"),
        ("a.yml", "a: !vault hidden"),
        ("a.yml", "a: 1\n---\nb: hidden"),
        ("a.yml", "- hidden"),
    ],
)
def test_a_file_that_could_be_misread_is_rejected(tmp_path: Path, name: str, text: str) -> None:
    (tmp_path / name).write_text(text)
    with pytest.raises(LocalError) as failure:
        parse_data([f"@{tmp_path / name}"], read_input=reader)
    assert "hidden" not in failure.value.message
