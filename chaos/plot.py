"""Plots a run: latency, throughput and node states over time, overlaid with the faults.

matplotlib is part of the `chaos` extra. Without it, only the plot is omitted from the report.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from holdfast.chaos.history import MONITOR, NEMESIS, RUNNER, Entry, Operation, operations
from holdfast.chaos.outcome import Outcome

READS = frozenset({"read", "list", "use", "login", "check"})
EXPECTED_ERRORS = frozenset({"Conflict", "NotFound"})
"""Errors that are normal responses: a check-and-set mismatch, or a key that has not been written yet."""

POINTS_MAX = 6000
"""The target number of points per group of operations; larger groups are downsampled."""

BUCKETS = 120

COLOURS = {
    "leader": "#2b6cb0",
    "follower": "#a9c9e8",
    "candidate": "#e3c567",
    "removed": "#d8d8d8",
    "sealed": "#7d4fa3",
    "down": "#3b3b3b",
}
FAULT, READ, WRITE, OTHER, FAIL, UNKNOWN = "#d9534f", "#2b6cb0", "#2f9e63", "#b7bcc2", "#d9534f", "#e08e0b"
LABELS = {"ok": "done", "answer": "no match", "fail": "refused or failed", "info": "outcome unknown"}


@dataclass(frozen=True)
class Span:
    """A named time interval, in seconds."""

    name: str
    begin_s: float
    end_s: float


def faults(entries: Iterable[Entry], end_s: float) -> list[Span]:
    """Return the interval of each fault. A step that needs no healing has zero length."""
    held: dict[int, Entry] = {}
    spans: list[Span] = []
    for entry in entries:
        number = entry.details.get("number") if entry.process == NEMESIS else None
        if number is None:
            continue
        if entry.f == "inject" and entry.details.get("over"):
            spans.append(Span(_title(entry), entry.time_s, entry.time_s))
        elif entry.f == "inject":
            held[number] = entry
        elif entry.f == "heal" and (begun := held.pop(number, None)) is not None:
            spans.append(Span(_title(begun), begun.time_s, entry.time_s))
    spans += [Span(_title(begun), begun.time_s, end_s) for begun in held.values()]
    return sorted(spans, key=lambda span: span.begin_s)


def states(entries: Iterable[Entry], end_s: float) -> dict[str, list[Span]]:
    """Return each node's states over time: sealed, or its role."""
    current: dict[str, tuple[str, float]] = {}
    spans: dict[str, list[Span]] = {}
    for entry in entries:
        if entry.process != MONITOR or entry.f != "state":
            continue
        state = "sealed" if entry.value.get("sealed") else str(entry.value["role"])
        if entry.value["role"] == "leader" and entry.value.get("sealed"):
            state = "sealed leader"
        name, begin_s = current.get(entry.node, ("", 0.0))
        if name != state:
            if name:
                spans.setdefault(entry.node, []).append(Span(name, begin_s, entry.time_s))
            current[entry.node] = (state, entry.time_s)
    for node, (name, begin_s) in current.items():
        spans.setdefault(node, []).append(Span(name, begin_s, end_s))
    return dict(sorted(spans.items()))


def outcome_of(operation: Operation) -> str:
    """Classify an operation as ok, answer (an expected error, see EXPECTED_ERRORS), fail or info."""
    answered = operation.outcome == "fail" and operation.done is not None and operation.done.error in EXPECTED_ERRORS
    return "answer" if answered else operation.outcome


def rates(done: Iterable[Operation], begin_s: float, end_s: float) -> dict[str, list[float]]:
    """Return operations per second by outcome, in BUCKETS equal intervals of completion time."""
    width_s = max(end_s - begin_s, 1e-9) / BUCKETS
    counts = {outcome: [0.0] * BUCKETS for outcome in LABELS}
    for operation in done:
        ended = operation.done or operation.invoke
        bucket = int((ended.time_s - begin_s) / width_s)
        if 0 <= bucket < BUCKETS:
            counts[outcome_of(operation)][bucket] += 1 / width_s
    return counts


def draw(outcome: Outcome, entries: Sequence[Entry], path: Path) -> bool:
    """Draw the plot. Return False if matplotlib is missing or the history is empty."""
    try:
        import matplotlib as mpl
    except ImportError:
        return False
    mpl.use("Agg")
    from matplotlib import pyplot as plt

    if not entries:
        return False
    begin_s, end_s = _time_range(entries)
    held = faults(entries, end_s)
    nodes = states(entries, end_s)
    rows = _rows(held)
    heights = [0.34 * max(1, 1 + max(rows, default=0)), 3.0, 2.0, 0.42 * max(1, len(nodes)) + 0.2]
    figure, (top, latency, rate, lanes) = plt.subplots(
        4, 1, sharex=True, figsize=(13, 1.6 + sum(heights)), height_ratios=heights, layout="constrained"
    )
    ran = list(operations(entries))
    _draw_faults(top, held, rows, [latency, rate, lanes])
    _draw_latency(latency, ran)
    _draw_rates(rate, rates(ran, begin_s, end_s), begin_s, end_s)
    _draw_nodes(lanes, nodes)
    _draw_phases(entries, [top, latency, rate, lanes], begin_s, end_s)
    lanes.set_xlim(begin_s, end_s)
    lanes.set_xlabel("seconds since the run began")
    figure.suptitle(
        f"{outcome.scenario}: {outcome.result}   ({outcome.nodes} nodes, {outcome.host}, seed {outcome.seed})",
        fontsize=13,
        fontweight="bold",
        color=FAIL if outcome.result != "PASS" else "#222222",
    )
    figure.savefig(path, dpi=110)
    plt.close(figure)
    return True


def _time_range(entries: Sequence[Entry]) -> tuple[float, float]:
    """Return the plotted time range: from a second before the faults to a second after the final reads begin."""
    phases = {str(entry.value): entry.time_s for entry in entries if entry.process == RUNNER and entry.f == "phase"}
    begin_s = max(0.0, phases.get("faults", 0.0) - 1)
    end_s = phases.get("final", phases.get("end", entries[-1].time_s)) + 1
    return begin_s, max(end_s, begin_s + 1)


def _rows(held: Sequence[Span]) -> list[int]:
    """Assign each fault a row, so that neither intervals nor labels overlap."""
    free_s: list[float] = []
    rows: list[int] = []
    length_s = max((span.end_s for span in held), default=0.0)
    for span in held:
        needs_s = max(span.end_s, span.begin_s + length_s * 0.0085 * (len(span.name) + 3))
        row = next((number for number, until_s in enumerate(free_s) if until_s <= span.begin_s), len(free_s))
        free_s[row : row + 1] = [needs_s]
        rows.append(row)
    return rows


def _draw_faults(top: Any, held: Sequence[Span], rows: Sequence[int], panels: Sequence[Any]) -> None:
    for span, row in zip(held, rows, strict=True):
        if span.end_s - span.begin_s < 0.02:
            top.plot([span.begin_s], [row + 0.5], marker="v", color=FAULT, markersize=7)
            for panel in panels:
                panel.axvline(span.begin_s, color=FAULT, linewidth=0.8, alpha=0.5, linestyle=":")
        else:
            top.broken_barh([(span.begin_s, span.end_s - span.begin_s)], (row + 0.12, 0.76), color=FAULT, alpha=0.35)
            for panel in panels:
                panel.axvspan(span.begin_s, span.end_s, color=FAULT, alpha=0.09, linewidth=0)
        top.annotate(
            span.name, (span.begin_s, row + 0.5), xytext=(6, 0), textcoords="offset points", va="center", fontsize=8.5
        )
    top.set_ylim(max(1, 1 + max(rows, default=0)), 0)
    top.set_yticks([])
    top.set_ylabel("faults", rotation=0, ha="right", va="center")
    top.spines[["top", "right", "left"]].set_visible(False)


def _draw_latency(panel: Any, ran: Sequence[Operation]) -> None:
    ended = [operation for operation in ran if operation.done is not None]
    groups = (
        ("reads", READ, "o", 5, [o for o in ended if o.outcome == "ok" and o.invoke.f in READS]),
        ("writes", WRITE, "o", 5, [o for o in ended if o.outcome == "ok" and o.invoke.f not in READS]),
        (LABELS["answer"], OTHER, "o", 5, [o for o in ended if outcome_of(o) == "answer"]),
        (LABELS["fail"], FAIL, "x", 16, [o for o in ended if outcome_of(o) == "fail"]),
        (LABELS["info"], UNKNOWN, "D", 16, [o for o in ended if o.outcome == "info"]),
    )
    for label, colour, marker, size, group in groups:
        shown = group[:: max(1, len(group) // POINTS_MAX)]
        points = [(o.done.time_s, (o.done.time_ns - o.invoke.time_ns) / 1e6) for o in shown if o.done is not None]
        if points:
            times, took_ms = zip(*points, strict=True)
            panel.scatter(
                times,
                took_ms,
                s=size,
                color=colour,
                marker=marker,
                label=f"{label} ({len(group)})",
                alpha=0.55 if marker == "o" else 0.9,
                linewidths=0.9 if marker == "x" else 0,
            )
    panel.set_yscale("log")
    panel.set_ylabel("latency, ms")
    panel.grid(visible=True, axis="y", which="major", alpha=0.25)
    if panel.collections:
        panel.legend(loc="upper left", fontsize=8, ncols=5, markerscale=1.6, framealpha=0.9, borderaxespad=0.3)
    low, high = panel.get_ylim()
    panel.set_ylim(low, high * 6)  # space for the legend
    panel.spines[["top", "right"]].set_visible(False)


def _draw_rates(panel: Any, counts: dict[str, list[float]], begin_s: float, end_s: float) -> None:
    width_s = (end_s - begin_s) / BUCKETS
    middles = [begin_s + width_s * (number + 0.5) for number in range(BUCKETS)]
    panel.stackplot(
        middles,
        *counts.values(),
        labels=[LABELS[outcome] for outcome in counts],
        colors=(WRITE, OTHER, FAIL, UNKNOWN),
        alpha=0.75,
        step="mid",
        linewidth=0,
    )
    panel.set_ylabel("operations / s")
    panel.set_ylim(0, max(1.0, max(map(sum, zip(*counts.values(), strict=True)), default=1.0)) * 1.3)
    panel.grid(visible=True, axis="y", alpha=0.25)
    panel.legend(loc="upper left", fontsize=8, ncols=4, framealpha=0.9, borderaxespad=0.3)
    panel.spines[["top", "right"]].set_visible(False)


def _draw_nodes(panel: Any, nodes: dict[str, list[Span]]) -> None:
    from matplotlib.patches import Patch

    for row, spans in enumerate(nodes.values()):
        for span in spans:
            colour = COLOURS.get(span.name.split()[0], "#ffffff")
            panel.broken_barh(
                [(span.begin_s, span.end_s - span.begin_s)], (row - 0.36, 0.72), color=colour, linewidth=0
            )
            if span.name == "sealed leader":
                panel.plot([span.begin_s, span.end_s], [row, row], color=COLOURS["leader"], linewidth=2)
    panel.set_yticks(range(len(nodes)), list(nodes))
    panel.set_ylim(max(1, len(nodes)) - 0.4, -0.6)
    panel.spines[["top", "right", "left"]].set_visible(False)
    panel.tick_params(axis="y", length=0)
    seen = {span.name.split()[0] for spans in nodes.values() for span in spans}
    handles = [
        Patch(color=colour, label="not responding" if name == "down" else name)
        for name, colour in COLOURS.items()
        if name in seen
    ]
    if handles:
        panel.legend(handles=handles, loc="upper right", bbox_to_anchor=(1, -0.13), ncols=6, fontsize=8, frameon=False)


def _draw_phases(entries: Iterable[Entry], panels: Sequence[Any], begin_s: float, end_s: float) -> None:
    marks = [
        (entry.time_s, "serves" if entry.f == "serving" else str(entry.value))
        for entry in entries
        if entry.process == RUNNER and (entry.f == "serving" or entry.value in ("faults", "healing", "final"))
    ]
    labels: list[tuple[float, str]] = []
    for at_s, word in marks:
        for panel in panels:
            panel.axvline(at_s, color="#444444", linewidth=0.8, alpha=0.6)
        if labels and at_s - labels[-1][0] < (end_s - begin_s) * 0.06:
            labels[-1] = (labels[-1][0], f"{labels[-1][1]}, {word}")
        else:
            labels.append((at_s, word))
    for at_s, words in labels:
        late = at_s > begin_s + (end_s - begin_s) * 0.85
        panels[0].annotate(
            words,
            (at_s, 0),
            xytext=(-2 if late else 2, 3),
            textcoords="offset points",
            fontsize=8,
            color="#444444",
            ha="right" if late else "left",
            annotation_clip=False,
        )


def _title(entry: Entry) -> str:
    targets = ", ".join(entry.details.get("targets", ()))
    return f"{entry.value}" + (f" ({targets})" if targets and targets not in str(entry.value) else "")
