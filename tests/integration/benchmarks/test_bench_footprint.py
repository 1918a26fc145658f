"""`holdfast-bench footprint` on real nodes. No figure is asserted."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from holdfast.benchmarks.footprint import footprint


@pytest.mark.slow
@pytest.mark.exhaustive
def test_only_the_figures_of_a_page_are_replaced(tmp_path: Path) -> None:
    page = tmp_path / "sizing.md"
    page.write_text("Before\n<!-- footprint -->\nold figures\n<!-- end of footprint -->\nAfter\n")
    result = CliRunner().invoke(footprint, ["--seconds=0.5", f"--write={page}"], catch_exceptions=False)
    assert result.exit_code == 0, result.output
    assert "| measured | one node | each of three nodes |" in result.stdout
    assert page.read_text() == f"Before\n<!-- footprint -->\n\n{result.stdout}<!-- end of footprint -->\nAfter\n"


def test_page_without_a_place_for_the_figures_is_rejected(tmp_path: Path) -> None:
    page = tmp_path / "other.md"
    page.write_text("Text\n")
    result = CliRunner().invoke(footprint, [f"--write={page}"], catch_exceptions=False)
    assert result.exit_code == 2
    assert "has no place for the figures" in result.output
