"""`holdfast-bench access-review` on a real node. It checks the review itself, and no time is asserted."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.access_review import access_review


@pytest.mark.slow
@pytest.mark.exhaustive
def test_a_review_is_timed() -> None:
    sizes = ["--secrets", "100", "--policies", "20", "--entries", "1000", "--nodes", "1", "--rounds", "1"]
    result = CliRunner().invoke(access_review, sizes, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "| review of 100 secrets, 20 policies and 1,000 audit entries | 30 s |" in result.stdout
