"""JSON and YAML output preserves the spelling of numbers, and numeric strings stay strings."""

import json

import yaml
from hypothesis import given
from hypothesis import strategies as st

from holdfast.client.cli.output.formats import to_json, to_yaml
from holdfast.common import json_codec

NUMBERS = st.from_regex(r"-?(0|[1-9][0-9]{0,30})(\.[0-9]{1,30})?([eE][-+]?[0-9]{1,2})?", fullmatch=True).filter(
    lambda text: text != "-0"  # a whole number, and so 0
)
TEXTS = st.text(st.characters(exclude_categories=["Cs", "Cc"]))
JSON = st.recursive(
    NUMBERS | TEXTS.map(lambda text: json.dumps(text, ensure_ascii=False)),
    lambda inner: (
        st.lists(inner).map(lambda items: f"[{','.join(items)}]") | inner.map(lambda member: f'{{"a":{member}}}')
    ),
)


@given(JSON)
def test_json_round_trips(text: str) -> None:
    assert json_codec.dumps(json_codec.loads(text)) == text


@given(JSON)
def test_indented_json_matches_stdlib_and_preserves_numbers(text: str) -> None:
    shown = to_json(json_codec.loads(text))
    assert json.loads(shown) == json.loads(text)
    assert shown.count("\n") == json.dumps(json.loads(text), indent=2).count("\n")


@given(TEXTS | NUMBERS | st.sampled_from(["17e3", "0o17", "1_000", "yes", "N", "2024-01-02", "12:30", "~"]))
def test_yaml_output_preserves_string_type(text: str) -> None:
    assert yaml.safe_load(to_yaml({"a": text}) + "\n") == {"a": text}


def test_ambiguous_yaml_strings_are_quoted() -> None:
    for text in ("17e3", "0o17", "1_000", "yes", "N", "2024-01-02", "12:30", "3.10"):
        assert to_yaml([text]) == f"- '{text}'"
    assert to_yaml(["v10.0.0.1", "db-1", json_codec.loads("3.10")]) == "- v10.0.0.1\n- db-1\n- 3.10"


@given(text=st.text("a -#:\n\r\t\x85\u2028"))
def test_multi_line_strings_survive_yaml_output(text: str) -> None:
    assert yaml.safe_load(to_yaml({"a": text}) + "\n") == {"a": text}


def test_pem_is_a_literal_block_in_yaml_output() -> None:
    assert to_yaml({"csr": "-----BEGIN X-----\nAAAA\n-----END X-----"}) == (
        "csr: |-\n  -----BEGIN X-----\n  AAAA\n  -----END X-----"
    )
