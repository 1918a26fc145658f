"""Username templates and LDAP filters follow Go's text/template, within a budget."""

from datetime import UTC, datetime

import pytest

from holdfast.auth.common import ldap_search
from holdfast.core.plugin.helpers import ldap_library
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.proto.errors import InvalidArgument

FACTS = usernames.TemplateData("display", "b", datetime.fromtimestamp(1700000000, UTC), bytes)


@pytest.mark.parametrize(
    ("template", "expected"),
    [
        ('{{ if eq .RoleName "a" }}A{{ else if eq .RoleName "b" }}B{{ else }}C{{ end }}', "B"),
        ("v- {{- .RoleName -}} -x", "v-b-x"),
        ("{{ $r := .RoleName }}v-{{ $r }}", "v-b"),
        ("{{/* note */}}v", "v"),
        ('{{ printf "%03s|%.2s|%q" .RoleName .DisplayName "\\x41é" }}', '00b|di|"Aé"'),
        ('{{ printf "%d-%s" unix_time unix_time_millis }}', "1700000000-1700000000000"),
        ('{{ if eq 7 "7" }}same{{ end }}', "same"),
        ('{{ printf "%q" .RoleName | utf16le | base64 }}', "IgBiACIA"),
        pytest.param("{{ .RoleName" + " | lowercase" * 2000 + " }}", "b", id="long pipeline"),
    ],
)
def test_username_templates(template: str, expected: str) -> None:
    assert usernames.filled(template, FACTS) == expected


@pytest.mark.parametrize(
    ("template", "reason"),
    [
        ("{{ range 1000000 }}{{ end }}", "too many steps"),
        ("{{ range 1000 }}{{ range 1000 }}{{ continue }}{{ end }}{{ end }}", "too many steps"),
        ('{{ $a := "ab" }}{{ range 24 }}{{ $a = print $a $a }}{{ end }}', "too long"),
        ('{{ printf "%99999999999999s" 1 }}', "too long"),
        ("{{ range 0 }}{{ else }}{{ break }}{{ end }}", "range"),
        ('{{ "\\ud800" }}', "escape"),
        ("{{ 1e999 }}", "too large"),
        ("{{ truncate -1 .RoleName }}", "negative"),
        ("{{ .Password }}", "available fields: .DisplayName, .RoleName"),
    ],
)
def test_invalid_and_expensive_username_templates_are_rejected(template: str, reason: str) -> None:
    with pytest.raises(InvalidArgument, match=reason) as raised:
        usernames.filled(template, FACTS)
    assert raised.value.field == "username_template"


@pytest.mark.parametrize("action", ["{{.UserDN}}", "{{ .UserDN }}", '{{ $dn := .UserDN }}{{- printf "%s" $dn }}'])
def test_values_in_ldap_filters_are_escaped_and_not_expanded_again(action: str) -> None:
    rendered = ldap_search._filled(ldap_library, f"(member={action})", UserDN="*)(cn={{.Username}}\\", Username="ada")
    assert rendered == r"(member=\2a\29\28cn={{.Username}}\5c)"


def test_user_names_are_extracted_from_a_filter_with_variables() -> None:
    userfilter = "{{ $u := .Username }}(|({{ .UserAttr }}={{ $u }})(mail={{ $u }}@x))"
    directory = ldap_search.Directory(url="ldaps://127.0.0.1", userfilter=userfilter)
    patterns = dict(ldap_search._name_patterns(directory))
    assert sorted(patterns) == ["cn", "mail"]
    assert patterns["mail"].findall("ada@x") == ["ada"]


@pytest.mark.parametrize("parameter", ["userfilter", "groupfilter"])
@pytest.mark.parametrize("template", ["(cn={{.Username)", "(cn={{.Unknown}})"])
def test_an_invalid_ldap_filter_is_rejected_with_the_configuration(parameter: str, template: str) -> None:
    directory = ldap_search.Directory(url="ldaps://127.0.0.1", userdn="dc=x", **{parameter: template})
    with pytest.raises(InvalidArgument, match=f"{parameter} is not a valid template"):
        directory.check()
