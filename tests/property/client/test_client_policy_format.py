"""`policy fmt` preserves meaning and comments, and is idempotent."""

import re
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holdfast.client.cli.commands.policy_format import NotHcl, format_policy
from holdfast.core.policy.rules import read
from holdfast.proto.errors import InvalidArgument

SPACE = st.lists(st.sampled_from([" ", "  ", "\t", "\n", "\n\n", "\r\n", "\n \n\n"]), min_size=1, max_size=3).map(
    "".join
)
COMMENT = st.sampled_from(["# one\n", "// two\r\n", "/* three */", "/* four\n  lines */", "#\n", "/**/"])
GAP = st.lists(SPACE | COMMENT, min_size=1, max_size=3).map(lambda parts: " " + "".join(parts))


@st.composite
def texts(draw: st.DrawFn) -> str:
    """Generate a policy with whitespace and comments in every allowed position."""

    def spread(*tokens: str) -> str:
        return "".join(token + draw(GAP) for token in tokens)

    def listed(items: list[str]) -> str:
        comma = [","] if items and draw(st.booleans()) else []
        tokens = [token for number, item in enumerate(items) for token in ([","] if number else []) + [item]]
        return spread("[", *tokens, *comma, "]")

    value = st.sampled_from(['"x"', "1", "true", "[]", '["a", 2]', "{ a = 1 }", '"a#b"', '"/*"', "<<-E\n  in\n  E\n"])
    blocks = []
    for _ in range(draw(st.integers(0, 3))):
        body = ["capabilities", draw(st.sampled_from(["=", ":"]))]
        body.append(listed(draw(st.lists(st.sampled_from(['"read"', '"list"', '"create"']), max_size=3))))
        if draw(st.booleans()):
            body.append(",")
        if draw(st.booleans()):
            body += ["min_wrapping_ttl", "=", '"1s"']
        if draw(st.booleans()):
            body += ["allowed_parameters", *draw(st.sampled_from([[], ["="]])), "{"]
            for name in draw(st.lists(st.sampled_from(["a", '"b"', "*"]), max_size=2, unique=True)):
                body += [f'"{name}"' if name == "*" else name, "=", listed(draw(st.lists(value, max_size=3)))]
            body.append("}")
        blocks.append(spread("path", draw(st.sampled_from(['"a/*"', '"b/{{identity.entity.id}}"'])), "{", *body, "}"))
    return draw(GAP) + "".join(blocks)


def meaning(text: str) -> list[Any]:
    return [
        (r.pattern, r.capabilities, r.allowed, r.denied, r.required, r.min_wrapping_s, r.max_wrapping_s)
        for r in read(text)
    ]


def comments(text: str) -> list[str]:
    found = re.findall(r'"(?:[^"\\]|\\.)*"|(#[^\n]*|//[^\n]*|/\*.*?\*/)', text, re.DOTALL)
    return sorted(one.replace("\r\n", "\n").rstrip() for one in found if one)


@given(texts())
def test_policy_format_preserves_meaning_and_is_idempotent(text: str) -> None:
    formatted = format_policy(text)
    assert meaning(formatted) == meaning(text)
    assert comments(formatted) == comments(text)
    assert format_policy(formatted) == formatted
    assert not re.search(r"[ \t]\n", formatted)


@given(
    st.lists(
        st.sampled_from(['"', "a", "{", "}", "[", "]", "=", ",", "\n", "#", "/*", "*/", "<<E\n", " ", "\\"]),
        max_size=20,
    ).map("".join)
)
def test_invalid_policy_is_formatted_or_rejected_with_position(text: str) -> None:
    try:
        formatted = format_policy(text)
    except NotHcl as error:
        message = str(error)
    else:
        message = "line 0, column 0: " * (format_policy(formatted) == formatted)
    assert re.match(r"line \d+, column \d+: |the policy is JSON", message)


@pytest.mark.parametrize("text", ['path "a" {', "path = ", 'path "a" { capabilities = ["read" }', '"a', "a = = 1"])
def test_fmt_rejects_policies_that_server_rejects(text: str) -> None:
    with pytest.raises(InvalidArgument):
        read(text)
    with pytest.raises(NotHcl, match="line 1, column"):
        format_policy(text)
