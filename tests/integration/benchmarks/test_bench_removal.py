"""`holdfast-bench removal` on a real node. It checks the removal itself, and no time is asserted."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.removal import removal


@pytest.mark.slow
@pytest.mark.exhaustive
def test_preview_and_removal_are_timed() -> None:
    result = CliRunner().invoke(removal, ["--tokens", "200", "--nodes", "1"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "| a preview | |" in result.stdout
    assert "| the removal | 60 s among 100,000 tokens" in result.stdout
