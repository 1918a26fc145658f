"""Each row of vault-mode.md has a test through each API, whose expectation comes from the row."""

import ast
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

from support.pytest_plugins.modes import DEFAULT_APIS

from holdfast.core.vault_mode.changes import CHANGES

TESTS = Path(__file__).parents[2]
MARKER = "pytest.mark.mode_difference"


def markers() -> Iterator[tuple[ast.Call, ast.FunctionDef | ast.AsyncFunctionDef]]:
    """Yield each marker with its test."""
    sources = (file.read_text() for file in TESTS.rglob("test_*.py"))
    for test in (node for source in sources if MARKER in source for node in ast.parse(source).body):
        if isinstance(test, ast.FunctionDef | ast.AsyncFunctionDef):
            for decorator in test.decorator_list:
                if isinstance(decorator, ast.Call) and ast.unparse(decorator.func) == MARKER:
                    yield decorator, test


def test_each_row_is_tested_through_its_apis_and_through_grpc() -> None:
    """gRPC is tested also where a row does not cover it, because the page says that it then keeps "off"."""
    tested = defaultdict[str, set[str]](set)
    for marker, test in markers():
        apis = ast.literal_eval(marker.keywords[0].value) if marker.keywords else DEFAULT_APIS
        names = {node.id for node in ast.walk(test) if isinstance(node, ast.Name)}
        assert names & {"applies", "is_covered"}, f"{test.name} ignores its row"
        for subject in marker.args:
            tested[ast.literal_eval(subject)].update(apis)
    required = {change.subject: {*change.apis, *DEFAULT_APIS} for change in CHANGES}
    assert dict(tested) == required, f"mark a test with {MARKER}(SUBJECT, through=APIS)"
