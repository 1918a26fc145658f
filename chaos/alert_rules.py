"""Evaluates the shipped alert rules on recorded metrics, with promtool.

Rules wait for minutes and faults last for seconds, so a recording is replayed in slow motion.
"""

import math
import re
import subprocess
import tempfile
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import yaml

RULES = Path(__file__).with_name("alerts.yaml")

SLOWDOWN = 30
"""The seconds that the rules see for each second of a run."""

_TIMEOUT_S = 300


class PromtoolError(Exception):
    """promtool did not evaluate the rules."""


class Scrape(NamedTuple):
    """A node's samples, keyed by name and labels. time_s: seconds since the run began. wall_s: Unix time."""

    time_s: float
    wall_s: float
    job: str
    instance: str
    samples: Mapping[str, float]


def load_rules() -> dict[str, dict[str, Any]]:
    """Return the rules by alert name."""
    groups = yaml.safe_load(RULES.read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def metric_names() -> set[str]:
    """Return the metrics that the rules use."""
    return {name for rule in load_rules().values() for name in re.findall(r"holdfast_\w+", rule["expr"])}


def find_firing(scrapes: Sequence[Scrape], windows: Sequence[tuple[float, float]]) -> list[list[dict[str, str]]]:
    """Return, for each window (start and end in seconds of the run), the labels of the alerts that fired in it.

    promtool only runs tests. Each test here expects nothing and matches at least a placeholder, so it fails and prints
    what it found. Raises PromtoolError.
    """
    test = {
        "interval": f"{SLOWDOWN}s",
        "input_series": _build_series(scrapes),
        "promql_expr_test": [_build_query(start_s, end_s) for start_s, end_s in windows],
    }
    suite = {"rule_files": [str(RULES)], "evaluation_interval": f"{SLOWDOWN}s", "tests": [test]}
    with tempfile.NamedTemporaryFile("w", suffix=".yaml") as file:
        yaml.safe_dump(suite, file)
        file.flush()
        command = ["promtool", "test", "rules", file.name]
        process = subprocess.run(command, capture_output=True, text=True, check=False, timeout=_TIMEOUT_S)
    output = process.stdout + process.stderr
    results = re.findall(r"^\s*got: ?(.*)$", output, re.MULTILINE)
    if len(results) != len(windows):
        raise PromtoolError(f"promtool printed {len(results)} of {len(windows)} results: {output[-500:]}")
    return [
        [dict(re.findall(r'(\w+)="([^"]*)"', labels)) for labels in re.findall(r"\{([^}]+)\}", result)]
        for result in results
    ]


def _build_query(start_s: float, end_s: float) -> dict[str, Any]:
    length_s = max(1, math.ceil(end_s - start_s)) * SLOWDOWN
    return {
        "expr": f'count_over_time(ALERTS{{alertstate="firing"}}[{length_s}s]) or vector(0)',
        "eval_time": f"{math.ceil(end_s) * SLOWDOWN}s",
        "exp_samples": [],
    }


def _build_series(scrapes: Sequence[Scrape]) -> list[dict[str, str]]:
    """Return one value for each second of the run. A scrape's values hold until the node's next scrape."""
    values: dict[str, dict[int, str]] = defaultdict(dict)
    next_second: dict[str, int] = {}
    for scrape in sorted(scrapes, key=lambda scrape: scrape.time_s, reverse=True):
        second = int(scrape.time_s)
        seconds = range(second, next_second.get(scrape.instance, second + 2))
        next_second[scrape.instance] = second
        for key, value in scrape.samples.items():
            name, _, labels = key.removesuffix("}").partition("{")
            series = f'{name}{{job="{scrape.job}",instance="{scrape.instance}",{labels}}}'
            values[series].update(dict.fromkeys(seconds, f"{_rescale(name, value, scrape):f}"))
    return [
        {"series": series, "values": " ".join(known.get(second, "stale") for second in range(max(known) + 2))}
        for series, known in values.items()
        if known
    ]


def _rescale(name: str, value: float, scrape: Scrape) -> float:
    """Preserve a counter's rate, and a timestamp's distance from promtool's clock, which starts at 0."""
    if name.endswith("_total"):
        return value * SLOWDOWN
    if name.endswith("_timestamp_seconds") and value:
        return value - scrape.wall_s + scrape.time_s * SLOWDOWN
    return value
