"""Near misses of names."""

import pytest

from holdfast.common.spelling import is_near_miss


@pytest.mark.parametrize("name", ["rotate", "rotat", "rotates", "ortate", "rxtatx", "tate", "xrotat"])
def test_two_edits_are_a_near_miss(name: str) -> None:
    assert is_near_miss(name, "rotate")


@pytest.mark.parametrize("name", ["", "rot", "rotate_ms", "xxxate", "xotatxs"])
def test_three_edits_are_another_name(name: str) -> None:
    assert not is_near_miss(name, "rotate")
