"""The document of `kv export` and `kv import`."""

import io
import json
import tracemalloc
from pathlib import Path
from typing import Any

import pytest
import yaml
from hypothesis import given, settings
from hypothesis import strategies as st

from holdfast.client.cli.data_files.folder_document import Entry, format_document, read_document, sort_keys
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

FORMATS = ("json", "yaml")
SAMPLE = {"shop": {"b": "1"}, "shop/db": {"password": "x"}}


def write(document: dict[str, Any], file_format: str) -> str:
    return "".join(format_document((Entry(name, document[name]) for name in sorted(document)), file_format))


def read(content: str | bytes) -> dict[str, Any]:
    file = io.BytesIO(content.encode() if isinstance(content, str) else content)
    return {entry.name: entry.data for entry in read_document(file, "f")}


def test_document_has_sorted_keys_and_no_wrapper() -> None:
    document = {"top": {"b": "1", "a": "no"}, "shop/db": {"password": "x"}}
    assert write(document, "json") == json.dumps(document, indent=2, sort_keys=True) + "\n"
    assert write(document, "yaml") == "shop/db:\n  password: x\ntop:\n  a: 'no'\n  b: '1'\n"


@pytest.mark.parametrize("file_format", FORMATS)
def test_types_and_spellings_survive(file_format: str) -> None:
    numbers = json_codec.loads('{"big": 123456789012345678901234567890, "f": 3.10, "e": 1e3, "one": 1.0, "t": true}')
    texts = {"a": "no", "b": "007", "c": "2026-01-02", "d": "1.0", "e": "null", "z": "kept\n\n"}
    document = {"007": texts, "long" * 50: texts, "no": numbers, "---": {}, "- a": {"...": "a\n...\n"}}
    assert json_codec.dumps(sort_keys(read(write(document, file_format)))) == json_codec.dumps(sort_keys(document))


TEXT = st.text(st.sampled_from("a-:#.,{}[]\"'\\?|`% \n\té\u2028"), max_size=6)
NAMES = TEXT.filter(lambda name: name not in ("", ".", "..") and not {"\n", "\t"} & set(name))


@pytest.mark.parametrize("file_format", FORMATS)
@settings(max_examples=100, deadline=None)
@given(st.dictionaries(NAMES, st.dictionaries(TEXT, TEXT | st.lists(TEXT, max_size=2), max_size=2), max_size=3))
def test_any_document_is_read_as_a_whole_parser_reads_it(file_format: str, document: dict[str, Any]) -> None:
    text = write(document, file_format)
    assert read(text) == document == (json.loads if file_format == "json" else yaml.safe_load)(text)


SPACES = [character for character in map(chr, range(0x3001)) if character.isspace() and character >= "\xa0"]


@pytest.mark.parametrize("file_format", FORMATS)
@pytest.mark.parametrize("template", ["{}", "{}a", "{}{{a", "-{}a", ":{}a", "{}#"])
def test_name_with_a_unicode_space_is_read_in_any_position(file_format: str, template: str) -> None:
    for name in map(template.format, SPACES):
        for others in ({}, {"!": {"k": "v"}}, {"😀": {"k": "v"}}):
            document = {name: {"a": {"b": "1"}, "c": {"d": "2"}}} | others
            assert read(write(document, file_format)) == document


@pytest.mark.parametrize("padding", range(4))
def test_escape_at_the_cut_of_a_long_line_is_kept(padding: int) -> None:
    document = {name: {"k": "x" * padding + '\\",' * 150_000} for name in "ab"}
    assert read(json.dumps(document)) == document


@pytest.mark.parametrize(
    "content",
    [
        json.dumps(SAMPLE),
        json.dumps(SAMPLE, indent="\t").replace("\n", "\r\n").encode("utf-8-sig"),
        f"```json\n{json.dumps(SAMPLE)}\n```\n",
        "# note\n---\nshop:\n  b: '1'\n\n# more\nshop/db: {\n  password: x\n}\n...\n",
        "  shop:\r    b: '1'\r  shop/db:\r    password: x",
    ],
)
def test_files_as_people_save_them(content: str | bytes) -> None:
    assert read(content) == SAMPLE


def test_unquoted_yaml_keeps_its_text() -> None:
    data = read("007:\n  a: no\n  b: 007\n  c: 2026-01-02\n  d: 5\n")
    assert data == {"007": {"a": "no", "b": "007", "c": "2026-01-02", "d": 5}}


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ("", "is empty"),
        ('{"a": {},\n"a": {}}', "line 2: duplicate key"),
        ('{"a": {},\n"b": {"k": 1,\n"k": "hunter2"}}', "line 3: duplicate key"),
        ("a: {}\nb: {}\na: {}\n", "line 3: duplicate key"),
        ("a: {}\nb:\n  k: 1\n  k: hunter2\n", "line 4: duplicate key"),
        *((json.dumps({name: {}}), "must be relative") for name in ("", "/a", "a/", "a//b", "../a", "a/./b")),
        ('{"a\\n": {}}', "control character"),
        (json.dumps({"a" * 513: {}}), "longer than 512 bytes"),
        ('{"password": "hunter2"}', "must map to the data of a secret"),
        ("a:\n", "must map to the data of a secret"),
        ('{"a": {"k": 1e999}}', "infinity"),
        ('// note\n{"a": {}, "b": {}}', "allows no comments"),
        ('{"a": {},}', "not valid JSON"),
        ('{,"a": {}}', "not valid JSON"),
        ('{"a": {}, "b": {"k": hunter2}}', r"line 1, column 22"),
        ('{"a": {}, "b": {}', "not valid JSON"),
        ('{"a": {}}{"b": {}, "c": {}}', "not valid JSON"),
        ("a: {}\n---\nb: {}\n", "second YAML document"),
        ("- a\n", "must contain a YAML mapping"),
        (b"a:\n  k: hunter2\xe9\n", "not UTF-8 text .line 2"),
        ("a: {}".encode("utf-16-le"), "Save it as UTF-8"),
        pytest.param(json.dumps({"a": {"k": "x" * 2**20}}), "at most 1048576", id="large"),
    ],
)
def test_bad_document_is_rejected_without_its_values(content: str | bytes, message: str) -> None:
    with pytest.raises(LocalError, match=message) as raised:
        read(content)
    assert "hunter2" not in str(raised.value)


def test_memory_does_not_grow_with_the_values(tmp_path: Path) -> None:
    path = tmp_path / "large.json"
    with path.open("w") as file:
        file.writelines(format_document((Entry(f"s{n}", {"k": "x" * 50_000}) for n in range(200)), "json"))
    tracemalloc.start()
    try:
        with path.open("rb") as document:
            assert sum(1 for _ in read_document(document, "f")) == 200
        assert tracemalloc.get_traced_memory()[1] < path.stat().st_size / 5
    finally:
        tracemalloc.stop()
