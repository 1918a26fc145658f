"""The outcome of a run: the schema of verdict.json."""

import enum
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from holdfast.chaos.incident_timeline import Row

FILE = "verdict.json"
HISTORY = "history.jsonl"


class Result(enum.StrEnum):
    """A run is a PASS only if every fault was injected, the cluster recovered and every checker passed."""

    PASS = "PASS"  # noqa: S105
    FAIL = "FAIL"
    UNDECIDED = "UNDECIDED"
    NOT_RUN = "NOT RUN"


class Judgement(msgspec.Struct, frozen=True):
    """A checker's verdict."""

    checker: str
    ok: bool | None
    summary: str
    details: dict[str, Any] = {}  # msgspec copies it


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The outcome of one run.

    problems: failures other than checker violations, or the reason why the scenario was not run.
    measures: values by name.
    caught_by: in a self-check, the checkers that must report a violation.
    model: the title of the incident that the scenario is modelled on.
    told: the incident's timeline compared with the run.
    """

    scenario: str
    summary: str
    result: Result
    seed: int
    nodes: int
    minutes: float | None
    time_scale: float
    host: str = ""
    problems: list[str] = []
    judgements: list[Judgement] = []
    measures: dict[str, float | int | str | None] = {}
    elapsed_s: float = 0.0
    model: str = ""
    told: list[Row] = []
    caught_by: list[str] = []

    @property
    def missed(self) -> list[str]:
        """In a run with a deliberately injected bug, the checkers that should have detected it but did not."""
        return missed(self.judgements, self.caught_by)


class NoReport(Exception):
    """A folder contains no readable report."""


def write(outcome: Outcome, folder: Path) -> None:
    """Write verdict.json to the folder atomically."""
    text = msgspec.json.format(msgspec.json.encode(outcome), indent=2)
    partial = folder / f"{FILE}.partial"
    partial.write_bytes(text + b"\n")
    partial.replace(folder / FILE)


def read(folder: Path) -> Outcome:
    """Read verdict.json from a report folder. Raises NoReport."""
    try:
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Outcome)
    except FileNotFoundError as problem:
        raise NoReport(f"{folder} holds no {FILE}: it is not a report folder, or its run was killed") from problem
    except msgspec.MsgspecError as problem:
        raise NoReport(f"{folder / FILE} is damaged: {problem}") from problem


def missed(judgements: Sequence[Judgement], caught_by: Sequence[str]) -> list[str]:
    """Return the checkers that should have detected an injected bug (`caught_by`) but reported no violation."""
    noticed = {judgement.checker for judgement in judgements if judgement.ok is False}
    return [checker for checker in caught_by if checker not in noticed]


def decide(problems: list[str], judgements: list[Judgement], caught_by: Sequence[str] = ()) -> Result:
    """Return the result of a run. A self-check passes if every checker in `caught_by` reported a violation."""
    if caught_by:
        return Result.FAIL if problems or missed(judgements, caught_by) else Result.PASS
    if problems or any(judgement.ok is False for judgement in judgements):
        return Result.FAIL
    if any(judgement.ok is None for judgement in judgements):
        return Result.UNDECIDED
    return Result.PASS
