"""Runs the checks of a rehearsal in order, and converts their results into findings."""

import time
from collections import Counter
from collections.abc import Callable, Generator, Iterator, Sequence
from pathlib import Path

from holdfast.client.migration import accepted
from holdfast.client.migration.rehearsal import logs
from holdfast.client.migration.rehearsal.coverage import Coverage
from holdfast.client.migration.rehearsal.execution.run import EXECUTION, execute
from holdfast.client.migration.rehearsal.node import ThrowawayNode
from holdfast.client.migration.rehearsal.renewals import RENEWALS, check_renewals
from holdfast.client.migration.rehearsal.report import Check, Report
from holdfast.client.migration.rehearsal.setup_checks import (
    CONFIGURATION,
    MOUNTS,
    check_configuration,
    check_mounts,
    is_locked,
)
from holdfast.client.migration.rehearsal.templates import TEMPLATES, check_templates
from holdfast.client.migration.rehearsal.version_checks import VERSION, check_version
from holdfast.client.migration.snapshot import importer
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.client.migration.snapshot.layout import Namespace, read_namespaces, read_version
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.seals import SealConfig
from holdfast.client.migration.snapshot.translators.catalog import FILE_KIND
from holdfast.client.migration.snapshot.translators.oidc import read_api_addr
from holdfast.client.migration.verification.checks import verify_snapshot
from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.notes import STRICTER_THAN_VAULT
from holdfast.proto.errors import FailedPrecondition

IMPORT, VERIFICATION = "import", "verification"

_CONCURRENCY = 4

_IMPORT_FIXES = {
    Severity.NOTE: "",
    Severity.LEFT_OUT: "It is not imported. Correct it in Vault, or create it in Holdfast after the cutover.",
    Severity.WITHHELD: "Access is denied instead. Correct it in Vault, or rewrite it in Holdfast after the import.",
}

_Check = Generator[Finding, None, str]
"""Yields its findings, and returns a summary."""


def rehearse(
    barrier: Barrier,
    node: ThrowawayNode,
    audit_logs: Sequence[Path],
    accepted_ids: frozenset[str],
    progress: importer.Progress,
) -> Report:
    """Import a snapshot into an empty node, and compare that node with Vault."""
    report = Report(barrier.archive.digest, barrier.archive.raft_index, accepted_ids)

    def run(name: str, check: _Check) -> None:
        progress(f"Checking: {name}")
        started = time.monotonic()
        try:
            while True:
                report.add([next(check)])
        except StopIteration as end:
            report.checks.append(Check(name, end.value, time.monotonic() - started))

    run(CONFIGURATION, _check_configuration(barrier, node))
    run(IMPORT, _import(barrier, node, progress))
    if report.select(Severity.FAILED):
        return report
    namespaces = read_namespaces(Records.open(barrier))
    run(VERIFICATION, _verify(barrier, node, progress))
    run(MOUNTS, _counting(lambda counts: check_mounts(namespaces, counts)))
    unlocked = [namespace for namespace in namespaces if not is_locked(namespace, namespaces)]
    run(RENEWALS, _counting(lambda counts: check_renewals(node.client, unlocked, counts)))
    coverage = Coverage()
    run(logs.REPLAY, logs.check_logs(node.client, audit_logs, progress, coverage, node.limits))
    run(VERSION, _check_version(namespaces, coverage))
    # The remaining checks write to the node.
    run(TEMPLATES, _counting(lambda counts: check_templates(node.client, unlocked, counts)))
    system = node.system._replace(api_addr=read_api_addr(namespaces[0].records))
    run(EXECUTION, execute(node.api, system, unlocked, coverage))
    report.applications = coverage.list_applications()
    report.roles = coverage.roles
    return report


def _counting(check: Callable[[Counter[str]], Iterator[Finding]]) -> _Check:
    counts: Counter[str] = Counter()
    yield from check(counts)
    return ", ".join(f"{noun}: {count:,}" for noun, count in counts.items())


def _check_configuration(barrier: Barrier, node: ThrowawayNode) -> _Check:
    seal_type = SealConfig.read(barrier.archive).type
    yield from check_configuration(node, seal_type)
    file = "the file was checked" if node.has_vault_config else "no file was given"
    return f"the {seal_type} seal decrypts the snapshot; {file}"


def _check_version(namespaces: Sequence[Namespace], coverage: Coverage) -> _Check:
    version = read_version(namespaces[0].records)
    yield from check_version(version, namespaces, coverage)
    return str(version)


def _import(barrier: Barrier, node: ThrowawayNode, progress: importer.Progress) -> _Check:
    try:
        plan = importer.plan_import(barrier, progress, importer.read_catalog(node.client))
        importer.begin_import(node.client, barrier)
        result = importer.run_import(node.client, barrier, plan, _CONCURRENCY, progress)
    except (SnapshotError, FailedPrecondition) as error:
        fix = "Correct it in Vault, and rehearse with a new snapshot."
        yield Finding(Severity.FAILED, IMPORT, "snapshot", error.message, accepted.make_id(IMPORT, error.message), fix)
        return "stopped"
    # Without the plugins' files, `check_mounts` reports what uses them.
    yield from (
        _from_import(finding) for finding in result.findings if node.has_plugin_files or finding.kind != FILE_KIND
    )
    return f"objects: {result.imported.total():,}"


def _from_import(finding: Finding) -> Finding:
    is_note = finding.severity is Severity.NOTE and not finding.reason.startswith(STRICTER_THAN_VAULT)
    level = Severity.NOTE if is_note else Severity.DIFFERENT
    name = accepted.stable_name(finding)
    subject, fix = f"{finding.kind} {name}".strip(), _IMPORT_FIXES[finding.severity]
    examples = () if name == finding.name else (finding.name,)
    return Finding(level, IMPORT, subject, finding.reason, accepted.finding_id(finding), fix, 1, examples)


def _verify(barrier: Barrier, node: ThrowawayNode, progress: importer.Progress) -> _Check:
    result = verify_snapshot(barrier, node.client, progress=lambda done: progress(f"Compared {done:,} objects"))
    fix = "The import's report does not explain this. Read the object in Vault, and write it again after the cutover."
    for item in result.differences:
        subject = f"{item.kind} {item.name}"
        yield Finding(Severity.DIFFERENT, VERIFICATION, subject, item.reason, accepted.difference_id(item), fix)
    return f"objects compared with the snapshot: {result.compared.total():,}"
