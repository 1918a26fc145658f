"""Each mutant in tests/mutants still applies to the source, and the tests that it references exist."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
from mutants.catalogue import MUTANTS
from mutants.mutant import Mutant
from support.undefined_names import undefined_names

ROOT = Path(__file__).resolve().parents[3]


@cache
def read_without_comments(file: str) -> str:
    return ast.unparse(ast.parse((ROOT / file).read_text()))


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_mutant_matches_source_once(mutant: Mutant) -> None:
    mutant.edit.apply(ast.parse((ROOT / mutant.edit.file).read_text()))


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_mutated_source_differs_and_compiles(mutant: Mutant) -> None:
    text = read_without_comments(mutant.edit.file)
    mutated = mutant.edit.applied(text)
    compile(mutated, mutant.edit.file, "exec")
    assert mutated != text
    assert undefined_names(mutated) == set()


@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.name)
def test_tests_referenced_by_mutant_exist(mutant: Mutant) -> None:
    assert mutant.tests
    for test in mutant.tests:
        file, _, name = test.partition("::")
        function, _, parameter = name.partition("[")
        assert re.search(rf"^(async )?def {function}\(", (ROOT / file).read_text(), re.MULTILINE), test
        if parameter:
            assert (ROOT / file).with_name("scripts").joinpath(parameter.removesuffix("]") + ".txt").is_file(), test


def test_mutant_names_are_unique() -> None:
    names = [mutant.name for mutant in MUTANTS]
    assert len(names) == len(set(names)) >= 25
