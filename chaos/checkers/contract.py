"""The interfaces of checkers and measures: pure functions of the history and the evidence collected after the run."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from holdfast.chaos.history import Entry


@dataclass(frozen=True)
class Verdict:
    """A checker's result. ok: None if undecided, which is not a pass. details: JSON values, never a secret."""

    checker: str
    ok: bool | None
    summary: str
    details: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True)
class NodeEvidence:
    """The final state of a node.

    replica: its last reported replica state (digest, applied index, ...); empty if it did not respond.
    exit_codes: the codes of its unexpected exits.
    """

    node_id: str
    directory: Path
    data_dir: Path
    log_file: Path
    replica: Mapping[str, Any] = field(default_factory=dict)
    exit_codes: Sequence[int] = ()


@dataclass(frozen=True)
class Evidence:
    """A checker's input in addition to the history. facts: values that steps and workloads recorded."""

    folder: Path
    nodes: Mapping[str, NodeEvidence]
    facts: Mapping[str, Any] = field(default_factory=dict)


class Checker(Protocol):
    """Checks one property of a run."""

    @property
    def name(self) -> str: ...

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:
        """Return a verdict on whether the checked property held throughout the run."""


class Measure(Protocol):
    """Computes one figure for a chaos run's report, such as the length of an outage."""

    @property
    def name(self) -> str: ...

    def measure(self, entries: Sequence[Entry], evidence: Evidence) -> float | int | str | None:
        """Compute the figure from the run's history, or return None if there is nothing to measure."""
