"""`holdfast operator diagnose`: delegates to `holdfastd diagnose`."""

from __future__ import annotations

import click

from holdfast.client.cli.app import SETTINGS, App, Command, pass_app
from holdfast.client.cli.server import run_node


@click.command(cls=Command, context_settings=SETTINGS)
@click.option(
    "--config", type=click.Path(), metavar="FILE", required=True, help="The node's configuration file, node.yaml."
)
@pass_app
def diagnose(app: App, config: str) -> None:
    """Check this host for problems that affect a node.

    Checks the configuration, certificates, data directory, DNS names, ports, peers, seals, clocks and resource limits,
    and suggests a fix for each problem. Run it as the node's user, before the first start or while the node runs. The
    exit code is 1 if a check fails, otherwise 0.

    \b
    Examples:
      holdfast operator diagnose -config=/etc/holdfast/node.yaml
      holdfast operator diagnose -config=/etc/holdfast/node.yaml -format=json
    """
    run_node(["diagnose", "--config", config, "--format", app.format.value])
