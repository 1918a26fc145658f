"""The error for a missing required parameter."""

import pytest

from holdfast.core.plugin import Text
from holdfast.core.plugin.fields import missing


@pytest.mark.parametrize(
    ("help_", "expected"), [("JWKS URL.", "JWKS URL."), ("The URL.", "the URL."), ("A URL.", "a URL.")]
)
def test_the_description_starts_in_lower_case_unless_it_starts_with_an_acronym(help_: str, expected: str) -> None:
    assert missing(Text(help_), "url").message == f"url is missing: {expected}"
