"""`holdfast operator diagnose`: checks the cluster's stored configuration, or a host through `holdfastd diagnose`."""

import time
from collections.abc import Mapping, Sequence

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.server import run_node
from holdfast.client.cli.groups import SETTINGS, Command
from holdfast.client.cli.operator.production import Cluster, Verdict, check_production
from holdfast.client.cli.output.formats import plain
from holdfast.client.local_errors import LocalError


@click.command(cls=Command, context_settings=SETTINGS)
@click.option("--config", type=click.Path(), metavar="FILE", help="Check this host, given the node's node.yaml.")
@click.option("--prefix", default="", metavar="PATH", help="Check only the stored configuration below this path.")
@click.option("--production", is_flag=True, help="Also check the items of the production checklist.")
@pass_app
def diagnose(app: App, config: str | None, prefix: str, *, production: bool) -> None:
    """Check the cluster's stored configuration, or this host, for problems.

    Without -config, reports roles, policies and other stored configuration that is invalid or risky, in the namespace
    and its descendants, and each member that lacks a driver, a plugin or an HSM key for it. The token needs read and
    sudo on sys/diagnostics.

    With -config, checks the node's configuration file, certificates, data directory, DNS names, ports, peers, seals,
    clocks and resource limits. Run it as the node's user, before the first start or while the node runs.

    -production adds the cluster's or the node's items of docs/operations/production-checklist.md.

    Each problem comes with a suggested fix. The exit code is 1 if a check fails, and 0 if there are only warnings.

    \b
    Examples:
      holdfast operator diagnose
      holdfast operator diagnose -prefix=auth/
      holdfast operator diagnose -production
      holdfast operator diagnose -config=/etc/holdfast/node.yaml -format=json
    """
    if config and prefix:
        raise LocalError("-prefix selects stored configuration, which is checked only without -config.")
    if config:
        flags = ["--production"] if production else []
        run_node(["diagnose", "--config", config, "--format", app.format.value, *flags])
    else:
        _diagnose_cluster(app, prefix, production=production)


def _diagnose_cluster(app: App, prefix: str, *, production: bool) -> None:
    with app.grpc_client() as client:
        report = client.logical.read("sys/diagnostics", {"prefix": prefix}).data or {}
        text = _table(report["findings"])
        if production:
            now_s = time.time()  # noqa: TID251 - a command has no Runtime
            verdicts = dict(check_production(Cluster(client, now_s)))
            report["checklist"] = [{"check": name, **verdict._asdict()} for name, verdict in verdicts.items()]
            text += f"\n\nProduction checklist:\n{_format_checklist(verdicts)}"
    app.show(report, lambda: text)
    if any(item["result"] == "fail" for item in (*report["findings"], *report.get("checklist", ()))):
        click.get_current_context().exit(1)


def _format_checklist(verdicts: Mapping[str, Verdict]) -> str:
    """Format one line for each item, with its remedy on the next line."""
    width = max(map(len, verdicts))
    lines = []
    for name, verdict in verdicts.items():
        lines.append(f"{verdict.result}  {name:<{width}}  {plain(verdict.detail)}")
        if verdict.remedy:
            lines.append(f"      {'':<{width}}  -> {verdict.remedy}")
    return "\n".join([*lines, "", "Verify the other items of docs/operations/production-checklist.md yourself."])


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
