"""`holdfast operator feature-level`: which stored formats the cluster may write."""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.feature_levels import NEWEST_LEVEL
from holdfast.proto.errors import FailedPrecondition, PermissionDenied

_PATH = "sys/feature-level"


@click.group("feature-level", cls=Group, context_settings=SETTINGS)
def feature_level() -> None:
    """Show or raise the cluster's feature level.

    Raising the level enables a release's new stored formats after an upgrade.

    \b
    Examples:
      holdfast operator feature-level status
      holdfast operator feature-level raise
    """


@feature_level.command(cls=Command, context_settings=SETTINGS)
@pass_app
def status(app: App) -> None:
    """Show the current and the supported feature levels.

    Lists the highest level that each node and secondary supports.

    \b
    Example:
      holdfast operator feature-level status
    """
    _show(app, app.read(_PATH))


@feature_level.command("raise", cls=Command, context_settings=SETTINGS)
@click.option("--level", type=click.IntRange(min=1), help="Feature level to raise to.  [default: that of this release]")
@pass_app
def raise_(app: App, level: int | None) -> None:
    """Raise the feature level. Older releases refuse the data afterwards, so save a snapshot first.

    Every node and every secondary cluster must be running a release that supports the level.

    \b
    Example:
      holdfast operator feature-level raise
    """
    with app.grpc_client() as client:
        wanted = level or NEWEST_LEVEL
        if not app.shows_requests:
            with app.preparing(client) as reader, suppress(PermissionDenied):  # the leader checks the level too
                support = reader.logical.read(_PATH).data or {}
                wanted = level or max(NEWEST_LEVEL, support["newest_level"])
                _check_leader_support(support, wanted)
        response = client.logical.write(_PATH, {"level": wanted})
    _show(app, response.data or {})


def _check_leader_support(support: Mapping[str, Any], level: int) -> None:
    """Name the outdated nodes if the leader is one of them, and would only reject the level as unknown."""
    if support["newest_level"] < level <= NEWEST_LEVEL:
        outdated = [member["name"] for member in support["members"] if 0 < member["supported_level"] < level]
        problems = "; ".join(f"node {name} needs an upgrade" for name in outdated)
        raise FailedPrecondition(
            f"the feature level cannot be raised to {level}: {problems}. To raise it only as far as the leader"
            f" supports, pass -level={support['newest_level']}"
        )


def _show(app: App, data: Mapping[str, Any]) -> None:
    levels = pairs({"Feature Level": data["level"], "Newest Level": data["newest_level"]})
    rows = [
        [support["name"], kind, support["supported_level"] or "unreachable"]
        for kind, field in (("node", "members"), ("secondary", "secondaries"))
        for support in data[field]
    ]
    app.show(data, lambda: f"{levels}\n\n{table(['Name', 'Kind', 'Supported Level'], rows)}")
