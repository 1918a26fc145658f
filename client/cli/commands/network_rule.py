"""`holdfast network-rule`: restricts the paths of a namespace to client networks."""

from collections.abc import Iterable, Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.flags import ignored_yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.formats import pairs, table
from holdfast.proto.errors import HoldfastError

_RULES = "sys/network-rules"

_force = click.option("--force", is_flag=True, help="Proceed even if the change locks out your own address.")


@click.group("network-rule", cls=Group, context_settings=SETTINGS)
def network_rule() -> None:
    """Restrict paths to client networks (CIDR rules).

    Rules can be staged to preview what they would deny. `break-glass` suspends them after a lockout.

    \b
    Examples:
      holdfast network-rule write app -path=secret/app -cidr=10.0.0.0/8
      holdfast network-rule report
      holdfast network-rule promote app
    """


@network_rule.command("list", cls=Command, context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the network rules and the break-glass status.

    \b
    Example:
      holdfast network-rule list
    """
    data = app.read(_RULES)
    rules: Mapping[str, Any] = data.get("rules", {})
    rows = [
        [
            name,
            rule["path"] or "(everything)",
            _format_cidrs(rule["enforced_cidrs"]),
            _format_cidrs(rule["staged_cidrs"]),
        ]
        for name, rule in rules.items()
    ]
    text = table(["Name", "Path", "Enforced", "Staged"], rows) if rows else "There are no network rules."
    if opened := data.get("break_glass"):
        text += f"\n\nACCESS IS OPEN until {opened['until']}, regardless of the rules: {opened['reason']}"
    app.show(data, lambda: text)


@network_rule.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@pass_app
def read(app: App, name: str) -> None:
    """Show a network rule.

    \b
    Example:
      holdfast network-rule read app
    """
    data = app.read(f"{_RULES}/rule/{name}")
    app.show(data, lambda: pairs(data))


@network_rule.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@click.option(
    "--cidr",
    "cidrs",
    multiple=True,
    required=True,
    metavar="NETWORK",
    help="Network to allow, in CIDR notation. Can be repeated.",
)
@click.option("--path", default="", metavar="PATH", help="Path that the rule protects.  [default: all paths]")
@click.option("--enforce", is_flag=True, help="Enforce the rule immediately instead of staging it.")
@click.option("--description", default="", metavar="TEXT", help="Human-readable description of the rule.")
@_force
@pass_app
def write(
    app: App,
    name: str,
    cidrs: tuple[str, ...],
    path: str,
    enforce: bool,  # noqa: FBT001
    description: str,
    force: bool,  # noqa: FBT001
) -> None:
    """Create or update a network rule.

    Without -enforce the rule is staged: it denies nothing, and `report` shows what it would deny.

    \b
    Examples:
      holdfast network-rule write app -path=secret/app -cidr=10.0.0.0/8 -cidr=2001:db8::/32
      holdfast network-rule write logins -path=auth -cidr=10.0.0.0/8 -enforce
    """
    mode = "enforced" if enforce else "staged"
    fields = {"path": path, "cidrs": list(cidrs), "mode": mode, "description": description, "force": force}
    app.write(f"{_RULES}/rule/{name}", fields)
    state = "enforced." if enforce else "staged: `holdfast network-rule report` shows what it would deny."
    app.print_message(f"The rule {name} is {state}")


@network_rule.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@_force
@pass_app
def promote(app: App, name: str, force: bool) -> None:  # noqa: FBT001
    """Enforce a rule's staged networks.

    \b
    Example:
      holdfast network-rule promote app
    """
    app.write(f"{_RULES}/rule/{name}/promote", {"force": force})
    app.print_message(f"The rule {name} is enforced.")


@network_rule.command(cls=Command, context_settings=SETTINGS)
@click.argument("name")
@_force
@ignored_yes_option
@pass_app
def remove(app: App, name: str, force: bool) -> None:  # noqa: FBT001
    """Remove a network rule.

    \b
    Example:
      holdfast network-rule remove app
    """
    app.delete(f"{_RULES}/rule/{name}", {"force": force})
    app.print_message("Removed.")


@network_rule.command(cls=Command, context_settings=SETTINGS)
@pass_app
def report(app: App) -> int:
    """Show the requests that rules denied or would deny.

    Queries every node in -address. The exit code is 2 if a node did not respond.

    \b
    Example:
      HOLDFAST_ADDR=n1:8200,n2:8200,n3:8200 holdfast network-rule report
    """
    reports: list[Mapping[str, Any]] = []
    failed: dict[str, str] = {}
    for address in app.config().targets:
        try:
            with app.client(addresses=app.config().url(address)) as client:
                reports.append(client.logical.read(f"{_RULES}/report").data or {})
        except HoldfastError as error:
            failed[address] = error.message
    value = {"nodes": reports, "failed": failed}
    app.show(value, lambda: "\n".join(_report_lines(reports, failed)))
    return EXIT_REMOTE if failed else 0


@network_rule.command("break-glass", cls=Command, context_settings=SETTINGS)
@click.option(
    "--reason", required=True, metavar="TEXT", help="Reason for suspending the rules; logged unhashed in the audit log."
)
@click.option(
    "--duration",
    default="1h",
    show_default=True,
    metavar="DURATION",
    help="How long to suspend the network rules; at most 24h.",
)
@ignored_yes_option
@pass_app
def break_glass(app: App, reason: str, duration: str) -> None:
    """Suspend all network rules temporarily.

    Works from any address. Requires a root token generated in the last 15 minutes with `holdfast operator
    generate-root`.

    \b
    Example:
      HOLDFAST_TOKEN=... holdfast network-rule break-glass -duration=30m -reason="rule app cut us off"
    """
    data = app.write(f"{_RULES}/break-glass", {"reason": reason, "duration": duration})
    app.show(
        data, lambda: f"Access is open until {data.get('until')}. To end it earlier, run `holdfast network-rule close`."
    )


@network_rule.command(cls=Command, context_settings=SETTINGS)
@pass_app
def close(app: App) -> None:
    """End break-glass access and enforce the rules again.

    \b
    Example:
      holdfast network-rule close
    """
    app.delete(f"{_RULES}/break-glass")
    app.print_message("The rules are enforced again.")


def _report_lines(reports: Iterable[Mapping[str, Any]], failed: Mapping[str, str]) -> Iterable[str]:
    rows = [
        [
            report["node_id"],
            entry["rule"],
            entry["mode"],
            entry["count"],
            entry["last"],
            _networks(entry["networks"], entry["other_networks"]),
        ]
        for report in reports
        for entry in report["rules"]
    ]
    yield table(["Node", "Rule", "Mode", "Requests", "Last", "From"], rows) if rows else "No requests were denied."
    for address, message in failed.items():
        yield f"{address}: {message}"


def _networks(counts: Mapping[str, int], others: int) -> str:
    text = ", ".join(f"{network} ({count})" for network, count in counts.items())
    return f"{text}, others ({others})" if others else text


def _format_cidrs(networks: Iterable[str] | None) -> str:
    return "-" if networks is None else ", ".join(networks)
