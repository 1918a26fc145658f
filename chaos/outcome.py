"""What a run came to: the form of verdict.json."""

from __future__ import annotations

import enum
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import msgspec

from holdfast.chaos.incident_timeline import Row

FILE = "verdict.json"
HISTORY = "history.jsonl"


class Result(enum.StrEnum):
    """PASS only when every fault was injected, the cluster recovered, and every checker said yes."""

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
    """A run.

    problems: why it failed beside its checkers, or why it was not run.
    measures: by name.
    caught_by: the checkers that had to say no, in a self-check.
    model, told: what it is modelled on, and what happened there and here.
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
        """The checkers of a self-check that did not notice its bug."""
        return missed(self.judgements, self.caught_by)


class NoReport(Exception):
    """A folder holds no report."""


def write(outcome: Outcome, folder: Path) -> None:
    """Leave the verdict in the folder."""
    text = msgspec.json.format(msgspec.json.encode(outcome), indent=2)
    partial = folder / f"{FILE}.partial"
    partial.write_bytes(text + b"\n")
    partial.replace(folder / FILE)


def read(folder: Path) -> Outcome:
    """The verdict of a report's folder. Raises NoReport."""
    try:
        return msgspec.json.decode((folder / FILE).read_bytes(), type=Outcome)
    except FileNotFoundError as problem:
        raise NoReport(f"{folder} holds no {FILE}: it is not a report folder, or its run was killed") from problem
    except msgspec.MsgspecError as problem:
        raise NoReport(f"{folder / FILE} is damaged: {problem}") from problem


def missed(judgements: Sequence[Judgement], caught_by: Sequence[str]) -> list[str]:
    """Those that had to say no and did not."""
    noticed = {judgement.checker for judgement in judgements if judgement.ok is False}
    return [checker for checker in caught_by if checker not in noticed]


def decide(problems: list[str], judgements: list[Judgement], caught_by: Sequence[str] = ()) -> Result:
    """The result of a run that took place. With `caught_by`, of a self-check: it passes when each of these said no."""
    if caught_by:
        return Result.FAIL if problems or missed(judgements, caught_by) else Result.PASS
    if problems or any(judgement.ok is False for judgement in judgements):
        return Result.FAIL
    if any(judgement.ok is None for judgement in judgements):
        return Result.UNDECIDED
    return Result.PASS
