"""`holdfast-bench notifications` on real nodes. It checks the messages itself, and no time is asserted."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.notifications import notifications


@pytest.mark.slow
@pytest.mark.exhaustive
def test_every_write_is_timed() -> None:
    result = CliRunner().invoke(notifications, ["--subscriptions", "10", "--seconds", "1"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "| from a commit to its receiver, of 50: p50; p95; p99, ms |" in result.stdout
    assert "| at most 5 times |" in result.stdout
