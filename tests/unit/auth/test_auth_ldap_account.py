"""What a directory entry's attributes say about an account."""

import pytest

from holdfast.auth.common.ldap_account import candidate_names, canonical_value, expiry, is_disabled, name_patterns

YEAR_2030 = 1_893_456_000


@pytest.mark.parametrize(
    ("attribute", "value", "disabled"),
    [
        ("useraccountcontrol", "512", False),
        ("useraccountcontrol", "514", True),
        ("nsaccountlock", "TRUE", True),
        ("nsaccountlock", "false", False),
        ("pwdaccountlockedtime", "000001010000Z", True),
        ("pwdaccountlockedtime", "20300101000000Z", False),
    ],
)
def test_a_disabled_account_is_recognized(attribute: str, value: str, disabled: bool) -> None:
    assert is_disabled({attribute: [value]}) is disabled


@pytest.mark.parametrize(
    ("attribute", "value", "expected"),
    [
        ("accountexpires", "0", None),
        ("accountexpires", "135379296000000000", YEAR_2030),
        ("pwdendtime", "20300101000000Z", YEAR_2030),
        ("krbprincipalexpiration", "20300101010000.0+0100", YEAR_2030),
        ("pwdendtime", "soon", 0),
    ],
)
def test_an_expiry_time_is_parsed(attribute: str, value: str, expected: int | None) -> None:
    assert expiry({attribute: [value]}) == expected


def test_user_names_are_derived_from_the_filter() -> None:
    patterns = name_patterns("(&(ou=x)(|(UID={{.Username}})(proxy=smtp:{{.Username}})(mail={{.Username}}@*)))")
    entry = {"uid": ["Ada"], "proxy": ["SMTP:a@b.example", "sip:c"], "mail": ["al@b.example"], "ou": ["x"]}
    assert candidate_names(entry, patterns) == ["a@b.example", "ada", "al"]


def test_the_canonical_value_does_not_depend_on_the_order_of_values() -> None:
    for values in (["b", "A"], ["A", "b"]):
        assert canonical_value("UID=B,o=x", "uid", {"uid": values}) == "b"
        assert canonical_value("cn=c,o=x", "uid", {"uid": values}) == "A"
