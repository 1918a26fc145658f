"""`holdfast-bench sites` on real nodes. Only the lower bounds that the distance imposes are checked."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.sites.command import sites


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.requires("root")
def test_every_case_is_measured_across_the_distance() -> None:
    arguments = ["--server", "holdfast", "--tokens", "50", "--seconds", "0.3"]
    result = CliRunner().invoke(sites, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    rows = [line.strip("| ").split(" | ") for line in result.stdout.splitlines() if line.startswith("|")]
    values = {cells[0]: cells[-1] for cells in rows}
    assert float(values["round trips of a write at the leader"]) >= 1
    assert float(values["round trips of a write at a far follower"]) >= 2
