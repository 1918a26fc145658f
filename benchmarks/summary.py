"""`holdfast-bench summary`: generates the page for users. All its figures come from the measurements file."""

import re
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

import click

from holdfast.benchmarks import report, results_page, targets
from holdfast.benchmarks.fleet.workloads import FIXED_RATES, WORKLOADS
from holdfast.benchmarks.results_page import MeasurementsError, Row, Section

TITLE = "# Benchmark results"

_MIX = "get-fleet"
_LIGHT_MIX = "get-fleet-100"
_WRITES = "put-200"
_IDLE = "idle"
_REQUESTS = {
    _MIX: "the fleet mix, saturated",
    _LIGHT_MIX: "the fleet mix at 100 requests a second",
    "aws-get": "a cached read through the AWS API (Vault uses its own API)",
    "login-jwt": "a JWT login",
    "renew": "a token renewal",
    "put": "a write",
    _WRITES: "200 writes a second",
    "pki-ocsp": "an OCSP response for one of 50 certificates",
    "get-crowd": "repeated gRPC reads at the leader, 192 in flight",
    "get-crowd-everywhere": "repeated gRPC reads on all nodes, 192 in flight",
}
_COMMANDS = {"kv-get": "the command `holdfast kv get`", "kv-get-vault": "the command `holdfast-vault kv get`"}
LABELS = {**_REQUESTS, _IDLE: "three nodes at rest", **_COMMANDS}
"""The workloads of the headline."""

_OTHER_LABELS = {
    **{name: f"the fleet mix at {rate:,} requests a second" for name, rate in FIXED_RATES.items()},
    "get": "a cached read",
    "azure-get": "a cached read through the Azure API",
    "list": "a list of a folder",
    "login-kubernetes": "a Kubernetes login",
    "cold-start": "the cold start of all instances",
    "snapshot": "saving a snapshot",
    "plugin-get": "a read from a binary plugin",
    "plugin-put": "a write to a binary plugin",
    "plugin-lease": "a lease from a binary plugin",
}
"""The other published workloads whose summaries do not stand alone."""

_SERVERS = ("holdfast", "vault")
_BESIDE_VAULT = ": holdfast / vault"
_NOT_MET = (targets.MISSED, targets.NOT_MEASURED)
_MIX_EXPLAINED = (
    "The fleet mix is 96% reads, 2% logins and 2% writes, on all nodes. The repeated gRPC reads are Holdfast's best\n"
    "case: one token reads cached secrets. No workload over Vault's API reached that rate.\n"
    "A ratio is Holdfast's CPU time divided by Vault's in the adjacent round: the median, with the lowest and\n"
    "highest. It can therefore differ from the quotient of two columns. Targets are judged before rounding."
)
_DIFFERENCES = (
    "Both servers have the same data, and get the same requests over Vault's HTTP API, unless a row names another.\n"
    "The command `holdfast` uses gRPC. The fleet mix and the 200 writes a second go to all nodes, and the other\n"
    "comparisons to the leader. Holdfast's followers serve reads, while Vault's standby nodes forward them. Holdfast\n"
    "batches concurrent requests, so its lead is smaller at low request rates. The ratios also depend on the machine:\n"
    "[repeat the run](../docs/development/benchmarks.md) on yours.\n\n"
    "A median omits periodic work, so the cost at rest also has a row for the totals of all rounds. A round is\n"
    "short, so one job can dominate that row, such as the first\n"
    "[usage count](../docs/operations/monitoring.md#usage-gauges) after the data is loaded.\n\n"
    "The OCSP requests repeat and have no nonce, so Holdfast signs each response only once a second. With a nonce,\n"
    "it signs every response. That was not measured, and may need more CPU time than Vault."
)
_WINS_EXPLAINED = (
    "Each row is a workload in which Vault had less CPU time, a lower p50 or p95 latency, more throughput or less\n"
    "memory, by any margin. Where a row has several latencies, the p95 decides."
)
_MISSES_EXPLAINED = (
    "The tables above mark their own missed targets. Where the measured value is a ratio to Vault or to an earlier\n"
    "release, so is the target. [Benchmarks](../docs/development/benchmarks.md) describes each workload."
)
_ALL_CORES = (
    "A Vault node uses all cores. A Holdfast node uses about one, unless it has\n"
    "[workers](../docs/operations/sizing.md), which the runs beside Vault did not have."
)


@click.command()
@click.argument("file", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.option(
    "--write",
    "page_file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Replace this page, in the directory of FILE, instead of printing it.",
)
def summary(*, file: Path, page_file: Path | None) -> None:
    """Summarize a measurements file: the headline figures, where Vault wins, and the missed targets.

    \b
    Example:
      holdfast-bench summary measurements.md --write results.md
    """
    try:
        page = format_page(file)
        if page_file is None:
            click.echo(page, nl=False)
        else:
            page_file.write_text(page, encoding="utf-8")
    except (MeasurementsError, UnicodeDecodeError) as error:
        raise click.ClickException(
            f"{file} cannot be summarized: {error}. Restore it, or write its section again with `results --write`."
        ) from error
    except OSError as error:
        raise click.ClickException(str(error)) from error


def format_page(file: Path) -> str:
    """Return the summary of a measurements file. Raises MeasurementsError."""
    text = file.read_text(encoding="utf-8")
    sections = results_page.parse(text)
    if not sections or sections[0].title != results_page.HEADLINE:
        raise click.ClickException(f"{file} has no headline figures. Write them with `fleet --part main --write`.")
    headline, *others = sections
    all_targets = [target for target in targets.read(targets.DEFAULT, targets.FLEET) if target.headline]
    shown = {target.name for target in all_targets}
    _require_figures(headline, all_targets)
    has_plot = file.with_name(results_page.PLOT).exists()

    def cite(section: Section) -> list[str]:
        anchor = re.sub(r"[^\w\- ]", "", section.title.lower()).replace(" ", "-")
        return [f"[{section.title}]({file.name}#{anchor})", section.commit or "not recorded"]

    def list_other_misses(section: Section) -> list[Row]:
        marked = {name for name, _figures in section.vault_wins} | (shown if section is headline else set())
        return [row for row in section.rows() if _is_missed(row) and row["measure"] not in marked]

    paragraphs = [
        results_page.list_warnings(text),
        TITLE,
        _format_opening(headline),
        "## How fast",
        _MIX_EXPLAINED,
        _tabulate(
            ["workload", "Holdfast, a second", "Vault", "Holdfast, p95 ms", "Vault", "CPU time ratio", "target"],
            ([*_describe_requests(headline, name), *_judge(headline, name, all_targets)] for name in _REQUESTS),
        ),
        _tabulate(
            ["cost", "Holdfast", "Vault", "ratio", "target"],
            [
                [*_describe_cpu(headline, _IDLE), *_judge(headline, _IDLE, all_targets)],
                ["the same, with periodic work", "", "", _format_total_ratio(_find_pair(headline, _IDLE)), ""],
                *([*_describe_cpu(headline, name), *_judge(headline, name, all_targets)] for name in _COMMANDS),
                [*_describe_memory(headline), "", ""],
            ],
        ),
        f"![p95 latency of the fleet mix against offered load]({results_page.PLOT})" if has_plot else "",
        "## On what, and against what",
        "All figures above come from one run, the first section of `make bench-results`.",
        "\n".join(f"- {line}" for line in _list_conditions(headline)),
        _DIFFERENCES,
        "## Where Vault wins",
        _WINS_EXPLAINED,
        _tabulate(
            ["workload", "Vault did better in", "figures", "commit"],
            ([*cells, *cite(each)] for each in sections for cells in _describe_vault_wins(each)),
        ),
        _ALL_CORES,
        "## Other missed targets",
        _MISSES_EXPLAINED,
        _tabulate(
            ["measure", "target", "measured", "figures", "commit"],
            ([*_describe_miss(row), *cite(each)] for each in sections for row in list_other_misses(each)),
        ),
        "## Other benchmarks",
        "\n".join(f"- {cite(each)[0]}" for each in others if not each.is_subsection) or "None.",
        f"`make bench-results` generates this page from [{file.name}]({file.name}).",
    ]
    return "\n\n".join(filter(None, paragraphs)) + "\n"


def _format_opening(headline: Section) -> str:
    """Return the sentences that open the page."""
    own, vault = (headline.find_row(workload=_MIX, server=server) for server in _SERVERS)
    own_writes, vault_writes = (headline.find_row(workload=_WRITES, server=server) for server in _SERVERS)
    saturated, light, writes = (find_ratios(headline, name) for name in (_MIX, _LIGHT_MIX, _WRITES))
    version = re.search(r"with vault (\d+\.\d+)", headline.text)
    if not all((own, vault, own_writes, vault_writes, saturated, light, writes)) or version is None:
        return "The headline figures beside Vault have not been measured."
    return (
        "Saturated with 96% reads, 2% logins and 2% writes, three nodes served"
        f" **{own['per second']} requests a second** (p95 {_round(own['p95 ms'])} ms), and three Vault {version[1]}"
        f" nodes {vault['per second']} (p95 {_round(vault['p95 ms'])} ms).\n"
        f"Holdfast used {saturated[0]} of Vault's CPU time per request when saturated, and {light[0]} with that mix at"
        " 100 requests a second.\n"
        f"At 200 writes a second it used {writes[0]}, and its p95 was {_round(own_writes['p95 ms'])} ms"
        f" (Vault: {_round(vault_writes['p95 ms'])} ms)."
    )


def _require_figures(headline: Section, headline_targets: Sequence[targets.Target]) -> None:
    """Raise MeasurementsError if a workload has a verdict or a ratio, but lacks the figures that the page shows."""
    for target in headline_targets:
        verdict = headline.find_row(measure=target.name).get("")
        has_ratio = bool(find_ratios(headline, target.workload))
        if has_ratio and verdict is None:
            raise MeasurementsError(f'"{headline.title}" has no verdict on "{target.name}"')
        if verdict not in (targets.MET, targets.MISSED):
            continue
        columns = {"CPU µs", "per second", "round s", *(() if target.workload == _IDLE else ("p95 ms",))}
        for server in _SERVERS if target.beside else _SERVERS[:1]:
            if not columns <= headline.find_row(workload=target.workload, server=server).keys():
                raise MeasurementsError(f'"{headline.title}" lacks figures of {target.workload} on {server}')
        if target.beside and not has_ratio:
            raise MeasurementsError(f'"{headline.title}" lacks the ratio of {target.workload}')


def _describe_requests(headline: Section, workload: str) -> list[str]:
    rows = [headline.find_row(workload=workload, server=server) for server in _SERVERS]
    rates = [row["per second"] if row else "-" for row in rows]
    latencies = [_round(row["p95 ms"]) if row and row.get("p95 ms", "-") != "-" else "-" for row in rows]
    return [LABELS[workload], *rates, *latencies]


def _describe_cpu(headline: Section, workload: str) -> list[str]:
    def describe(row: Row) -> str:
        if row.get("CPU µs", "-") == "-":
            return "-"
        cpu_s = _parse_number(row["CPU µs"]) / 1e6
        if workload == _IDLE:  # an operation is a whole round
            return f"{cpu_s / max(0.1, _parse_number(row['round s'])):.1%} of a core"
        return f"{cpu_s * 1000:,.0f} ms"

    rows = [headline.find_row(workload=workload, server=server) for server in _SERVERS]
    return [f"CPU time of {LABELS[workload]}", *map(describe, rows)]


def _describe_memory(headline: Section) -> list[str]:
    rows = [row for row in headline.rows() if report.MEMORY in row]
    used = {row["server"]: f"{row[report.MEMORY]} MiB" for row in rows}
    return ["highest memory of three nodes, without mapped files", *(used.get(server, "-") for server in _SERVERS)]


def _judge(headline: Section, workload: str, all_targets: Sequence[targets.Target]) -> list[str]:
    """Return a workload's ratio of CPU time, and its targets with their verdicts."""
    ratios = find_ratios(headline, workload)
    verdicts = []
    for target in all_targets:
        if target.workload == workload:
            row = headline.find_row(measure=target.name)
            verdict = {targets.MET: "met", targets.MISSED: "**missed**"}.get(row.get("", ""), targets.NOT_MEASURED)
            verdicts.append(f"{_describe_limit(target)}: {verdict}")
    return [f"{ratios[0]} ({ratios[1]}, {ratios[2]})" if ratios else "-", "; ".join(verdicts)]


def _describe_limit(target: targets.Target) -> str:
    if target.beside:
        return f"ratio {target.beside['vault']:g}"
    return f"p95 {target.at_most:g} ms" if target.at_least is None else f"{target.at_least:,g} a second"


def find_ratios(headline: Section, workload: str) -> list[str]:
    """Return the median, lowest and highest ratio to Vault's CPU time, or nothing."""
    cell = _find_pair(headline, workload).get(report.RATIO, "-")
    if cell == "-":
        return []
    found = re.fullmatch(r"\*\*(.+)\*\* \((.+), (.+)\)", cell)
    if found is None:
        raise MeasurementsError(f'"{cell}" is not a ratio with its range')
    return [f"{_parse_number(ratio):.2f}" for ratio in found.groups()]


def _find_pair(section: Section, workload: str) -> Row:
    return section.find_row(**{report.PAIR: workload + _BESIDE_VAULT})


def _format_total_ratio(pair: Row) -> str:
    cell = pair.get(report.TOTAL_RATIO, "-")
    return cell if cell == "-" else f"{_parse_number(cell):.2f}"


def _list_vault_wins(section: Section) -> list[tuple[str, str]]:
    """Return each workload that Vault wins, with the figures. This includes wins that only background work causes."""
    wins = section.vault_wins
    for pair in section.rows():
        name = pair.get(report.PAIR, "")
        total = _format_total_ratio(pair)
        if name.endswith(_BESIDE_VAULT) and total != "-" and float(total) > 1:
            workload = name.removesuffix(_BESIDE_VAULT)
            if not any(won == workload and "CPU time" in figures for won, figures in wins):
                wins.append((workload, "CPU time with periodic work"))
    return [(_label(workload), figures) for workload, figures in wins]


def _describe_vault_wins(section: Section) -> Iterator[list[str]]:
    """Yield the name and figures of each win, with its target if Holdfast also missed one."""
    missed = {row["measure"]: row.get("target", "") for row in section.rows() if _is_missed(row)}
    for name, figures in _list_vault_wins(section):
        yield [name, f"{figures} (target: {missed[name]}, **missed**)" if name in missed else figures]


def _list_conditions(headline: Section) -> Iterator[str]:
    """Yield the lines between the section's method and its first table."""
    opening = headline.text.partition("\n|")[0]
    for line in opening[max(0, opening.find("Written by")) :].splitlines():
        if line:
            yield re.sub(r"^Written by `[^`]+`:", "The fleet has", line)


def _label(workload: str) -> str:
    label = (LABELS | _OTHER_LABELS).get(workload)
    return label or (WORKLOADS[workload].summary if workload in WORKLOADS else workload)


def _is_missed(row: Row) -> bool:
    """Return whether the row has a target that was not met. An unknown verdict must not pass for a met one."""
    if "measure" not in row or row.get("target") == "":
        return False
    heading, verdict = [*row.items()][-1]
    if heading in ("", "result") and not verdict.startswith((*_NOT_MET, targets.MET, "pass")):
        raise MeasurementsError(f'"{row["measure"]}" has the unknown verdict "{verdict}"')
    return verdict.startswith(_NOT_MET)


def _describe_miss(row: Row) -> list[str]:
    measured = row.get("measured") or row.get("Holdfast") or row.get("holdfast")
    if measured is None or "target" not in row:
        raise MeasurementsError(f'"{row["measure"]}" lacks its target or its measured value')
    if [*row.values()][-1] == targets.NOT_MEASURED:
        measured = targets.NOT_MEASURED
    elif row.get("baseline") == "vault":
        measured += " of Vault's"
    elif row.get("baseline", "").startswith("holdfast@"):
        measured += f" of {row['baseline'].removeprefix('holdfast@')}'s"
    elif vault := next((cell for heading, cell in row.items() if heading.lower().startswith("vault")), ""):
        measured += f"; Vault: {vault}"
    return [row["measure"], row["target"], measured]


def _tabulate(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    listed = list(rows)
    return results_page.format_table(headings, listed) if listed else "None."


def _parse_number(text: str) -> float:
    if not re.fullmatch(r"\d[\d,]*(\.\d+)?", text):
        raise MeasurementsError(f'"{text}" is not a number')
    return float(text.replace(",", ""))


def _round(text: str) -> str:
    return f"{_parse_number(text):,.0f}"
