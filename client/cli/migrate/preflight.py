"""`holdfast migrate preflight`: checks a new cluster and the cutover's arguments while Vault still serves."""

from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.migrate import snapshot_access, verification
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option, one_line
from holdfast.client.cli.migrate.termination import Terminated, raising_on_termination
from holdfast.client.cli.output.formats import table
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.migration.preflight.attempts import Attempt
    from holdfast.client.migration.preflight.targets import Target
    from holdfast.client.migration.preflight.way_back import WayBack
    from holdfast.common.migration.findings import Finding

EXIT_NOT_PASSED = 3

_PASSED = "Passed. Cut over with the same variables, key options and -accepted."
_PASSED_IN_PART = "Passed in part: without the server package, Vault was not compared and no rollback was planned."
_REPLACE_DEVICES = (
    "The import would fail to enable an audit device, and -accepted does not cover that. Correct its destination, or"
    " run `holdfast audit enable` with the same path and other options."
)
_NOT_PASSED = "Not passed. If Vault's configuration has changed since the snapshot, run this again with a new one."


@dataclass(frozen=True, kw_only=True)
class _Outcome:
    """The results of all checks."""

    nodes: Sequence[str]
    targets: Sequence[Target]
    attempts: Sequence[Attempt]
    findings: Sequence[Finding]
    """Those of the import."""
    differences: Sequence[Finding]
    unusable_devices: Sequence[Finding]
    """They cannot be accepted, because the import would still fail to enable them."""
    way_back: WayBack | None = None
    """None if no throwaway node can run here."""


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@snapshot_access.key_options
@accepted_option
@click.option(
    "--skip",
    multiple=True,
    metavar="NAME",
    help="Do not try this connection, audit device or plugin, such as database/config/old. Can be repeated.",
)
@pass_app
def preflight(
    app: App,
    file: Path,
    key_files: Sequence[Path],
    seal_config: Path | None,
    accepted: Path | None,
    skip: Sequence[str],
) -> int:
    """Check a new cluster before the cutover, while Vault still serves.

    FILE is a new snapshot of Vault. The command imports it into a throwaway local node, compares that node with Vault
    as the cutover will, and prints what a rollback would lose. These steps need the server package.

    Each node of the cluster connects to each database, directory and issuer, opens each audit device, and completes
    each plugin's handshake. An account is tried from one node at a time, and never again in this run once it was
    rejected. Nothing is written to Vault, to its audit logs or to the cluster, and no plugin is initialized.

    Use the variables, key options and -accepted that you will use for `migrate vault-snapshot -verify`. They are
    checked in the same way.

    \b
    Exit codes:
      0  every check passed, or is accepted
      1  the file, the keys, a variable or a flag is invalid
      2  the cluster cannot import, or it or Vault is unavailable
      3  a check failed (see the report)

    \b
    Examples:
      holdfast migrate preflight -accepted=accepted.txt vault.snap
      holdfast migrate preflight -seal-config=/etc/vault.d/vault.hcl -skip=database/config/old vault.snap
    """
    snapshot_access.check_prerequisites(key_files, seal_config)
    acceptance = Acceptance(accepted)
    try:
        with raising_on_termination():
            outcome = _run_checks(app, file, key_files, seal_config, skip)
    except Terminated as ended:
        return -int(ended.args[0])
    problems = acceptance.select_findings(outcome.findings) + acceptance.select_differences(outcome.differences)
    problems += outcome.unusable_devices
    fields, paragraphs = acceptance.describe()
    way_back = outcome.way_back
    facts = {
        "passed": not problems,
        "compared": way_back is not None,
        "attempts": [attempt._asdict() for attempt in outcome.attempts],
        "skipped": [
            {"kind": one.kind, "name": one.name, "reason": one.skipped} for one in outcome.targets if one.skipped
        ],
        "findings": [{**finding.as_json(), "values": list(finding.examples)} for finding in problems],
        "rollback": way_back and way_back.as_json(),
    }
    parts = (
        _format_targets(outcome.targets, outcome.attempts, len(outcome.nodes)),
        _format_way_back(way_back) if way_back else "",
        verification.format_differences("Problems", problems),
        *paragraphs,
        _REPLACE_DEVICES if outcome.unusable_devices else "",
        _NOT_PASSED if problems else _PASSED if way_back else _PASSED_IN_PART,
    )
    app.show(facts | fields, lambda: "\n\n".join(filter(None, parts)))
    return EXIT_NOT_PASSED if problems else 0


def _run_checks(
    app: App, file: Path, key_files: Sequence[Path], seal_config: Path | None, skip: Sequence[str]
) -> _Outcome:
    from holdfast.client.cli.migrate import sources
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.preflight.attempts import read_nodes, select_targets, to_findings, try_targets
    from holdfast.client.migration.preflight.targets import AUDIT_DEVICE, plan_preflight
    from holdfast.client.migration.preflight.trial import stand_in, try_cutover
    from holdfast.client.migration.preflight.way_back import plan_way_back
    from holdfast.client.migration.snapshot import importer

    line = ProgressLine()
    holdfastd = _find_server(app)
    with ExitStack() as stack:
        stack.callback(line.end)
        stream = stack.enter_context(snapshot_access.open_file(file))
        client = stack.enter_context(snapshot_access.connect(app))
        catalog = importer.check_cluster(client)
        nodes = read_nodes(client)
        vault = stack.enter_context(verification.connect_to_vault(app, "", line))
        barrier = stack.enter_context(snapshot_access.unlock(app, stream, key_files, seal_config, line))
        consul = stack.enter_context(sources.connect_to_consul(app, barrier, line.print_message))
        line.print_message("Translating the snapshot")
        plan, targets = plan_preflight(barrier, catalog)
        targets = select_targets(client, _mark_skipped(targets, skip))
        line.print_message("Trying the connections, audit devices and plugins")
        attempts = try_targets(client, nodes, targets)
        failures = to_findings(attempts)
        outcome = _Outcome(
            nodes=nodes,
            targets=targets,
            attempts=attempts,
            findings=plan.findings,
            differences=[item for item in failures if item.kind != AUDIT_DEVICE],
            unusable_devices=[item for item in failures if item.kind == AUDIT_DEVICE],
        )
        if holdfastd is None:
            return outcome
        node = stack.enter_context(stand_in(holdfastd, client))
        trial = try_cutover(
            barrier, plan, cluster=client, node=node.client, vault=vault, consul=consul, progress=line.print_message
        )
        line.print_message("Planning a rollback")
        environment = {**app.environment, "VAULT_TOKEN": sources.find_vault_token(app)}
        return replace(
            outcome,
            findings=trial.findings,
            differences=[*outcome.differences, *trial.verification.differences],
            way_back=plan_way_back(holdfastd, node, environment),
        )


def _find_server(app: App) -> str | None:
    try:
        return find_holdfastd()
    except LocalError as error:
        app.caution(f"Vault will not be compared, so the cutover may find more: {error.message}")
        return None


def _format_way_back(way_back: WayBack) -> str:
    from holdfast.client.cli.migrate.output import LINES_MAX

    if way_back.obstacle:
        return f"A rollback would not run: {one_line(way_back.obstacle)}"
    text = verification.format_differences("A rollback would lose", way_back.losses)
    if not way_back.changes:
        return text
    lines = (one_line("  {action} {kind} {name}".format_map(item)) for item in way_back.changes[:LINES_MAX])
    return "\n".join((text, "", f"A rollback would write, even without changes: {len(way_back.changes):,}", *lines))


def _mark_skipped(targets: Sequence[Target], names: Sequence[str]) -> list[Target]:
    if unknown := sorted(set(names) - {target.name for target in targets}):  # the account that was meant would be tried
        message = f"the snapshot has no connection, audit device or plugin {unknown[0]}: correct -skip."
        raise LocalError(message, field="skip")
    return [replace(target, skipped="-skip names it") if target.name in names else target for target in targets]


def _format_targets(targets: Sequence[Target], attempts: Sequence[Attempt], nodes: int) -> str:
    from holdfast.client.migration.preflight.attempts import PASSED

    passed = Counter(attempt.name for attempt in attempts if attempt.outcome == PASSED)
    rows = []
    for target in targets:
        result = f"skipped: {target.skipped}" if target.skipped else f"passed on {passed[target.name]} of {nodes} nodes"
        rows.append((target.kind, one_line(target.name), result))
    return table(("Kind", "Name", "Result"), sorted(rows)) if rows else "No mount uses an external system or a plugin."
