"""Templates follow consul-template, and unsupported features are rejected by name."""

import os
from typing import Any

import pytest

from holdfast.client.agent.functions.time_layout import format_time
from holdfast.client.agent.templates import parse_template
from holdfast.common.gotemplate.lexer import TemplateError
from holdfast.common.gotemplate.values import JsonNumber

SECRET = {
    "Data": {
        "data": {"user": "ada", "password": 'p"<&>', "port": JsonNumber("5432"), "tags": ["b", "a"]},
        "metadata": {"version": 3},
    },
    "LeaseDuration": 3600,
}


def rendered(source: str, **how: Any) -> str:
    more = {"secret": lambda path, *_: SECRET if path == "secret/data/db" else None, "env": os.environ.get}
    return parse_template(source, more, **how).render()


WITH = '{{ with secret "secret/data/db" }}'


@pytest.mark.parametrize(
    ("source", "text"),
    [
        (WITH + "{{ .Data.data.user }}:{{ .Data.data.port }}{{ end }}", "ada:5432"),
        ('{{ with secret "none" }}x{{ else }}nothing{{ end }}', "nothing"),
        (WITH + "{{ .Data.data.missing }}{{ end }}", "<no value>"),
        ("a\n{{- /* gone */ -}}\n b", "ab"),
        ("{{ 1 -}} \n x {{- 2 }}", "1x2"),
        (WITH + "{{ range $k, $v := .Data.data }}{{ $k }} {{ end }}{{ end }}", "password port tags user "),
        (WITH + "{{ range .Data.data.tags }}[{{ . }}]{{ else }}none{{ end }}{{ end }}", "[b][a]"),
        ("{{ range $i, $x := loop 3 }}{{ $i }}{{ end }}{{ range loop 5 8 }}{{ . }}{{ end }}", "012567"),
        ("{{ range loop 9 }}{{ if eq . 2 }}{{ continue }}{{ end }}{{ if gt . 3 }}{{ break }}{{ end }}{{ . }}{{ end }}",
         "013"),
        ('{{ $x := "a" }}{{ if true }}{{ $x = "b" }}{{ end }}{{ $x }}', "b"),
        ('{{ if and false (env "X") }}1{{ else if eq 2 1 2 }}2{{ else }}3{{ end }}', "2"),
        ('{{ "foo.bar" | replaceAll "." "_" | toUpper | printf "%-9s|" }}', "FOO_BAR  |"),
        ('{{ printf "%s=%d %v %q %05.1f %t%%" "a" 7 true "b" 1.25 false }}', 'a=7 true "b" 001.2 false%'),
        (WITH + "{{ .Data.data | toJSON }}{{ end }}",
         '{"password":"p\\"\\u003c\\u0026\\u003e","port":5432,"tags":["b","a"],"user":"ada"}'),
        (WITH + "{{ .Data.data.tags | toJSONPretty }}{{ end }}", '[\n  "b",\n  "a"\n]'),
        (WITH + "{{ .Data.data.tags | toYAML | indent 2 }}{{ end }}", "  - b\n  - a"),
        ('{{ "aGVsbG8=" | base64Decode }} {{ base64Encode "hello" }}', "hello aGVsbG8="),
        ('{{ (index (parseJSON "{\\"a\\": [1, 2.50]}") "a") }} {{ index (split "," "x,y") 1 }}', "[1 2.5] y"),
        ('{{ parseJSON "[null, {}]" }} {{ len "é" }} {{ "xxaxx" | trim "x" }}', "[<nil> map[]] 2 a"),
        ('{{ parseJSON "{\\"b\\": \\"no\\", \\"a\\": [\\"1\\", 1, \\"x\\", \\"\\"]}" | toYAML }}',
         'a:\n- "1"\n- 1\n- x\n- ""\nb: "no"'),
        ('{{ 5 | subtract 2 }} {{ 10 | divide 4 }} {{ add 1 2.5 }} {{ modulo 2 5 }}', "3 2 3.5 1"),
        ('{{ "foo.bar" | regexReplaceAll "foo([.a-z]+)" "<$1>" }}{{ if "a" | regexMatch "a" }}!{{ end }}', "<.bar>!"),
        ('{{ if in (split " " "a b") "b" }}in{{ end }}{{ if "ab" | contains "b" }}, too{{ end }}', "in, too"),
        (WITH + '{{ printf "%T %T %T" .Data.data.user .Data.data.port .Data.data.tags }}{{ end }}',
         "string json.Number []interface {}"),
        (WITH + '{{ $p := .Data.data.port }}{{ eq $p 5432 }} {{ gt $p 600 }} {{ add 1 $p }} '
         '{{ printf "%d" $p }}{{ end }}',
         "true true 5433 5432"),  # Vault Agent fails here, or prints an error marker
        ('{{ parseJSON "[1e3, 2.50]" | toJSON }}', "[1000,2.5]"),
        ("{{ len `a b` }}{{ not 0 }}{{ or 0 `x` }}{{ ne 1 2 }}", "3truextrue"),
        ("{{ with $s := secret `secret/data/db` }}{{ $s.LeaseDuration }}{{ $.x }}{{ end }}", "3600<no value>"),
    ],
)  # fmt: skip
def test_template_rendering_matches_consul_template(source: str, text: str) -> None:
    assert rendered(source) == text


def test_custom_delimiters() -> None:
    assert rendered("<< 1 >>{{ x }}", left="<<", right=">>") == "1{{ x }}"


@pytest.mark.parametrize(
    ("source", "words"),
    [
        ('a\n{{ key "x" }}', 'line 2: the function "key" is not supported'),
        ('{{ define "x" }}', '"define" has no "end"'),
        ("{{ 09 }}", "number is invalid"),
        ("{{ if true }}", '"if" has no "end"'),
        ("{{ end }}", "no block is open"),
        ("{{ .x", "does not end"),
        ("{{ 'ab' }}", "one character"),
        ("{{ # }}", "invalid character"),
        ("{{ break }}", "range"),
        ("{{ 1 2 }}", "only functions"),
        ("{{ }}", "missing"),
        ("{{ 1 | }}", "missing"),
        ('{{ "\\z" }}', "escape"),
        ("{{ if true }}" * 70, "64 levels"),
    ],
)
def test_invalid_template_is_rejected_before_reading_secrets(source: str, words: str) -> None:
    with pytest.raises(TemplateError, match=words):
        parse_template(source, {})


@pytest.mark.parametrize(
    ("source", "words"),
    [
        (WITH + "\n{{ .Data.data.missing }}{{ end }}", "line 2: the field 'missing' does not exist"),
        (WITH + "{{ .Data.data.password | parseInt }}{{ end }}", "parseInt"),
        (WITH + "{{ .Data.data.password.x }}{{ end }}", "no fields"),
        ("{{ $x }}", "undefined variable"),
        ('{{ template "x" }}', "'x' is not defined"),
        ('{{ define "x" }}{{ template "x" }}{{ end }}{{ template "x" }}', "nested too deeply"),
        (WITH + "{{ .Data.data.password | base64Decode }}{{ end }}", "not valid base64"),
        (WITH + "{{ .Data.data.password 1 }}{{ end }}", "takes no arguments"),
        ('{{ regexMatch ")" "" }}', "regular expression is invalid"),
        ('{{ eq 1 "1" }}', "different types"),
        ('{{ lt "a" 1 }}', "cannot be ordered"),
        ("{{ join 1 }}", "invalid arguments for join"),
    ],
)
def test_an_error_names_the_line_and_no_secret(source: str, words: str) -> None:
    with pytest.raises(TemplateError, match=words) as raised:
        rendered(source, strict=True)
    assert 'p"' not in str(raised.value)
    assert raised.value.__cause__ is None


def test_a_time_layout_is_expanded_as_in_go() -> None:
    layout = "Mon Monday Jan January _2 2 02 002 06 2006 1 01 3 03 15 4:5 04:05 PM pm .000 .999999 Z07:00 -0700 MST"
    assert format_time(layout, 1709644029.25) == (
        "Tue Tuesday Mar March  5 5 05 065 24 2024 3 03 1 01 13 7:9 07:09 PM pm .250 .25 Z +0000 UTC"
    )
