"""`holdfast-bench isolation` on a real node. Its figures depend on the machine, so only their presence is checked."""

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.isolation.cases import CASES
from holdfast.benchmarks.isolation.command import isolation


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize("case", CASES)
def test_case_is_measured(case: str) -> None:
    arguments = [case, "--server", "holdfast", "--nodes", "1", "--seconds", "1", "--pods", "20"]
    result = CliRunner().invoke(isolation, arguments, catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert f"| {case} |" in result.stdout
    assert "| 0 of " not in result.stdout
