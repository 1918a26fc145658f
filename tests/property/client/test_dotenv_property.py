"""The dotenv parser, compared on generated files with python-dotenv, Docker Compose and release 0.4.0."""

import re
from pathlib import Path
from random import Random

import pytest
from support.inputs.dotenv_files import random_file, read_with_compose, read_with_python_dotenv, read_with_release

from holdfast.client.cli.data_files import parse_file
from holdfast.client.local_errors import LocalError

CASES = 2000

# The forms that the manual lists as read although the two programs differ.
SHELL_QUOTES = r"'(\\['\\]|\"'\")'"
UNLIKE_PYTHON_DOTENV = re.compile(rf"(?m){SHELL_QUOTES}|^[^=\n]*:[ \t]|=[ \t]*'(\\'|[^'])*\$\{{")
UNLIKE_COMPOSE = re.compile(rf"{SHELL_QUOTES}|\t#|[=:][ \t]+#")


@pytest.fixture(params=[0, *(pytest.param(seed, marks=pytest.mark.exhaustive) for seed in range(1, 6))])
def texts(request: pytest.FixtureRequest) -> list[str]:
    rng = Random(request.param)
    return [random_file(rng) for _ in range(CASES)]


def read(text: str) -> dict[str, str] | None:
    try:
        return parse_file(text, "env", "file")
    except LocalError:
        return None


def select_accepted(texts: list[str], exceptions: re.Pattern[str]) -> list[str]:
    accepted = [text for text in texts if read(text) and not exceptions.search(text)]
    assert len(accepted) > CASES / 4
    assert sum("${A}" in text for text in accepted) > CASES / 20
    return accepted


def test_values_match_python_dotenv(texts: list[str]) -> None:
    accepted = select_accepted(texts, UNLIKE_PYTHON_DOTENV)
    for text, expected in zip(accepted, read_with_python_dotenv(accepted), strict=True):
        assert read(text) == expected, repr(text)


@pytest.mark.exhaustive
def test_values_match_compose(texts: list[str], tmp_path: Path) -> None:
    accepted = select_accepted(texts, UNLIKE_COMPOSE)
    for text, expected in zip(accepted, read_with_compose(accepted, tmp_path), strict=True):
        assert read(text) == expected, repr(text)


def test_files_that_the_last_release_imports_keep_their_values(texts: list[str]) -> None:
    imported = {text: data for text, data in zip(texts, read_with_release(texts), strict=True) if data}
    assert len(imported) > CASES / 20
    for text, expected in imported.items():
        assert read(text) == expected, repr(text)
