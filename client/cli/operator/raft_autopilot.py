"""`holdfast operator raft autopilot`: member health and automatic membership changes."""

from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.dialects.raft import raft_dialect
from holdfast.client.cli.groups import SETTINGS, Group


@click.group(cls=Group, context_settings=SETTINGS)
def autopilot() -> None:
    """Show member health and configure autopilot.

    \b
    Example:
      holdfast operator raft autopilot state
    """


@autopilot.command(context_settings=SETTINGS)
@pass_app
def state(app: App) -> None:
    """Show the cluster's health, as seen by the leader.

    \b
    Example:
      holdfast operator raft autopilot state
    """
    raft_dialect(app).show_autopilot_state()


@autopilot.command("get-config", context_settings=SETTINGS)
@pass_app
def get_config(app: App) -> None:
    """Show the autopilot configuration.

    \b
    Example:
      holdfast operator raft autopilot get-config
    """
    raft_dialect(app).show_autopilot_config()


@autopilot.command("set-config", context_settings=SETTINGS)
@click.option("--cleanup-dead-servers", type=bool, help="Remove dead members automatically (initially false).")
@click.option(
    "--dead-server-last-contact-threshold",
    metavar="DURATION",
    help="Time without contact after which a member is dead (initially 24h; at least 1m).",
)
@click.option(
    "--min-quorum", type=int, help="Minimum number of voters that cleanup leaves; at least 3 to enable cleanup."
)
@click.option(
    "--server-stabilization-time",
    metavar="DURATION",
    help="Time a new member must be healthy before it becomes a voter (initially 10s).",
)
@click.option(
    "--last-contact-threshold",
    metavar="DURATION",
    help="Time without contact after which a member is unhealthy (initially 10s).",
)
@click.option(
    "--max-trailing-logs", type=int, help="Log entries a member may lag before it is unhealthy (initially 1000)."
)
@pass_app
def set_config(app: App, /, **settings: Any) -> None:
    """Change the autopilot configuration.

    Settings that you omit are unchanged.

    \b
    Example:
      holdfast operator raft autopilot set-config -cleanup-dead-servers=true -min-quorum=3
    """
    raft_dialect(app).set_autopilot_config(settings)
