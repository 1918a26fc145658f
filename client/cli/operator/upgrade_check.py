"""`holdfast operator upgrade-check`: what an upgrade to this release would change for a running cluster."""

import json
import subprocess
import sys
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict
from typing import Any

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.commands.server import find_holdfastd
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.input.text import input_line
from holdfast.client.cli.output.formats import plain
from holdfast.client.config import checked_token
from holdfast.client.local_errors import LocalError
from holdfast.client.upgrade.report import Report, check_upgrade
from holdfast.client.upgrade.survey import Survey

_EXIT_CODES = {"pass": 0, "fail": 1, "incomplete": 2}
_CONCLUSIONS = {
    "pass": "Nothing that was checked would stop a node from serving.",
    "fail": "Do not upgrade yet: a node or a mount would stop serving.",
    "incomplete": "A required check is incomplete, so a node might stop serving.",
}


@click.command("upgrade-check", cls=Command, context_settings=SETTINGS)
@click.option("--config", type=click.Path(), metavar="FILE", help="The configuration of the node on this host.")
@click.option("--ask", is_flag=True, help="Prompt for the token without echo, or read it from piped standard input.")
@pass_app
def upgrade_check(app: App, config: str | None, *, ask: bool) -> None:
    """Check a running cluster before you upgrade it to this release.

    Names the stored objects and settings that this release treats differently, in all namespaces, and lists what could
    not be checked. It changes nothing. Run it from the new installation on each node, with the node's user and
    environment. Under sudo, use -ask: sudo logs the arguments and the variables that it is given.

    The exit code is 1 if a node or a mount would stop serving, 2 if that could not be checked, and otherwise 0.

    \b
    Examples:
      holdfast operator upgrade-check -config=/etc/holdfast/node.yaml
      sudo -u holdfast holdfast operator upgrade-check -ask -config=/etc/holdfast/node.yaml
    """
    overrides = {"token": _ask_for_token(app)} if ask else {}
    with app.quiet_client(namespace="", **overrides) as client:
        report = check_upgrade(Survey(client, review, config))
    app.show({"verdict": report.verdict, **asdict(report)}, lambda: _format(report))
    click.get_current_context().exit(_EXIT_CODES[report.verdict])


def _ask_for_token(app: App) -> str:
    """Return the token from the prompt or the pipe. Raises LocalError if it is empty, so no other token is used."""
    if "token" in app.settings:
        raise LocalError("specify -ask or -token, not both.", field="-ask")
    token = hidden("Token (will be hidden): ") if sys.stdin.isatty() else input_line()
    if not token.strip():
        raise LocalError("-ask got no token. Enter one at the prompt, or pipe it to the command.", field="-ask")
    return checked_token(token)


def review(arguments: Sequence[str], document: object) -> dict[str, Any]:
    """Run `holdfastd upgrade-review`, and return its result."""
    command = [find_holdfastd(), "upgrade-review", *arguments]
    process = subprocess.run(command, input=json.dumps(document), capture_output=True, text=True, check=False)  # noqa: S603
    if process.returncode:
        reason = process.stderr.strip().rpartition("\n")[2]
        raise LocalError(f"holdfastd exited with code {process.returncode}: {reason}")
    return dict(json.loads(process.stdout.splitlines()[-1]))  # a plugin may print when it is imported


def _format(report: Report) -> str:
    lines = []
    gaps: dict[str, list[str]] = defaultdict(list)
    for result in report.results:
        if objects := [*result.outages, *result.affected]:
            lines.append(f"{'fail' if result.outages else 'warn'}  {result.area}")
            lines += [f"      {plain(name)}" for name in objects]
            lines += [f"      -> {result.advice}", ""]
        for gap in result.not_checked:
            gaps[gap].append(result.area + (" (required)" if result.is_required else ""))
    for gap, areas in gaps.items():
        lines += [f"Not checked: {plain(gap)}", f"      {', '.join(areas)}"]
    return "\n".join([*lines, _CONCLUSIONS[report.verdict]])
