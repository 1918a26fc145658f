"""`holdfast operator vault-mode`: whether the cluster follows Vault where its own defaults differ."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group

_PATH = "sys/config/vault-mode"

_dry_run_option = click.option("--dry-run", is_flag=True, help="Only show what would change.")


@click.group("vault-mode", cls=Group, context_settings=SETTINGS)
def vault_mode() -> None:
    """Show or change Vault mode, in which policies, roles and mounts permit what they do in Vault.

    A new cluster has the mode. An upgraded or restored cluster keeps its setting.

    \b
    Examples:
      holdfast operator vault-mode status
      holdfast operator vault-mode enable -dry-run
    """


@vault_mode.command(cls=Command, context_settings=SETTINGS)
@pass_app
def status(app: App) -> None:
    """Show whether Vault mode is on.

    \b
    Example:
      holdfast operator vault-mode status
    """
    data = app.read(_PATH)
    app.show(data, lambda: _describe_state(data))


@vault_mode.command(cls=Command, context_settings=SETTINGS)
@_dry_run_option
@yes_option
@pass_app
def enable(app: App, /, **flags: bool) -> None:
    """Preview Vault mode and turn it on. Needs a root token.

    \b
    Example:
      holdfast operator vault-mode enable
    """
    _change(app, enabled=True, **flags)


@vault_mode.command(cls=Command, context_settings=SETTINGS)
@_dry_run_option
@yes_option
@pass_app
def disable(app: App, /, **flags: bool) -> None:
    """Preview the effect and turn Vault mode off. Needs a root token.

    \b
    Example:
      holdfast operator vault-mode disable
    """
    _change(app, enabled=False, **flags)


def _change(app: App, *, enabled: bool, dry_run: bool, yes: bool) -> None:
    with app.client() as client:
        data = client.logical.write(_PATH, {"enabled": enabled, "dry_run": True}).data or {}
        if data["changes"]:
            app.print_message(_describe_changes(data))
        if data["changes"] and not dry_run:
            app.confirm(f"Turn Vault mode {'on' if enabled else 'off'}?", yes=yes)
            data = client.logical.write(_PATH, {"enabled": enabled}).data or {}
    app.show(data, lambda: _describe_state(data))


def _describe_changes(data: Mapping[str, Any]) -> str:
    changes = "".join(map(_describe_change, data["changes"]))
    policies = "".join(map(_describe_policy, data["policies"]))
    return changes + (
        f"\nPolicies whose access changes:\n{policies}" if policies else "\nNo stored policy is affected.\n"
    )


def _describe_change(change: Mapping[str, Any]) -> str:
    apis = f"  APIs:   {', '.join(change['apis'])}\n" if change.get("apis") else ""
    return "{subject}\n  before: {before}\n  after:  {after}\n".format_map(change) + apis


def _describe_policy(impact: Mapping[str, str]) -> str:
    namespace = f" in {impact['namespace']}" if impact["namespace"] else ""
    together = f", together with {impact['with_policy']}" if impact["with_policy"] else ""
    return f"  {impact['policy']}{namespace} {impact['access']} ({impact['subject']}): {impact['example']}{together}\n"


def _describe_state(data: Mapping[str, Any]) -> str:
    if data["enabled"] and data.get("strict_rules"):
        return "Vault mode is on. The most specific rule still decides a list (strict_rules)."
    return f"Vault mode is {'on' if data['enabled'] else 'off'}."
