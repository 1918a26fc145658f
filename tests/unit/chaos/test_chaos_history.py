"""The history of a run: recording, reading, pairing."""

from pathlib import Path

import pytest

from holdfast.chaos import history
from holdfast.chaos.history import History, HistoryError


class FakeClock:
    """Advances by a millisecond on each read."""

    def __init__(self) -> None:
        self.ns = 5_000_000_000

    def now_ns(self) -> int:
        self.ns += 1_000_000
        return self.ns

    def wall_s(self) -> float:
        return 1_800_000_000.0 + self.ns / 1e9

    def sleep(self, seconds: float) -> None:
        self.ns += int(seconds * 1e9)


def test_history_round_trips(tmp_path: Path) -> None:
    path = tmp_path / "history.jsonl"
    with History(path, FakeClock()) as recorder:
        asked = recorder.invoke("client-0", "cas", node="node-1", key="r0", value=7, version=3)
        recorder.note(history.NEMESIS, "inject", value="kill leader", details={"targets": ["node-2"]})
        recorder.complete(asked, "ok", version=4)
    assert history.read(path) == recorder.entries
    assert [entry.time_ns for entry in recorder.entries] == sorted(entry.time_ns for entry in recorder.entries)


def test_operations_are_paired_and_unknown_outcomes_stay_open() -> None:
    recorder = History(None, FakeClock())
    first = recorder.invoke("a", "write", key="r", value=1)
    second = recorder.invoke("b", "read", key="r")
    third = recorder.invoke("c", "write", key="r", value=2)
    recorder.complete(second, "ok", value=1, version=1)
    recorder.complete(third, "info", error="OutcomeUnknown")
    found = list(history.operations(recorder.entries))
    assert [operation.invoke for operation in found] == [first, second, third]
    assert [operation.outcome for operation in found] == ["info", "ok", "info"]
    assert found[0].returned_ns is None
    assert found[1].returned_ns is not None
    assert found[2].returned_ns is None


@pytest.mark.parametrize(
    "line", ['{"index":0}', "{", '{"index":4,"time_ns":1,"wall_s":1,"process":"a","type":"info","f":"x"}']
)
def test_damaged_history_is_rejected_with_the_line(tmp_path: Path, line: str) -> None:
    path = tmp_path / "history.jsonl"
    path.write_text(line + "\n")
    with pytest.raises(HistoryError, match="line 1"):
        history.read(path)
