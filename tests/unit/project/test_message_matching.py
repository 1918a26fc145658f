"""No code decides by the text of an error or a warning, so rewording one breaks nothing."""

import ast
import re
from pathlib import Path

import pytest
from support.checkout import tracked

ROOT = Path(__file__).resolve().parents[3]

EXCEPTIONS = {
    # A library or another product reports the cause only as text.
    "client/transport/web_channel.py:_connect",
    "engines/database/postgresql_connections.py:_is_wrong_password",
    "engines/database/postgresql_connections.py:_may_be_login_failure",
    "engines/database/postgresql_connections.py:connection_error",
    "engines/database/postgresql_probe.py:_is_rejection",
    "engines/database/redis.py:_save",
    "engines/pki/x509_builder.py:_reason",
    "gateways/common/validation.py:describe_validation_error",
    "storage/rocksdb.py:_error",
    "storage/rocksdb.py:_opening_error",
    # A protocol fixes the text: RFC 8628's codes, Vault's warning about ignored parameters, and released errors.
    "client/cli/login/browser.py:_log_in_by_device_code",
    "gateways/vault/adaptations.py:_has_only_advice",
    # These only avoid printing the same text twice.
    "client/cli/output/errors.py:_is_shown",
    "client/cli/commands/run.py:_refresh",
    "cluster/replication/receiver.py:step",
}

_TEXT = re.compile(r"\.(message|refusal|warnings)\b|\b(str|repr)\(\w+\)")
_SEARCHES = {"startswith", "endswith", "find", "rfind", "index", "count", "search", "match", "fullmatch", "findall"}
_CONVERSIONS = {"lower", "upper", "casefold", "strip", "partition", "split", "removeprefix", "removesuffix"}


def is_message(node: ast.AST, errors: set[str], texts: set[str]) -> bool:
    """errors, texts: the variables that hold an exception, and those that hold a message."""
    match node:
        case ast.Attribute(attr="message" | "refusal") | ast.Subscript(value=ast.Attribute(attr="warnings")):
            return True
        case ast.Call(func=ast.Name("str" | "repr"), args=[ast.Name(name)]):
            return name in errors
        case ast.Call(func=ast.Attribute(value, method)):
            return method in _CONVERSIONS and is_message(value, errors, texts)
        case ast.Name(name):
            return name in texts
        case ast.IfExp() | ast.JoinedStr() | ast.FormattedValue() | ast.Subscript() | ast.NamedExpr():
            return any(is_message(child, errors, texts) for child in ast.iter_child_nodes(node))
    return False


def examined_by(node: ast.AST) -> list[ast.expr]:
    match node:
        case ast.Compare(left, [operator, *_], others) if not isinstance(operator, ast.Is | ast.IsNot):
            return [left, *others]
        case ast.Call(func=ast.Attribute(value, method), args=arguments) if method in _SEARCHES:
            return [value, *arguments]
        case ast.Match(subject):
            return [subject]
    return []


def matches_messages(function: ast.AST) -> bool:
    nodes = list(ast.walk(function))
    errors = {"error", "failure"} | {node.name for node in nodes if isinstance(node, ast.ExceptHandler)}
    texts: set[str] = set()
    for node in nodes:
        match node:
            case ast.Assign([ast.Name(name)], value) if is_message(value, errors, texts):
                texts.add(name)
            case ast.For(ast.Name(name), ast.Attribute(attr="warnings")):
                texts.add(name)
            case ast.comprehension(ast.Name(name), ast.Attribute(attr="warnings")):
                texts.add(name)
    return any(is_message(operand, errors, texts) for node in nodes for operand in examined_by(node))


def test_no_code_matches_the_text_of_a_message() -> None:
    found = set()
    for path in tracked("*.py"):
        name = path.relative_to(ROOT)
        if name.parts[0] == "tests" or not _TEXT.search(source := path.read_text()):
            continue
        lines = source.splitlines()
        for statement in ast.parse(source).body:
            for node in statement.body if isinstance(statement, ast.ClassDef) else [statement]:
                if any(map(_TEXT.search, lines[node.lineno - 1 : node.end_lineno])) and matches_messages(node):
                    found.add(f"{name}:{getattr(node, 'name', '')}")
    assert found == EXCEPTIONS, "decide by the error's class, `details` or `field`"


@pytest.mark.parametrize(
    "source",
    [
        "error.message != NOT_IN_MOUNT",
        "'missing' in problem.message.lower()",
        "text = f'a: {error.message}' if a else ''\ntext.startswith('a')",
        "try: pass\nexcept NotFound as missing: PATTERN.search(str(missing))",
        "any('ignored' in warning for warning in response.warnings)",
    ],
)
def test_rule_detects_matching(source: str) -> None:
    assert matches_messages(ast.parse(source))
