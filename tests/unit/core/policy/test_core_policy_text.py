"""Policy parsing and error positions."""

from typing import Any

import pytest

from holdfast.common import hcl
from holdfast.core.identity_templates import Directive
from holdfast.core.policy.parameters import parameter_denial
from holdfast.core.policy.rules import Capability, read
from holdfast.proto.errors import InvalidArgument

VAULT = """
# Vault's documentation, nearly
name = "anything"
path "secret/data/*" {
  capabilities = ["create", "read", "update",] // a trailing comma
}
path "secret/data/super-secret" { capabilities = ["deny"] }
/* several
   lines */
path "secret/data/restricted" {
  capabilities       = ["create"]
  required_parameters = ["Owner"]
  allowed_parameters = {
    "foo" = []
    "bar" = ["zip", "zap", 1, true]
  }
  denied_parameters { "zzz" = ["*x"] }
  min_wrapping_ttl = "1s"
  max_wrapping_ttl = 90
}
"""


def test_documented_vault_policy_parses() -> None:
    broad, denied, bounded = read(VAULT)
    assert broad.pattern == "secret/data/*"
    assert broad.capabilities == {Capability.CREATE, Capability.READ, Capability.UPDATE}
    assert broad.line == 4
    assert denied.capabilities == {Capability.DENY}
    assert bounded.allowed == {"foo": (), "bar": ("zip", "zap", 1, True)}
    assert bounded.denied == {"zzz": ("*x",)}
    assert bounded.required == {"owner"}
    assert (bounded.min_wrapping_s, bounded.max_wrapping_s) == (1, 90)


def test_json_policy_parses() -> None:
    rules = read('{"path": {"secret/*": {"capabilities": ["read"]}, "sys/*": {"capabilities": ["sudo", "read"]}}}')
    assert [rule.pattern for rule in rules] == ["secret/*", "sys/*"]


def test_an_empty_policy_has_no_rules() -> None:
    assert read("") == ()
    assert read("# nothing yet\n") == ()
    assert read("{}") == ()


@pytest.mark.parametrize(
    ("text", "where", "what"),
    [
        ('path "a" {\n  capabilities = ["raed"]\n}', "line 2, column 19", "no such capability"),
        ('path "a" {\n  capabilites = ["read"]\n}', "line 2, column 3", "unknown key"),
        ('path "a" { capabilities = "read" }', "line 1, column 27", "must be a list"),
        ('path "a" { capabilities = [read] }', "line 1, column 28", "expected a value"),
        ('path "a" { capabilities = ["read" "list"] }', "line 1, column 35", 'expected ","'),
        ('path "a" { capabilities = ["read"] capabilities = ["list"] }', "line 1, column 36", "set twice"),
        ('path "a" {', "line 1, column 11", 'expected a name or "}"'),
        ('path "a" "b" { capabilities = [] }', "line 1, column 1", "one path"),
        ('path "" { capabilities = ["read"] }', "line 1, column 1", "needs a path"),
        ('path "a/+*" { capabilities = ["read"] }', "line 1, column 1", '"+*"'),
        ('rule "a" { capabilities = ["read"] }', "line 1, column 1", "consists of blocks"),
        ('path "a" { policy = "rite" }', "line 1, column 21", "invalid value"),
        ('path "a { capabilities = ["read"] }', "line 1, column 32", "is not closed"),
        ("\n\n  /* never closed", "line 3, column 3", "is not closed"),
        ("path <<EOF\n", "line 1, column 6", "is not closed"),
        ('path "a/{{identity.entity.id" { capabilities = [] }', "line 1, column 1", 'without "}}"'),
        ('path "a/}}" { capabilities = [] }', "line 1, column 1", 'without "{{"'),
        ('path "a/{{identity.entity.id}}}}" { capabilities = [] }', "line 1, column 1", 'without "{{"'),
        ("path ?", "line 1, column 6", "unexpected character"),
        ('path "\\q" {}', "line 1, column 6", "escape"),
        ('path "a" = 1', "line 1, column 10", 'expected "{"'),
        ('path "a" { capabilities = [' + "[" * 20, "line 1, column 43", "nested"),
        ('path "a" { capabilities = ["read"] min_wrapping_ttl = "soon" }', "line 1, column 55", "duration"),
        (
            'path "a" { capabilities = ["read"] min_wrapping_ttl = 9 max_wrapping_ttl = 3 }',
            "line 1, column 76",
            "less than",
        ),
        ('path "a" { capabilities = ["read"] allowed_parameters = { a = [] A = [] } }', "line 1, column 66", "twice"),
        ('{"path": {"a": {"capabilities": ["read"]}}} more', "line 1, column 45", "unexpected text"),
    ],
)
def test_parse_error_has_position_and_no_policy_text(text: str, where: str, what: str) -> None:
    with pytest.raises(InvalidArgument) as refused:
        read(text)
    assert refused.value.field == "policy"
    assert refused.value.message.startswith(where + ":"), refused.value.message
    assert what in refused.value.message
    assert "raed" not in refused.value.message


def test_policy_size_is_limited() -> None:
    with pytest.raises(InvalidArgument, match="KiB"):
        read("#" * 300_000)
    with pytest.raises(InvalidArgument, match="rules"):
        read('path "a" {capabilities=[]}' * 10_001)


def test_oversized_number_is_rejected_before_parsing() -> None:
    for number in ("1" * 5000, "-" + "9" * 200_000, "0." + "1" * 5000):
        with pytest.raises(InvalidArgument, match="line 1, column"):
            read(f'path "a" {{ allowed_parameters = {{ "n" = [{number}] }} capabilities = ["read"] }}')


def test_both_spellings_of_parameter_are_checked() -> None:
    bounds: Any = {"allowed": {"color": ("red",)}, "denied": {"size": ("big",)}, "required": frozenset(), "fields": {}}
    assert not parameter_denial({"color": "red"}, **bounds)
    for data in (
        {"color": "blue", "COLOR": "red"},
        {"COLOR": "red", "color": "blue"},
        {"color": "red", "size": "big", "SIZE": "small"},
    ):
        assert parameter_denial(data, **bounds)


def test_comma_separated_value_must_be_allowed_as_string_and_list() -> None:
    bounds: Any = {"allowed": {"policies": ("team-*", "x, y")}, "denied": {}, "required": frozenset(), "fields": {}}
    for value in ("team-a", "team-a, team-b", ["team-a", "team-b"], "x, y"):
        assert not parameter_denial({"policies": value}, **bounds)
    for value in ("team-a,admin", "admin,team-a", ["team-a", "admin"], "x"):
        assert parameter_denial({"policies": value}, **bounds)


def test_legacy_policy_syntax_matches_vault() -> None:
    given = {
        word: read(f'path "a" {{ policy = "{word}" }}')[0].capabilities for word in ("deny", "read", "write", "sudo")
    }
    assert given["deny"] == {Capability.DENY}
    assert given["read"] == {Capability.READ, Capability.LIST}
    assert given["sudo"] - given["write"] == {Capability.SUDO}
    assert Capability.PATCH not in given["write"]


def test_heredocs_follow_hcl_1() -> None:
    (rule,) = read(
        'path "a" {\n  capabilities = ["read"]\n  allowed_parameters = {\n'
        "    plain = [<<END\n  one\nENDING\nEND\n    , <<-X\n      two\n        three\n      X\n    ]\n"
        "    ragged = [<<-X\n  one\n    X\n    ]\n  }\n}"
    )
    assert rule.allowed == {"plain": ("  one\nENDING\n", "two\n  three\n"), "ragged": ("  one\n",)}


def test_template_exposes_parts_and_source_text() -> None:
    (rule,) = read('path "/u/{{ identity.entity.aliases.acc_1.metadata.a.b }}/*" { capabilities = ["read"] }')
    assert rule.pattern == "u/{{ identity.entity.aliases.acc_1.metadata.a.b }}/*"
    assert rule.template is not None
    assert rule.template.parts[1] == Directive("aliases", "acc_1", "metadata", "a.b")
    assert "acc_1" not in repr(rule)


@pytest.mark.parametrize(
    ("value", "denied", "allowed"),
    [
        (["web", "admin"], True, False),
        ("web, admin", True, False),
        (["web"], False, True),
        (["web", "shop"], False, True),
        ("web", False, True),
        ([], False, True),
        ({"admin": 1}, False, False),
        ("*", True, False),
        ("anything", False, False),
    ],
)
def test_each_item_of_a_list_is_compared(value: object, denied: bool, allowed: bool) -> None:
    none = frozenset[str]()
    told = parameter_denial(
        {"policies": value}, allowed=None, denied={"policies": ("admin", "*")}, required=none, fields={}
    )
    assert bool(told) == denied
    told = parameter_denial(
        {"policies": value}, allowed={"policies": ("web", "sh*")}, denied={}, required=none, fields={}
    )
    assert (not told) == allowed


def test_the_end_marker_of_a_plain_heredoc_may_be_indented() -> None:
    assert hcl.parse("x = <<END\n  text\n  END\n").items[0].value.value == "  text\n  "


@pytest.mark.parametrize("digits", [1, 14, 15, 40])
def test_a_leading_zero_makes_a_number_of_any_length_octal(digits: int) -> None:
    assert hcl.parse(f"x = 0{'7' * digits}").items[0].value.value == 8**digits - 1
