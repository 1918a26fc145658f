"""`holdfast operator diagnose`: checks the cluster's stored configuration, or a host through `holdfastd diagnose`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.output import plain
from holdfast.client.cli.server import run_node
from holdfast.client.local_errors import LocalError


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--config", type=click.Path(), metavar="FILE", help="Check this host, given the node's node.yaml.")
@click.option("--prefix", default="", metavar="PATH", help="Check only the stored configuration below this path.")
@pass_app
def diagnose(app: App, config: str | None, prefix: str) -> None:
    """Check the cluster's stored configuration, or this host, for problems.

    Without -config, reports roles, policies and other stored configuration that is invalid or risky, in the namespace
    and its descendants. The token needs read and sudo on sys/diagnostics.

    With -config, checks the node's configuration file, certificates, data directory, DNS names, ports, peers, seals,
    clocks and resource limits. Run it as the node's user, before the first start or while the node runs.

    Each problem comes with a suggested fix. The exit code is 1 if a check fails, and 0 if there are only warnings.

    \b
    Examples:
      holdfast operator diagnose
      holdfast operator diagnose -prefix=auth/
      holdfast operator diagnose -config=/etc/holdfast/node.yaml -format=json
    """
    if config and prefix:
        raise LocalError("-prefix selects stored configuration, which is checked only without -config.")
    if config:
        run_node(["diagnose", "--config", config, "--format", app.format.value])
    else:
        with app.client() as client:
            report = client.logical.read("sys/diagnostics", {"prefix": prefix}).data or {}
        app.show(report, lambda: _table(report["findings"]))
        if any(finding["result"] == "fail" for finding in report["findings"]):
            click.get_current_context().exit(1)


def _table(findings: Sequence[Mapping[str, str]]) -> str:
    """Format each finding as its path, its problem and its remedy."""
    if not findings:
        return "No problems were found in the stored configuration."
    lines = []
    for finding in findings:
        lines += [
            f"{finding['result']}  {plain(finding['path'])}",
            f"      {plain(finding['problem'])}",
            f"      -> {plain(finding['remedy'])}",
        ]
    failures = sum(finding["result"] == "fail" for finding in findings)
    return "\n".join([*lines, "", f"{len(findings) - failures} warn, {failures} fail"])
