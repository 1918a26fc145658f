"""Near misses of names."""

import pytest

from holdfast.common.spelling import find_intended, is_near_miss


@pytest.mark.parametrize("name", ["rotate", "rotat", "rotates", "ortate", "rxtatx", "tate", "xrotat"])
def test_two_edits_are_a_near_miss(name: str) -> None:
    assert is_near_miss(name, "rotate")


@pytest.mark.parametrize("name", ["", "rot", "rotate_ms", "xxxate", "xotatxs"])
def test_three_edits_are_another_name(name: str) -> None:
    assert not is_near_miss(name, "rotate")


KNOWN = ("ttl", "max_ttl", "token_bound_cidrs", "token_policies", "db_name")


@pytest.mark.parametrize(
    ("name", "intended"),
    [
        ("token_bound_cidr", "token_bound_cidrs"),
        ("tokenBoundCidr", "token_bound_cidrs"),
        ("TOKEN-POLICIES", "token_policies"),
        ("token_polciies", "token_policies"),
        ("maxttl", "max_ttl"),
        ("tlt", "ttl"),
        ("tll", "ttl"),
        ("url", None),
        ("name", None),
        ("backend", None),
    ],
)
def test_the_intended_name_is_found(name: str, intended: str | None) -> None:
    assert find_intended(name, KNOWN) == intended
