"""Chaos run reports: verdicts, the report page, the summary table and the chart."""

from pathlib import Path

import msgspec
import pytest

from holdfast.chaos import outcome, plot, report
from holdfast.chaos.history import MONITOR, NEMESIS, RUNNER, Entry, operations
from holdfast.chaos.outcome import Judgement, NoReport, Outcome, Result, decide

MADE = Outcome(
    scenario="kill-leader",
    summary="The leader is killed.",
    result=Result.FAIL,
    seed=7,
    nodes=3,
    minutes=None,
    time_scale=60.0,
    host="netns",
    problems=["node-1 ended | alone"],
    judgements=[Judgement("linearizable", True, "has an order"), Judgement("lost", None, "not looked at")],
    measures={"operations": 12, "unavailable_s": 0.5, "time_to_seal_s": None, "lost": 0},
)


def entry(index: int, time_s: float, process: str, f: str, **more) -> Entry:
    fields = {"type": "info", **more}
    return Entry(index=index, time_ns=int(time_s * 1e9), wall_s=0.0, process=process, f=f, **fields)


def state(index: int, time_s: float, node: str, role: str, sealed: bool | None) -> Entry:
    value = {"role": role, "sealed": sealed, "term": 1, "leader": ""}
    return entry(index, time_s, MONITOR, "state", node=node, value=value)


STORY = [
    entry(0, 0.0, RUNNER, "phase", value="setup"),
    entry(1, 1.0, RUNNER, "phase", value="faults"),
    state(2, 1.5, "node-1", "leader", False),
    entry(3, 2.0, NEMESIS, "inject", value="kill -9 leader", details={"targets": ["node-1"], "number": 0}),
    state(4, 2.5, "node-1", "down", None),
    entry(5, 3.0, "client", "write", type="invoke", key="r"),
    entry(6, 3.1, "client", "write", type="fail", op=5, key="r", error="Conflict"),
    entry(7, 4.0, NEMESIS, "heal", value="kill -9 leader", details={"number": 0}),
    state(8, 4.5, "node-1", "follower", True),
    entry(9, 5.0, RUNNER, "phase", value="final"),
]


@pytest.mark.parametrize(
    ("problems", "oks", "expected"),
    [
        ([], [True, True], Result.PASS),
        ([], [True, None], Result.UNDECIDED),
        ([], [None, False], Result.FAIL),
        (["a fault could not be injected"], [True], Result.FAIL),
    ],
)
def test_run_passes_only_if_all_checks_pass_conclusively(
    problems: list[str], oks: list[bool | None], expected: Result
) -> None:
    assert decide(problems, [Judgement("c", ok, "") for ok in oks]) is expected


def test_verdict_round_trips(tmp_path: Path) -> None:
    outcome.write(MADE, tmp_path)
    assert outcome.read(tmp_path) == MADE
    (tmp_path / outcome.FILE).write_text("{}")
    with pytest.raises(NoReport, match="damaged"):
        outcome.read(tmp_path)
    with pytest.raises(NoReport, match="not a report folder"):
        outcome.read(tmp_path / "elsewhere")


def test_report_shows_failures_timeline_and_replay_command() -> None:
    page = report.page(MADE, STORY, picture=True)
    assert page.startswith("# kill-leader: FAIL\n")
    assert "holdfast-chaos run kill-leader --seed 7 --nodes 3 --time-scale 60" in page
    assert "- node-1 ended | alone" in page
    assert "| lost | **undecided** | not looked at |" in page
    assert "| 2.0 | 60 | kill -9 leader (node-1) |" in page
    assert "timeline.png" in page
    assert "timeline.png" not in report.page(MADE, STORY, picture=False)


def test_table_has_row_per_run_and_marks_missing_values() -> None:
    table = report.table([MADE, msgspec.structs.replace(MADE, result=Result.NOT_RUN, measures={})]).splitlines()
    assert len(table) == 4
    assert [cell.strip() for cell in table[2].split("|")] == [
        "", "kill-leader", "12", "0.5", "-", "-", "0", "-", "FAIL", "",
    ]  # fmt: skip
    assert table[3].endswith("| NOT RUN |")
    assert len({len(line) for line in table}) == 1


def test_spans_of_faults_and_states_end_where_the_next_begins() -> None:
    assert plot.faults(STORY, 6.0) == [plot.Span("kill -9 leader (node-1)", 2.0, 4.0)]
    assert plot.faults(STORY[:5], 6.0) == [plot.Span("kill -9 leader (node-1)", 2.0, 6.0)]
    assert plot.states(STORY, 6.0) == {
        "node-1": [
            plot.Span("leader", 1.5, 2.5),
            plot.Span("down", 2.5, 4.5),
            plot.Span("sealed", 4.5, 6.0),
        ]
    }


def test_cas_mismatch_is_not_a_failure() -> None:
    [operation] = operations(STORY)
    assert plot.outcome_of(operation) == "answer"
    assert sum(plot.rates([operation], 0.0, 10.0)["answer"]) > 0


def test_chart_is_rendered(tmp_path: Path) -> None:
    assert plot.draw(MADE, STORY, tmp_path / "t.png")
    assert (tmp_path / "t.png").read_bytes().startswith(b"\x89PNG")
