"""Every chaos scenario loads and matches its description."""

import re
from pathlib import Path

import pytest

from holdfast.chaos import catalogue
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.scenario import ScenarioError


@pytest.mark.parametrize("name", catalogue.names())
def test_scenario_loads_and_has_checkers(name: str) -> None:
    scenario = catalogue.load(name)
    assert scenario.summary.endswith(".")
    assert scenario.invariants
    assert scenario.workload
    assert scenario.all_needs <= set(Capability)
    assert all(0 <= step.at_s < scenario.duration_s for step in scenario.timeline)
    assert all(step.until_s is None or step.until_s <= scenario.duration_s for step in scenario.timeline)


def test_unknown_scenario_is_rejected() -> None:
    with pytest.raises(ScenarioError, match="holdfast-chaos list"):
        catalogue.load("no-such-scenario")


def test_fault_table_names_existing_scenarios() -> None:
    page = (Path(__file__).parents[3] / "chaos" / "nemesis" / "DESIGN.md").read_text()
    table = page.split("## Which scenario has it", 1)[1].split("\n## ", 1)[0]
    rows = [line.split("|") for line in table.splitlines() if line.startswith("| ")][1:]
    named = {name for row in rows for name in re.findall("`([^`]+)`", row[2])}
    assert all("`" in row[2] for row in rows)
    assert named <= set(catalogue.names())
