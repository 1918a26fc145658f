"""`holdfast migrate preflight`: checks a new cluster and the cutover's arguments while Vault still serves."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.migrate import cutover, snapshot
from holdfast.client.cli.migrate.acceptance import Acceptance, accepted_option, one_line
from holdfast.client.cli.output import table
from holdfast.client.local_errors import LocalError

if TYPE_CHECKING:
    from holdfast.client.migration.preflight.attempts import Attempt
    from holdfast.client.migration.preflight.targets import Target

EXIT_NOT_PASSED = 3

_PASSED = "Passed. Cut over with the same variables, key options and -accepted."


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("file", type=click.Path(path_type=Path))
@snapshot.key_options
@accepted_option
@click.option(
    "--skip",
    multiple=True,
    metavar="NAME",
    help="Do not try this connection or plugin, such as database/config/old. Can be repeated.",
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

    FILE is a recent snapshot of Vault. Each node connects to each database, directory and issuer in it, and completes
    each plugin's handshake. Nothing is changed, and no plugin is initialized. An account is tried from one node at a
    time, and never again in this run once it was rejected.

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
    snapshot.check_prerequisites(key_files, seal_config)
    from holdfast.client.cli.migrate import sources
    from holdfast.client.cli.progress import ProgressLine
    from holdfast.client.migration.preflight.attempts import read_nodes, to_findings, try_targets
    from holdfast.client.migration.preflight.targets import plan_preflight
    from holdfast.client.migration.snapshot import importer

    line = ProgressLine()
    acceptance = Acceptance(accepted)
    with ExitStack() as stack:
        stack.callback(line.end)
        stream = stack.enter_context(snapshot.open_file(file))
        client = stack.enter_context(snapshot.connect(app))
        catalog = importer.check_cluster(client)
        nodes = read_nodes(client)
        stack.enter_context(cutover.connect_to_vault(app, "", line))
        barrier = stack.enter_context(snapshot.unlock(app, stream, key_files, seal_config, line))
        stack.enter_context(sources.connect_to_consul(app, barrier, line.print_message))
        line.print_message("Translating the snapshot")
        plan, targets = plan_preflight(barrier, catalog)
        targets = _mark_skipped(targets, skip)
        line.print_message("Trying the connections and plugins")
        attempts = try_targets(client, nodes, targets)
    problems = acceptance.select_findings(plan.findings) + acceptance.select_differences(to_findings(attempts))
    fields, paragraphs = acceptance.describe()
    facts = {
        "passed": not problems,
        "attempts": [attempt._asdict() for attempt in attempts],
        "skipped": [{"kind": one.kind, "name": one.name, "reason": one.skipped} for one in targets if one.skipped],
        "findings": [finding.as_json() for finding in problems],
    }
    parts = (
        _format_targets(targets, attempts, len(nodes)),
        *(paragraphs or [cutover.format_differences("Problems", problems)]),
        "Not passed." if problems else _PASSED,
    )
    app.show(facts | fields, lambda: "\n\n".join(filter(None, parts)))
    return EXIT_NOT_PASSED if problems else 0


def _mark_skipped(targets: Sequence[Target], names: Sequence[str]) -> list[Target]:
    if unknown := sorted(set(names) - {target.name for target in targets}):  # the account that was meant would be tried
        raise LocalError(f"the snapshot has no connection or plugin {unknown[0]}: correct -skip.", field="skip")
    return [replace(target, skipped="-skip names it") if target.name in names else target for target in targets]


def _format_targets(targets: Sequence[Target], attempts: Sequence[Attempt], nodes: int) -> str:
    from holdfast.client.migration.preflight.attempts import PASSED

    passed = Counter(attempt.name for attempt in attempts if attempt.outcome == PASSED)
    rows = []
    for target in targets:
        result = f"skipped: {target.skipped}" if target.skipped else f"passed on {passed[target.name]} of {nodes} nodes"
        rows.append((target.kind, one_line(target.name), result))
    return table(("Kind", "Name", "Result"), sorted(rows)) if rows else "No mount uses an external system or a plugin."
