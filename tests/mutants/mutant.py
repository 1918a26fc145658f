"""Defines a mutant, and helpers that build the IDs of its tests."""

from dataclasses import dataclass

from mutants.edit import Edit


@dataclass(frozen=True)
class Mutant:
    """A deliberate safety bug."""

    name: str
    harm: str
    edit: Edit
    tests: tuple[str, ...]
    """The pytest IDs of the tests that must detect it, the likeliest first."""


def scene(name: str) -> str:
    """The test that runs a scenario script."""
    return f"tests/simulation/test_raft_scripts.py::test_scenario_matches_its_script[{name}]"


def safety(name: str) -> str:
    """A directed test of one machine's safety."""
    return f"tests/unit/cluster/raft/test_raft_safety.py::test_{name}"


def unit(file: str, name: str) -> str:
    """Another test of the consensus module."""
    return f"tests/unit/cluster/raft/test_raft_{file}.py::test_{name}"


def raft(file: str) -> str:
    """A source file of the consensus module."""
    return f"cluster/raft/{file}.py"
