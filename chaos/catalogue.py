"""The registry of chaos scenarios.

It has those in `scenarios/`, the self-checks (which inject a known bug) and their controls (the same without the bug).
"""

import importlib
import pkgutil
from dataclasses import replace

from holdfast.chaos import scenarios
from holdfast.chaos.nemesis.sites import distance
from holdfast.chaos.scenario import Scenario, ScenarioError, at
from holdfast.chaos.selfchecks import CONTROLS, SELF_CHECKS

_DISCOVERED: dict[str, Scenario] = {
    scenario.name: scenario
    for module in pkgutil.iter_modules(scenarios.__path__, f"{scenarios.__name__}.")
    for scenario in importlib.import_module(module.name).SCENARIOS
}

WITH_DISTANCE = "-with-distance"
"""The suffix that runs any scenario with its nodes at distant sites."""


def names() -> list[str]:
    """Return the names of the scenarios, then of the self-checks, which inject a known bug.

    The bug-free control runs of the self-checks are omitted, like most variants with distance: they run only when
    named.
    """
    return [*sorted([*_DISCOVERED, f"lost-site{WITH_DISTANCE}"]), *sorted(SELF_CHECKS)]


def load(name: str) -> Scenario:
    """Return the scenario with this name. Raises ScenarioError."""
    if name.endswith(WITH_DISTANCE) and name not in _DISCOVERED:
        nearby = load(name.removesuffix(WITH_DISTANCE))
        fault = distance()
        summary = f"{nearby.summary} There are {fault.name}."
        return replace(nearby, name=name, summary=summary, timeline=[at(0, fault), *nearby.timeline])
    scenario = _DISCOVERED.get(name) or SELF_CHECKS.get(name) or CONTROLS.get(name)
    if scenario is None:
        raise ScenarioError(f"unknown scenario {name!r}; `holdfast-chaos list` shows the available scenarios")
    return scenario
