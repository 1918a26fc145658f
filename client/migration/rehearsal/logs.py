"""Replays Vault's audit logs, and converts the result into findings."""

from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.client.migration.accepted import make_id
from holdfast.client.migration.rehearsal.coverage import EXTERNAL, Coverage
from holdfast.client.migration.rehearsal.report import EXAMPLES_MAX
from holdfast.client.migration.replay.inventory import read_inventory
from holdfast.client.migration.replay.report import Report
from holdfast.client.migration.replay.run import replay
from holdfast.client.migration.replay.sizes import SizeLimits
from holdfast.client.sync import Client
from holdfast.common.migration.findings import Finding, Severity

REPLAY = "replay"

_PROBLEMS = {
    "denied": "Vault allowed {}, and Holdfast would deny it",
    "unsupported": "Vault served {}, and Holdfast would not",
    "allowed": "Vault denied {}, and Holdfast would allow it",
    "unknown": "the result of {} is unknown",
}
_BATCH = "it uses batch tokens, which Holdfast denies from the switch until it logs in again"
_BATCH_FIX = "Make sure that it logs in again after a 403, or give it service tokens before the cutover."
_LONGER_LOG = "Add logs of a period in which they were used, or test their clients."


def check_logs(
    client: Client,
    files: Sequence[Path],
    progress: Callable[[str], None],
    coverage: Coverage,
    limits: SizeLimits | None,
) -> Generator[Finding, None, str]:
    """Yield the requests that Holdfast would decide otherwise, and what the logs do not show. Return a summary."""
    inventory = read_inventory(client)
    inventory.limits = limits
    methods = tuple(path for path, kind in inventory.mounts.items() if kind.startswith("auth/"))
    coverage.roles.update(dict.fromkeys(inventory.roles, EXTERNAL))
    coverage.logins.update(role for role in inventory.roles if role.startswith(methods))
    if not files:
        problem = "no audit log was given, so the requests of your applications were not checked"
        yield _gap("requests", problem, "Pass Vault's audit logs after the snapshot.")
        return "no log was given"
    try:
        result = replay(client, files, progress, inventory=inventory, observe=coverage.observe)
    except LocalError as error:  # the other checks' results have cost a key ceremony
        yield _unusable(error.message)
        return "stopped"
    for item in result.findings:
        level = Severity.UNVERIFIED if item.kind == "unknown" else Severity.DIFFERENT
        request = f"{item.operation} on {item.route}" if item.route else item.operation
        if not item.route.startswith(item.mount):
            request += f" in {item.mount}"
        problem = f"{_PROBLEMS[item.kind].format(request)}: {item.detail}"
        examples = item.paths[:EXAMPLES_MAX]
        yield Finding(
            level, REPLAY, item.application, problem, make_id(REPLAY, item.key), item.fix, item.requests, examples
        )
    yield from _find_gaps(result)
    period = f", from {result.first_time} to {result.last_time}" if result.requests else ""
    return f"requests: {result.requests:,}, authorized as in Vault: {result.same:,}{period}"


def _find_gaps(result: Report) -> Iterator[Finding]:
    if result.defect:  # a wrong file must not lead to the verdict "ready"
        yield _unusable(result.defect)
    for name in result.batch_applications:
        yield Finding(Severity.DIFFERENT, REPLAY, name, _BATCH, make_id(REPLAY, name, _BATCH), _BATCH_FIX)
    if result.unreadable_count:
        lines = [f"{item.file}, line {item.line}: {item.reason}" for item in result.unreadable[:EXAMPLES_MAX]]
        fix = "Their requests were not replayed. Check how the log was collected."
        yield _gap("audit log", "some lines cannot be read", fix, lines, result.unreadable_count)
    for subject, names in (("mounts", result.uncovered_mounts), ("roles", result.uncovered_roles)):
        if names:
            yield _gap(subject, "the logs contain no request for them", _LONGER_LOG, names, len(names))


def _unusable(problem: str) -> Finding:
    fix = "Rehearse again with a usable log, or without one."
    return Finding(Severity.DIFFERENT, REPLAY, "audit log", problem, make_id(REPLAY, problem), fix)


def _gap(subject: str, problem: str, fix: str, examples: Sequence[str] = (), count: int = 1) -> Finding:
    return Finding(
        Severity.UNVERIFIED, REPLAY, subject, problem, make_id(REPLAY, subject, problem), fix, count, tuple(examples)
    )
