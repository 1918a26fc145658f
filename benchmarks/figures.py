"""The results of a benchmark that is one table: a column for each server, and a verdict for each target."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import click
import msgspec

from holdfast.benchmarks import results_page, targets

MEASURED = "measured"
"""The heading of the only column of a benchmark without a baseline."""

_P95 = re.compile(r"\bp95 (\d+) ms")

figures_option = click.option(
    "--figures",
    "figures_file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Save the figures and their verdicts to this file, as JSON.",
)


@dataclass(frozen=True)
class Row:
    """One figure of one server."""

    measure: str
    target: str
    value: str
    is_met: bool | None = None
    """None if there is no target, if it is relative to Vault, or if the run does not test it."""
    cost: float | None = None
    """A number to compare with Vault's. Less is better."""
    cost_ratio_max: float | None = None
    """The target, if it is relative to Vault's cost."""


Figures = Mapping[str, Sequence[Row]]
"""The rows of each column, by its heading. The targets apply to the first column."""


def save(figures: Figures, file: Path | None) -> None:
    """Write the file that `--figures` names, if any."""
    if file is not None:
        file.write_bytes(msgspec.json.encode(figures))


def read(file: Path) -> dict[str, list[Row]]:
    """Read the output of `save`."""
    return msgspec.json.decode(file.read_bytes(), type=dict[str, list[Row]])


def markdown(figures: Figures) -> str:
    """Return the table with its verdicts, and the list of figures in which Vault did better."""
    columns = {heading: {row.measure: row for row in rows} for heading, rows in figures.items()}
    vault = next((rows for heading, rows in columns.items() if heading.startswith("vault")), {})
    table = []
    vault_wins = []
    for measure, row in next(iter(columns.values())).items():
        vault_cost = vault[measure].cost if measure in vault else None
        values = [rows[measure].value if measure in rows else "-" for rows in columns.values()]
        table.append([measure, row.target, *values, _judge(row, vault_cost)])
        if measure in vault and _is_better(vault[measure], row):
            vault_wins.append(f"- {measure}: Vault's {vault[measure].value} against Holdfast's {row.value}")
    text = results_page.format_table(["measure", "target", *columns, ""], table)
    return "\n".join([text, "", results_page.VAULT_WINS, "", *vault_wins]) if vault_wins else text


def _is_better(row: Row, other: Row) -> bool:
    """Compare the costs. If they are equal, as when neither server failed a request, a p95 in the values decides."""
    if row.cost is None or other.cost is None:
        return False
    if row.cost != other.cost:
        return row.cost < other.cost
    p95 = _P95.search(row.value)
    other_p95 = _P95.search(other.value)
    return p95 is not None and other_p95 is not None and int(p95[1]) < int(other_p95[1])


def _judge(row: Row, vault_cost: float | None) -> str:
    if not row.target:
        return ""
    is_met = row.is_met
    if row.cost_ratio_max is not None and row.cost is not None and vault_cost is not None:
        is_met = row.cost <= row.cost_ratio_max * vault_cost
    if is_met is None:
        return targets.NOT_MEASURED
    return targets.MET if is_met else targets.MISSED
