"""The budget judges the median of the calls outside Raft, and sets the exit code."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.calls import command, count
from holdfast.benchmarks.servers.checkout import LAST_RELEASE


@pytest.mark.parametrize(("median", "exit_code", "row"), [(102, 0, "1.020 | **pass**"), (104, 1, "1.040 | **FAIL**")])
def test_growth_beyond_the_budget_fails(monkeypatch, median, exit_code, row):
    rounds = iter([90, 500, median])

    def count_calls(_nodes, commit, _reads):
        if commit == LAST_RELEASE:
            return {"login": {"holdfast.core:handle": 100}}
        return {"login": {"holdfast.core:handle": next(rounds), "holdfast.cluster.raft.node:tick": 50}}

    monkeypatch.setattr(command, "count_calls", count_calls)
    result = CliRunner().invoke(command.calls, ["--check"])
    assert result.exit_code == exit_code
    assert row in result.output


def test_occasional_background_job_is_not_counted_but_a_regular_one_is():
    regular = {"holdfast.core:handle": 100, "holdfast.core:collect": 2}
    with_scan = {**regular, "holdfast.core:scan": 30}
    assert count.median_sample([with_scan, regular, with_scan, regular, regular]) == regular
