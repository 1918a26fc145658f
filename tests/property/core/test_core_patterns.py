"""Glob patterns, compared with regular expressions."""

import re

from hypothesis import given
from hypothesis import strategies as st

from holdfast.core.plugin.forms import matches


@given(st.text("ab*", max_size=8), st.text("ab", max_size=8))
def test_glob_wildcard_matches_any_text(pattern: str, text: str) -> None:
    wanted = ".*".join(map(re.escape, pattern.split("*")))
    assert matches(pattern, text) == bool(re.fullmatch(wanted, text))
