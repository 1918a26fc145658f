"""Argument normalization: every Vault-style spelling of a flag reaches click in the same form."""

from hypothesis import given
from hypothesis import strategies as st

from holdfast.client.cli.input.argv import Vocabulary, normalize
from holdfast.client.cli.main import cli

WORDS = Vocabulary(
    valued=frozenset({"field", "format", "cas", "address", "n", "key-shares"}),
    switches={"yes": "", "reset": "", "cas-required": "no-cas-required"},
)

positionals = st.text(min_size=1, max_size=12).filter(lambda text: not text.startswith("-"))
values = st.text(max_size=12)
dashes = st.sampled_from(["-", "--"])
long_valued = st.sampled_from(["field", "format", "cas", "address", "key-shares"])


@given(st.lists(positionals, max_size=8))
def test_positional_arguments_are_unchanged(words: list[str]) -> None:
    assert normalize(words, WORDS) == words


@given(st.lists(st.text(max_size=8), max_size=8))
def test_arguments_after_double_dash_are_unchanged(words: list[str]) -> None:
    assert normalize(["--", *words], WORDS) == ["--", *words]


@given(dashes, long_valued, values, positionals)
def test_single_and_double_dash_flags_are_equivalent(dash: str, name: str, value: str, after: str) -> None:
    assert normalize([f"{dash}{name}={value}", after], WORDS) == [f"--{name}={value}", after]
    assert normalize([after, f"{dash}{name}", value], WORDS) == [after, f"--{name}", value]


@given(dashes, st.sampled_from(["true", "T", "1", "TRUE"]), positionals)
def test_boolean_flag_accepts_explicit_value(dash: str, true: str, after: str) -> None:
    assert normalize([f"{dash}yes={true}", after], WORDS) == ["--yes", after]
    assert normalize([f"{dash}yes=false", after], WORDS) == [after]
    assert normalize([f"{dash}cas-required=false", after], WORDS) == ["--no-cas-required", after]


@given(st.lists(st.text(max_size=10), max_size=8))
def test_normalization_is_idempotent(words: list[str]) -> None:
    once = normalize(words, WORDS)
    assert normalize(once, WORDS) == once


@given(st.integers(0, 255))
def test_short_flags_stay_short(number: int) -> None:
    for words in (["-n", str(number)], [f"-n={number}"]):
        assert normalize(words, WORDS) == ["-n", str(number)]
    assert normalize([f"-n{number}"], WORDS) == [f"-n{number}"]


def test_cli_vocabulary_contains_every_flag() -> None:
    known = Vocabulary.of(cli)
    assert {"address", "ca-cert", "format", "field", "mount", "versions", "cas", "n", "t", "key-shares"} <= known.valued
    assert {"yes", "reset", "dev", "help", "h"} <= set(known.switches)
    assert known.switches["cas-required"] == "no-cas-required"


def test_flag_that_is_switch_in_another_command_keeps_its_value() -> None:
    assert normalize(["kv", "get", "-version=1", "a/b"], Vocabulary.of(cli)) == ["kv", "get", "--version=1", "a/b"]
