"""`holdfast-bench events` on real nodes. It checks the events itself, and no time is asserted."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.events import events


@pytest.mark.slow
@pytest.mark.exhaustive
def test_every_write_is_timed() -> None:
    result = CliRunner().invoke(events, ["--subscribers", "20", "--seconds", "1"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "| from a write to its event, of 50: p50; p95; p99, ms |" in result.stdout
