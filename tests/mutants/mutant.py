"""What a mutant is, and how its tests are named."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from holdfast.chaos.patched_source import Patch


@dataclass(frozen=True)
class Mutant:
    """A deliberate mistake. file: from the root of the tree. old: text that stands in it exactly once. tests: pytest's
    ids of those that must notice it, the likeliest first."""

    name: str
    harm: str
    file: str
    old: str
    new: str
    tests: tuple[str, ...]

    def applied(self, text: str) -> str:
        """The file's text with the mistake in it. Raises DoesNotApply."""
        return Patch(self.file, self.old, self.new).applied(text)

    def source(self, root: Path) -> Path:
        """Its file in a tree."""
        return root / self.file


def scene(name: str) -> str:
    """The test that plays a golden scene."""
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
