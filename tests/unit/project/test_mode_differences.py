"""Each documented difference of Vault mode has a test that runs in both modes."""

import ast
from collections.abc import Iterator
from pathlib import Path

from holdfast.core.vault_mode.changes import CHANGES

TESTS = Path(__file__).parents[2]
MARKER = "pytest.mark.mode_difference"


def marked_tests() -> Iterator[tuple[str, ast.FunctionDef | ast.AsyncFunctionDef]]:
    """Yield each subject that a marker names, with its test."""
    sources = (file.read_text() for file in TESTS.rglob("test_*.py"))
    for test in (node for source in sources if MARKER in source for node in ast.parse(source).body):
        if isinstance(test, ast.FunctionDef | ast.AsyncFunctionDef):
            for decorator in test.decorator_list:
                if isinstance(decorator, ast.Call) and ast.unparse(decorator.func) == MARKER:
                    yield from ((ast.literal_eval(subject), test) for subject in decorator.args)


def test_each_documented_difference_has_a_test_that_depends_on_the_mode() -> None:
    tested = {
        subject
        for subject, test in marked_tests()
        if any(isinstance(node, ast.Name) and node.id == "vault_mode" for node in ast.walk(test))
    }
    assert tested == {change.subject for change in CHANGES}, f"mark a test with {MARKER}(SUBJECT)"
