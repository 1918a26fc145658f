"""Runs the checks of `holdfastd diagnose` concurrently and formats their findings."""

import json
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from holdfast.server.config import ConfigError
from holdfast.server.config_file import load
from holdfast.server.diagnose.certificates import check_certificates
from holdfast.server.diagnose.cluster import (
    check_clocks,
    check_declared_seals,
    check_drill,
    check_import,
    check_replication,
    check_seals,
    check_service,
    check_settings,
)
from holdfast.server.diagnose.data_folder import check_data_folder
from holdfast.server.diagnose.finding import Check, Context, Finding, Result, failed, passed, warned
from holdfast.server.diagnose.host import check_host
from holdfast.server.diagnose.initialization import check_initialization
from holdfast.server.diagnose.libraries import check_libraries
from holdfast.server.diagnose.network import check_names, check_peers, check_ports
from holdfast.server.diagnose.plugins import check_plugins
from holdfast.server.diagnose.running_node import check_running_node

CHECKS: tuple[Check, ...] = (
    check_certificates,
    check_data_folder,
    check_names,
    check_ports,
    check_peers,
    check_running_node,
    check_initialization,
    check_seals,
    check_declared_seals,
    check_service,
    check_settings,
    check_clocks,
    check_replication,
    check_import,
    check_drill,
    check_libraries,
    check_plugins,
    check_host,
)
"""The check groups, in report order. Register a new group here."""

_AT_ONCE = 8


def diagnose(
    file: Path, *, now_s: Callable[[], float], extra: Sequence[Check] = (), timeout_s: float = 3.0
) -> list[Finding]:
    """Run all checks for the node that `file` configures. If the configuration is invalid, report only that.

    extra: additional checks, for example of auto-unseal providers.
    """
    warnings: list[str] = []
    try:
        config = load(file, warn=warnings.append)
    except ConfigError as error:
        return [failed("configuration", str(error), "correct the file: holdfastd --config FILE --check-config")]
    context = Context(config, now_s=now_s, timeout_s=timeout_s)
    with ThreadPoolExecutor(_AT_ONCE, thread_name_prefix="diagnose") as pool:
        groups = pool.map(lambda check: _run(check, context), (*CHECKS, *extra))
        return [
            passed("configuration", f"{file} is well-formed"),
            *(warned("configuration.setting", warning, "review the setting") for warning in warnings),
            *(finding for group in groups for finding in group),
        ]


def _run(check: Check, context: Context) -> list[Finding]:
    findings: list[Finding] = []
    try:
        findings.extend(check(context))
    except Exception as error:  # noqa: BLE001 - one check that breaks must not hide what the others found
        name = check.__name__.removeprefix("check_")
        findings.append(failed(name, f"the check itself failed: {type(error).__name__}", "report this as a bug"))
    return findings


def exit_code(findings: Sequence[Finding]) -> int:
    """Return 1 if any check failed, otherwise 0."""
    return int(any(finding.result is Result.FAIL for finding in findings))


def render(findings: Sequence[Finding], form: str) -> str:
    """Format the report. form: table, json or yaml."""
    if form == "table":
        return _table(findings)
    facts = {
        "result": max((f.result for f in findings), key=list(Result).index, default=Result.PASS).value,
        "findings": [
            {"check": f.check, "result": f.result.value, "detail": f.detail, "remedy": f.remedy or None}
            for f in findings
        ],
    }
    if form == "json":
        return json.dumps(facts, indent=2, ensure_ascii=False)
    return str(yaml.safe_dump(facts, sort_keys=False, allow_unicode=True)).rstrip("\n")


def _table(findings: Sequence[Finding]) -> str:
    """Format one line per finding, with its remedy on the next line."""
    width = max(len(finding.check) for finding in findings)
    lines = []
    for finding in findings:
        lines.append(f"{finding.result.value:<4}  {finding.check:<{width}}  {finding.detail}")
        if finding.remedy:
            lines.append(f"{'':<4}  {'':<{width}}  -> {finding.remedy}")
    counts = Counter(finding.result for finding in findings)
    lines += ["", ", ".join(f"{counts[result]} {result.value}" for result in Result)]
    return "\n".join(line.rstrip() for line in lines)
