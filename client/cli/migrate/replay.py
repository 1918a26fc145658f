"""`holdfast migrate replay`: decides the requests of Vault's audit log against an imported cluster."""

from collections.abc import Sequence
from pathlib import Path

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command


@click.command(cls=Command, context_settings=SETTINGS)
@click.argument("files", metavar="FILE...", nargs=-1, required=True, type=click.Path(path_type=Path, allow_dash=True))
@pass_app
def replay(app: App, files: Sequence[Path]) -> int:
    """Check Vault's audit log against an imported cluster.

    Reports each logged request that Vault served and the cluster would deny or not serve, and each that Vault denied
    and the cluster would allow. Findings are grouped by application and cause. The requests are only decided: nothing
    is changed, and no external system is contacted.

    Each FILE is a log of one audit device, in any order; - is standard input. It may be compressed with gzip, bzip2, xz
    or Zstandard, and its lines may have a prefix from syslog or a container runtime.

    Run it after the import and before the activation, with a root token. HOLDFAST_* variables and the global options
    select the cluster; VAULT_* variables do not.

    \b
    Exit codes:
      0  every request that can be compared is authorized as in Vault
      1  a file cannot be opened, or the files have no audit entry
      2  the cluster rejected the replay or became unavailable
      3  no difference, but results are unknown, lines are unreadable or the log is inconclusive
      4  some requests have another result

    \b
    Examples:
      holdfast migrate replay /var/log/vault/audit.log*
      kubectl logs vault-0 | holdfast migrate replay -format=json -
    """
    from holdfast.client.cli.migrate import replay_output
    from holdfast.client.cli.output.progress import ProgressLine
    from holdfast.client.migration.replay import run

    line = ProgressLine()
    try:
        with app.without_vault_variables().quiet_client() as client:
            report = run.replay(client, files, line.print_message)
    finally:
        line.end()
    app.show(report.as_json(), lambda: replay_output.as_text(report))
    return replay_output.exit_code(report)
