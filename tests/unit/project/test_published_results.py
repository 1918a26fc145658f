"""The published benchmark results come from an idle machine, under the conditions of the targets."""

from pathlib import Path

import pytest

from holdfast.benchmarks.results_page import WARNINGS

PAGE = Path(__file__).resolve().parents[3] / "benchmarks" / "RESULTS.md"


@pytest.mark.parametrize("warning", WARNINGS)
def test_results_with_a_warning_are_not_published(warning: str) -> None:
    assert warning not in PAGE.read_text(), "repeat the run on an idle machine, with the default options"
