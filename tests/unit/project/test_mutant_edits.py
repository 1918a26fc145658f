"""The edits of tests/mutants follow renames and reformatting, and fail when they are ambiguous."""

import ast
import re
from zlib import crc32

import pytest
from mutants.catalogue import MUTANTS
from mutants.edit import DoesNotApply, Edit
from mutants.mutant import Mutant
from mutants.patterns import identifiers, rename
from mutants.replication_simulation import ROOT

SOURCE = """
class Log:
    def append(self, index):
        if index > self.last:
            self.write(index)

    def trim(self, index):
        if (
            index  # a comment
            > self.last
        ):
            self.lock()
            self.sync()
"""


def test_edit_changes_only_named_function_and_keeps_block() -> None:
    edit = Edit("log.py", "Log.trim", "if index > self.last: ...", "while index > self.last: ...")
    assert edit.applied(SOURCE) == ast.unparse(ast.parse(SOURCE.replace("if (", "while (")))


def test_replacement_uses_renamed_identifiers() -> None:
    edit = Edit("log.py", "Journal.append", "at > self.end", "at >= self.end")
    assert edit.applied(SOURCE) == ast.unparse(ast.parse(SOURCE.replace("index >", "index >=")))


@pytest.mark.parametrize(
    ("function", "pattern", "replacement", "cause"),
    [
        ("Log.trim", "index >= self.last", "True", "0 times"),
        ("Log.trim", "index > self.sync", "True", "0 times"),
        ("Log.trim", "at > self.at", "True", "0 times"),
        ("Log.trim", "self.flush()", "pass", "2 times"),
        ("Log.compact", "index > self.last", "True", "2 times"),
        ("Log.trim", "index > self.last", "index > limit", "limit"),
    ],
)
def test_stale_or_ambiguous_edit_is_rejected(function: str, pattern: str, replacement: str, cause: str) -> None:
    with pytest.raises(DoesNotApply, match=cause):
        Edit("log.py", function, pattern, replacement).applied(SOURCE)


def test_attributes_that_replacements_introduce_exist() -> None:
    """An AttributeError would fail a mutant's tests, and so pass for its detection."""
    packages = {mutant.edit.file.partition("/")[0] for mutant in MUTANTS}
    source = "".join(file.read_text() for package in packages for file in (ROOT / package).rglob("*.py"))
    words = set(re.findall(r"\.(\w+)", source))
    for mutant in MUTANTS:
        used = {node.attr for node in ast.walk(ast.parse(mutant.edit.replacement)) if isinstance(node, ast.Attribute)}
        assert not used - identifiers(ast.parse(mutant.edit.pattern)) - words, mutant.name


@pytest.mark.parametrize(
    "mutant",
    [
        # CI's sample depends on the name, so that a new mutant does not change which others it has.
        pytest.param(mutant, id=mutant.name, marks=pytest.mark.exhaustive if crc32(mutant.name.encode()) % 20 else ())
        for mutant in MUTANTS
    ],
)
def test_mutant_survives_rename_of_each_identifier_in_its_anchor(mutant: Mutant) -> None:
    edit = mutant.edit
    text = (ROOT / edit.file).read_text()
    expected = edit.applied(text)
    for name in sorted({*identifiers(ast.parse(edit.pattern)), *edit.function.split(".")} - {"self", ""}):
        module = ast.parse(text)
        rename(module, {name: f"{name}__renamed"})
        if (mutant.name, name) == ("workers_hold_a_lease", "current"):  # another method has the same body
            with pytest.raises(DoesNotApply):
                edit.apply(module)
            continue
        edit.apply(module)
        assert name not in identifiers(module)
        assert ast.unparse(module).replace("__renamed", "") == expected, name


def test_method_of_renamed_class_is_found_beside_another_of_its_name() -> None:
    source = "class Queue:\n    def append(self, at):\n        return at > self.end\n" + SOURCE
    edit = Edit("log.py", "Journal.append", "index > self.last", "index >= self.last")
    assert edit.applied(source) == ast.unparse(ast.parse(source.replace("index >", "index >=")))
