"""The UI's and the CLI's import and export, compared with each other and with bash on generated files."""

import io
import json
import re
import subprocess
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any

import pytest
import yaml
from dotenv import dotenv_values
from support.inputs.dotenv_files import random_file
from support.pytest_plugins.prerequisites import require

from holdfast.client.cli.data_files import FORMATS, format_file, format_of, parse_file
from holdfast.client.cli.data_files.dotenv import shell_only_keys
from holdfast.client.cli.input.data import decode_data
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.engines.kv.merge import merge_patch

CASES = 400
PIECES = [*"abn07 \t\n'\"\\$`#=:~!*?,-%@{}[]é😀\xa0", "q7", "$X", ": ", " #", "'\\''", "'\"'\"'"]
HOSTILE_PIECES = [*PIECES, *";&|<>()\x1b\x7f\x85\u2028\ufeff", "$(>executed)", "`>executed`"]
LOOKALIKES = ["no", "007", "1e3", "1_000", "0x1F", "12:30", "~", "null", "true", "2020-01-02", "<<", "=", "", "-0"]
LITERALS = json_codec.loads("[null, true, 0, -7, 123456789012345678901234567890, 1.0, 3.10, 1e3, 1.5E+3, -0.0]")

RunUi = Callable[[str, Sequence[Any]], list[Any]]


@dataclass(frozen=True)
class Rejected:
    message: str


@pytest.fixture(params=[0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 11))])
def rng(request: pytest.FixtureRequest) -> Random:
    return Random(request.param)


@pytest.fixture(scope="module")
def run_ui(tmp_path_factory: pytest.TempPathFactory) -> RunUi:
    """Calls a function of the UI's source in Node.js, once for each list of arguments."""
    node, esbuild = require("node"), Path(require("axe-core")).parents[1] / ".bin/esbuild"
    source, script = Path(__file__).with_name("data_files.ts"), tmp_path_factory.mktemp("ui") / "files.mjs"
    subprocess.run(
        [esbuild, source, "--bundle", "--format=esm", "--external:node:*", f"--outfile={script}"], check=True
    )

    def run(function: str, calls: Sequence[Any]) -> list[Any]:
        output = subprocess.check_output([node, script, function], input=json_codec.dumps(calls).encode())
        return [Rejected(one["error"]) if "error" in one else one["value"] for one in json_codec.loads(output.decode())]

    return run


def attempt(function: Callable[..., Any], *arguments: Any) -> Any:
    try:
        return function(*arguments)
    except LocalError as error:
        return Rejected(error.message)


def read_both(run_ui: RunUi, files: Sequence[bytes], file_format: str) -> list[tuple[Any, Any]]:
    def read(content: bytes) -> Any:
        return parse_file(decode_data(content, "file"), file_format, "file")

    by_ui = run_ui("read", [(content.hex(), file_format) for content in files])
    return list(zip((attempt(read, content) for content in files), by_ui, strict=True))


def exact(value: Any) -> Any:
    """Return a form in which 1, 1.0, 1.00 and true all differ."""
    if isinstance(value, dict):
        return {key: exact(item) for key, item in value.items()}
    return [exact(item) for item in value] if isinstance(value, list) else (isinstance(value, str), str(value))


def random_text(rng: Random, pieces: Sequence[str] = HOSTILE_PIECES) -> str:
    return rng.choice(LOOKALIKES) if rng.random() < 0.15 else "".join(rng.choices(pieces, k=rng.randrange(6)))


def random_data(rng: Random, literals: Sequence[Any] = LITERALS, depth: int = 2) -> dict[str, Any]:
    def value() -> Any:
        if depth and rng.random() < 0.25:
            nested = random_data(rng, literals, depth - 1)
            return rng.choice([nested, list(nested.values())])
        return rng.choice(literals) if rng.random() < 0.3 else random_text(rng, [*HOSTILE_PIECES, "\r\n", "\0"])

    return {rng.choice(["a", "b", "__proto__", random_text(rng)]): value() for _ in range(rng.randrange(4))}


def save(rng: Random, text: str) -> bytes:
    """Return the text with the line endings and the encoding of some editor."""
    return text.replace("\n", rng.choice(["\n", "\r\n", "\r"])).encode(rng.choice(["utf-8", "utf-8-sig"]))


def source_in_bash(texts: Sequence[str], folder: Path) -> list[dict[str, str] | None]:
    """Return A and B after sourcing each text, or None if bash took a part of it for a command."""
    for number, text in enumerate(texts):
        (folder / f"{number:05}.env").write_bytes(text.encode())
    script = r"""for file in ./*.env; do
        unset A B; . "$file" 2>&1; printf '\0%s\0%s\0' "${A-unset}" "${B-unset}"
    done"""
    command = [require("bash"), "--norc", "-c", script]
    fields = subprocess.check_output(command, cwd=folder, env={"PATH": str(folder), "X": "x"}).decode().split("\0")
    rows = zip(fields[:-1:3], fields[1::3], fields[2::3], strict=True)
    return [None if errors or "unset" in (a, b) else {"A": a, "B": b} for errors, a, b in rows]


def test_dotenv_import_gives_the_same_values_notes_and_errors(run_ui: RunUi, rng: Random) -> None:
    texts = [*(random_file(rng) for _ in range(CASES * 5)), "A=é\n" + "A=${A}${A}\n" * 22]
    for text, ui in zip(texts, run_ui("readDotenv", [(text,) for text in texts]), strict=True):
        notes: list[str] = []
        cli = attempt(parse_file, text, "env", "file", notes.append)
        if isinstance(cli, Rejected):
            assert isinstance(ui, Rejected), repr(text)
            assert cli.message.lower() == f"file, {ui.message.lower()}", repr(text)
            assert "q7" not in cli.message
        else:
            assert [cli, [note.removeprefix("file: ").lower() for note in notes]] == ui, repr(text)


def test_dotenv_import_is_independent_of_encoding_and_line_endings(run_ui: RunUi, rng: Random) -> None:
    results = {text: attempt(parse_file, text, "env", "file") for text in (random_file(rng) for _ in range(CASES))}
    accepted = {text: data for text, data in results.items() if not isinstance(data, Rejected)}
    files = [save(rng, text) for text in accepted]
    assert len(files) > CASES / 4
    assert read_both(run_ui, files, "env") == [(data, data) for data in accepted.values()]


def test_dotenv_export_is_safe_to_source_and_round_trips(run_ui: RunUi, rng: Random, tmp_path: Path) -> None:
    pieces = [*HOSTILE_PIECES, *"'\\$\"" * 5]
    secrets = [{name: random_text(rng, pieces) + random_text(rng, pieces) for name in "AB"} for _ in range(CASES)]
    texts = [format_file(data, "env") for data in secrets]
    assert run_ui("formatFile", [(data, "env") for data in secrets]) == texts
    assert source_in_bash(texts, tmp_path) == secrets
    assert not (tmp_path / "executed").exists()
    assert read_both(run_ui, [save(rng, text) for text in texts], "env") == [(data, data) for data in secrets]


def test_dotenv_export_matches_python_dotenv_or_warns(run_ui: RunUi, rng: Random) -> None:
    secrets = [{name: random_text(rng, [*HOSTILE_PIECES, "${X}"]) for name in "AB"} for _ in range(CASES)]
    assert run_ui("shellOnlyKeys", [[data] for data in secrets]) == list(map(shell_only_keys, secrets))
    portable = [data for data in secrets if not shell_only_keys(data)]
    assert [dotenv_values(stream=io.StringIO(format_file(data, "env"))) for data in portable] == portable
    assert len(portable) > CASES / 2


def test_dotenv_export_rejects_variables_that_bash_evaluates(run_ui: RunUi, tmp_path: Path) -> None:
    bash, value = [require("bash"), "--norc", "-c"], "a[$(>executed)]"
    names = subprocess.check_output([*bash, "compgen -v"], env={}, text=True).split()
    unsafe = [{name: value} for name in ("PROMPT_COMMAND", "LD_PRELOAD", "ENV", "a-b", "1a", "a\n", "é", "")]
    unsafe += [{"A": "a\rb"}, {"A": "a\0b"}]
    secrets = unsafe + [{name: value} for name in names]
    for data, by_ui in zip(secrets, run_ui("formatFile", [(data, "env") for data in secrets]), strict=True):
        text = attempt(format_file, data, "env")
        assert type(text) is type(by_ui), data
        if isinstance(text, str):
            assert data not in unsafe
            script = f'{text}printf %s "${next(iter(data))}"'
            assert subprocess.check_output([*bash, script], cwd=tmp_path, env={}, text=True) == value, data
    assert not (tmp_path / "executed").exists()


@pytest.mark.parametrize("file_format", ["json", "yaml"])
def test_export_round_trips_between_ui_and_cli(run_ui: RunUi, rng: Random, file_format: str) -> None:
    secrets = [{"k" * 2000: {"a": "b " * 200}}, *(random_data(rng) for _ in range(CASES))]
    texts = [format_file(data, file_format) for data in secrets]
    texts += run_ui("formatFile", [(data, file_format) for data in secrets])
    results = read_both(run_ui, [save(rng, text) for text in texts], file_format)
    for data, text, (cli, ui) in zip(secrets * 2, texts, results, strict=True):
        assert exact(cli) == exact(ui) == exact(data), repr(text)
        assert (json.loads if file_format == "json" else yaml.safe_load)(text) == data, repr(text)


def test_yaml_import_is_equal_in_ui_and_cli(run_ui: RunUi, rng: Random) -> None:
    """The two YAML libraries reject different malformed files, but must agree on every file that both accept."""

    def entry(name: str) -> str:
        form = rng.choice(["%s", "%s", "'%s'", '"%s"', "[%s]", "{k: %s}", "\n- %s", "|\n  %s", ">-\n  %s", "|+\n  %s"])
        return f"{name}: " + form % random_text(rng, [*PIECES, "\n", " "]).replace("\n", "\n  ")

    texts = [f"{entry('a')}\n{entry('b')}" + rng.choice(["", "\n", " # note\n"]) for _ in range(CASES * 5)]
    results = dict(zip(texts, read_both(run_ui, [save(rng, text) for text in texts], "yaml"), strict=True))
    accepted = {text: pair for text, pair in results.items() if Rejected not in map(type, pair)}
    for text, (cli, ui) in accepted.items():
        assert exact(cli) == exact(ui), repr(text)
    assert len(accepted) > CASES * 2


@pytest.mark.parametrize("file_format", FORMATS)
def test_import_ignores_a_markdown_fence(run_ui: RunUi, rng: Random, file_format: str) -> None:
    data = {"A": "1", "README": "```sh\nls\n```\n"}
    text = format_file(data, file_format)
    files = [save(rng, form) for form in (text, f"```{file_format}\n{text}```", f"\n```\n{text}```\n\n")]
    assert read_both(run_ui, files, file_format) == [(data, data)] * 3


def test_file_name_selects_the_format(run_ui: RunUi) -> None:
    names = dict.fromkeys((".env", "APP.ENV", ".env.local", ".env-prod", ".env_prod", ".envrc", "env.txt"), "env")
    names |= {".env.json": "json", "env.yml": "yaml"}
    assert run_ui("formatOfName", [[name] for name in names]) == list(map(format_of, names)) == list(names.values())


def test_yaml_booleans_and_nulls_match_pyyaml_in_every_letter_case(run_ui: RunUi) -> None:
    words = [case(word) for word in ("tRUE", "fALSE", "nULL", "~") for case in (str, str.lower, str.title, str.upper)]
    text = "".join(f"k{number}: [{word}, '{word}']\n" for number, word in enumerate(words))
    assert read_both(run_ui, [text.encode()], "yaml") == [(yaml.safe_load(text),) * 2]


def test_yaml_with_a_no_break_space_as_syntax_is_rejected(run_ui: RunUi) -> None:
    text = "a: 1\nb:\n  c: x\nd:\n  - y\ne: 2\n"
    texts = [text.replace(" ", "\xa0")]
    texts += [text[: space.start()] + "\xa0" + text[space.end() :] for space in re.finditer(" ", text)]
    for changed, pair in zip(texts, read_both(run_ui, [one.encode() for one in texts], "yaml"), strict=True):
        assert all("no-break space" in str(result) for result in pair), (changed, pair)


def test_dotenv_ignores_no_break_spaces_outside_values(run_ui: RunUi) -> None:
    text = "\xa0A=1\n\xa0\n\f\n\xa0# note\nexport B\xa0='\xa0'\n"
    assert read_both(run_ui, [text.encode()], "env") == [({"A": "1", "B": "\xa0"},) * 2]


def test_ambiguous_scalars_keep_their_text(run_ui: RunUi) -> None:
    expected = {"A": "no", "B": "007", "C": "", "D": "12e3", "E": "two words"}
    files = {
        "env": "export A=no\nB = 007\nC= # set in production\nD='12e3'\nE=two words # note",
        "json": json.dumps(expected),
        "yaml": "---\nA: no\nB: 007\nC: # set in production\nD: 12e3\nE: two words # note",
    }
    for file_format in FORMATS:
        assert read_both(run_ui, [files[file_format].encode()], file_format) == [(expected, expected)]


@pytest.mark.parametrize(
    ("file_format", "causes"),
    [
        (
            "env",
            {b"A=1\nB=${q7}": "line 2: .*no earlier line", b"A=1\nq7": "line 2: expected NAME", b"#": "no NAME=VALUE"},
        ),
        ("env", dict.fromkeys(map("A=q7ä".encode, ("cp1252", "utf-16")), "Save it as UTF-8")),
        ("env", {"A=q7".encode("utf-16-le"): "Save it as UTF-8", b"A='q7\r'\n": "carriage return"}),
        ("json", {b'{"a":1,\n"\\u0061":1}': "line 2: duplicate key", b'{"a":1,\n"a":2}': "line 2: duplicate key"}),
        ("json", {b'{"a":"q7",}': "trailing comma", b'{"a":NaN}': "not valid JSON", b'["q7"]': "JSON object"}),
        (
            "yaml",
            {b"a: 1\n'a': q7": "line 2: duplicate key", b"a: &q7": "anchors", b"a: !q7": "tags", b"q7": "mapping"},
        ),
        ("yaml", {b"a: 1\n---\nb: q7": "line 2: a second", b"a:\n\tb: q7": "line 2.*tabs", b"a: {{ q7 }}": "Quote"}),
        *((name, dict.fromkeys((b"", b"\xef\xbb\xbf \r\n", b"```\n```"), "is empty")) for name in FORMATS),
        ("json", {b"# note\nexport A=q7": "looks like a .env", b"---\na: q7": "looks like a .?yaml"}),
        ("env", {b"\n```sh\nq7\n```": "line 3: expected", b"A=\xc2\xa0q7": "invisible character precedes"}),
    ],
)
def test_import_error_names_the_cause_and_no_value(run_ui: RunUi, file_format: str, causes: dict[bytes, str]) -> None:
    for cause, pair in zip(causes.values(), read_both(run_ui, list(causes), file_format), strict=True):
        for result in pair:
            assert re.search(cause, result.message, re.IGNORECASE)
            assert "q7" not in result.message


def test_typing_keeps_line_endings(run_ui: RunUi, rng: Random) -> None:
    calls, expected = [], []
    for _ in range(CASES):
        units = re.findall(r"\r\n|[\s\S]", "".join(rng.choices(["a", "😀", "\r", "\n", "\r\n"], k=8)))
        start = rng.randrange(len(units))
        expected.append("".join([*units[:start], "x", *units[start + rng.randrange(3) :]]))
        calls.append(("".join(units), re.sub(r"\r\n?", "\n", expected[-1])))
    assert run_ui("applyEdit", calls) == expected


def test_merge_patch_produces_the_draft(run_ui: RunUi, rng: Random) -> None:
    pairs = [(random_data(rng), random_data(rng, LITERALS[1:])) for _ in range(CASES)]
    *patches, with_null = run_ui("mergePatchOf", [*pairs, ({}, {"a": {"b": None}})])
    for (stored, draft), patch in zip(pairs, patches, strict=True):
        assert exact(merge_patch(stored, patch)) == exact(draft)
    assert "null" in with_null.message
