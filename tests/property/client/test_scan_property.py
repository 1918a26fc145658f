"""Scanning terminates for any file, and finds a complete secret in any format."""

import json
import string
from collections.abc import Callable
from xml.sax.saxutils import escape, quoteattr

import yaml
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from support.pytest_plugins.examples import examples

from holdfast.client.scanning.names import can_be_secret
from holdfast.client.scanning.scanner import by_name, findings

SECRETS = st.text(string.ascii_letters + string.digits + "_+/=.~^*@&%-", min_size=12, max_size=40).map(
    lambda text: f"q7{text}Zk9"
)
FORMATS = {
    ".env": "A=1\nDB_PASSWORD={}\nB=2\n",
    "a.yaml": "db:\n  password: '{}'\n  port: 1\n",
    "a.json": '{{"a": 1, "password": "{}", "b": 2}}',
    "a.properties": "a=1\r\ndb.password={}\r\n",
    "a.py": 'connect(host="db", password="{}", port=1)',
    "a.xml": "<db><password><![CDATA[{}]]></password></db>",
}
PIECES = st.lists(
    st.sampled_from(
        ["password", "=", ":", '"', "'", "\n", " ", "\\", "-----BEGIN PRIVATE KEY-----", "eyJ", "://", "@", "<"]
    )
    | st.text(max_size=5),
    max_size=60,
).map("".join)


@settings(max_examples=examples(150), deadline=None)
@given(secret=SECRETS, file=st.sampled_from(sorted(FORMATS)))
def test_scan_finds_complete_secret_in_any_format(secret: str, file: str) -> None:
    if file in (".env", "a.properties"):
        secret += "})],;"  # which ends a value elsewhere
    assume(can_be_secret("password", secret))
    found = findings(FORMATS[file].replace("{{", "{").replace("}}", "}").replace("{}", secret), file)
    assert [(one.name.rpartition(".")[2].lower()[-8:], one.value) for one in found] == [("password", secret)]


@settings(max_examples=examples(200), deadline=None)
@given(text=PIECES, file=st.sampled_from([*sorted(FORMATS), "a.go", ".netrc", "a.ini", "a.toml"]))
def test_any_text_can_be_scanned(text: str, file: str) -> None:
    lines = text.split("\n")
    for one in findings(text, file):
        assert one.value
        assert one.line <= len(lines)
        assert one.value not in one.masked


def escape_property(value: str) -> str:
    units = value.encode("utf-16-be").hex()
    return "\\\n  ".join(f"\\u{units[index : index + 4]}" for index in range(0, len(units), 4))


WRITERS: list[tuple[str, Callable[[str], str]]] = [
    ("a.json", lambda value: json.dumps({"a": [{"password": value}]})),
    ("a.toml", lambda value: f"[a]\npassword = {json.dumps(value, ensure_ascii=False)}\n"),
    ("a.xml", lambda value: f"<a b='é'><password>{escape(value)}</password></a>"),
    ("a.xml", lambda value: f"<a><add key='password' value={quoteattr(value)}/></a>"),
    ("a.properties", lambda value: f"password = {escape_property(value)}\n"),
    ("a.env", lambda value: f"password={json.dumps(value, ensure_ascii=False)}\n"),
    *(
        ("a.yaml", lambda value, style=style: yaml.safe_dump({"password": value}, default_style=style, width=20))
        for style in (None, "'", '"', "|", ">")
    ),
]


@settings(max_examples=examples(300), deadline=None)
@given(
    middle=st.text(string.punctuation.replace("$", "").replace("{", "") + " \naé😀"), writer=st.sampled_from(WRITERS)
)
def test_an_escaped_secret_is_decoded(middle: str, writer: tuple[str, Callable[[str], str]]) -> None:
    secret = f"q7Zt3v{middle}k9"
    found = findings(writer[1](secret), writer[0])
    assert by_name(found) == {"password": secret}
    assert not any(finding.ambiguity for finding in found)
