"""`holdfast operator replication`: this cluster's part in the replication between clusters."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import SETTINGS, App, Group, hidden, pass_app, yes_option
from holdfast.client.cli.operator.unsent import unsent
from holdfast.client.cli.output import pairs, table
from holdfast.client.cli.text import input_joined, input_line
from holdfast.client.replication import change
from holdfast.proto.errors import FailedPrecondition

_BASE = "sys/replication"
_DR = f"{_BASE}/dr"

_performance = click.option(
    "--performance",
    is_flag=True,
    help="For a secondary that serves, under tokens of its own; else for disaster recovery.",
)
_operation_token = click.option(
    "--dr-operation-token", default="", metavar="TOKEN", help="Of `generate-root -dr-token`; asked for unseen, or -."
)


@click.group(cls=Group, context_settings=SETTINGS)
def replication() -> None:
    """Copy this cluster to others, and go on with a copy when it is lost.

    \b
    Examples:
      holdfast operator replication enable-primary
      holdfast operator replication secondary-token paris
      holdfast operator replication enable-secondary -
      holdfast operator replication status
      holdfast operator replication promote
    """


@replication.command(context_settings=SETTINGS)
@pass_app
def status(app: App) -> None:
    """Show what this cluster is to others, how far its secondaries are, or how far it is itself. Needs no token.

    \b
    Example:
      holdfast operator replication status
    """
    both = app.read(f"{_BASE}/status")
    app.show({"data": both}, lambda: _texts(both))


@replication.command("enable-primary", context_settings=SETTINGS)
@pass_app
def enable_primary(app: App) -> None:
    """Let this cluster have secondaries.

    \b
    Example:
      holdfast operator replication enable-primary
    """
    _change(app, "primary/enable")


@replication.command("secondary-token", context_settings=SETTINGS)
@click.argument("name")
@_performance
@click.option("--ttl", metavar="DURATION", help="How long it can be used.  [default: 30m]")
@pass_app
def make_secondary_token(app: App, name: str, performance: bool, ttl: str | None) -> None:  # noqa: FBT001
    """Print a token that lets another cluster in as the secondary NAME, once.

    Whoever uses it gets all data of this cluster. Revoke the secondary to end that.

    \b
    Examples:
      holdfast operator replication secondary-token paris
      holdfast operator replication secondary-token -ttl=2h paris
    """
    given = {"id": name} | ({} if ttl is None else {"ttl": ttl})
    made = app.write(f"{_base(performance)}/primary/secondary-token", given)
    app.show(made, lambda: str(made["token"]))


@replication.command("revoke-secondary", context_settings=SETTINGS)
@click.argument("name")
@pass_app
def revoke_secondary(app: App, name: str) -> None:
    """Revoke a secondary, or its unused token. The secondary keeps the data that it has.

    Revoking a secondary also rotates the data key and invalidates all batch tokens, because it could create them. If
    you no longer trust it, run `holdfast operator rekey -init -rotate-root-key` afterwards.

    \b
    Example:
      holdfast operator replication revoke-secondary paris
    """
    app.write(f"{_DR}/primary/revoke-secondary", {"id": name})
    app.say(f"{name} gets nothing more.")


@replication.command("stop-writes-after", context_settings=SETTINGS)
@click.argument("duration")
@pass_app
def stop_writes_after(app: App, duration: str) -> None:
    """Have this primary take no writes unless a secondary has all that is older than DURATION; 0 ends that.

    So nothing is written that a promoted secondary lacks, but for that time. A promotion waits as long.

    \b
    Examples:
      holdfast operator replication stop-writes-after 30s
      holdfast operator replication stop-writes-after 0
    """
    _change(app, "primary/config", {"stop_writes_after": duration})


@replication.command("enable-secondary", context_settings=SETTINGS)
@click.argument("secondary_token", metavar="[TOKEN]", required=False)
@_performance
@click.option("--confirm", default="", metavar="CLUSTER", help="This cluster's name, where it holds secrets.")
@pass_app
def enable_secondary(app: App, secondary_token: str | None, performance: bool, confirm: str) -> None:  # noqa: FBT001
    """Make this cluster a secondary. The TOKEN is the primary's: asked for unseen, or - for standard input.

    All that this cluster holds is replaced; with -performance its tokens and leases stay. Its own unseal keys go on
    opening it.

    \b
    Examples:
      holdfast operator replication enable-secondary - < token.txt
      holdfast operator replication enable-secondary -confirm=paris -
    """
    given = {"token": _secondary_token(secondary_token)}
    _change(app, "secondary/enable", given | ({"confirm": confirm} if confirm else {}), performance=performance)


@replication.command(context_settings=SETTINGS)
@_operation_token
@_performance
@click.option("--force", is_flag=True, help="Promote even if the data is from an earlier primary or failed the check.")
@click.option("--dry-run", is_flag=True, help="Only check the data, and show what a promotion would leave behind.")
@yes_option
@pass_app
def promote(app: App, dr_operation_token: str, performance: bool, force: bool, dry_run: bool, yes: bool) -> None:  # noqa: FBT001
    """Make this secondary the primary. The old primary need not run; when it is back, it follows this one.

    \b
    Examples:
      holdfast operator replication promote
      holdfast operator replication promote -dr-operation-token=- < token.txt
      holdfast operator replication promote -dry-run
    """
    if dry_run:
        path = f"{_base(performance)}/secondary/promote-dry-run"
        report = app.write(path, _operation(dr_operation_token, performance))
        app.show({"data": report}, lambda: _dry_run_text(report))
        if not report["promotable"]:
            raise FailedPrecondition(f"this secondary is not ready for promotion: {'; '.join(report['problems'])}")
        return
    app.confirm("What the primary accepted and has not sent yet is missing here until you re-apply it.", yes=yes)
    given: dict[str, Any] = {"force": True} if force else {}
    _change(app, "secondary/promote", given | _operation(dr_operation_token, performance), performance=performance)


@replication.command(context_settings=SETTINGS)
@_performance
@yes_option
@pass_app
def demote(app: App, performance: bool, yes: bool) -> None:  # noqa: FBT001
    """Make this primary a secondary, which waits to be given a primary, or promoted.

    Until then it serves nothing; with -performance, what needs no write.

    \b
    Examples:
      holdfast operator replication demote
      holdfast operator replication demote -performance
    """
    app.confirm(f"This cluster {'takes no more writes' if performance else 'stops serving'}.", yes=yes)
    _change(app, "primary/demote", performance=performance)


@replication.command("update-primary", context_settings=SETTINGS)
@click.argument("secondary_token", metavar="[TOKEN]", required=False)
@_performance
@_operation_token
@pass_app
def update_primary(app: App, secondary_token: str | None, performance: bool, dr_operation_token: str) -> None:  # noqa: FBT001
    """Have this secondary follow another primary. Only what differs is sent. The TOKEN is the new primary's.

    \b
    Example:
      holdfast operator replication update-primary -dr-operation-token=hfo.… - < token.txt
    """
    piped = (secondary_token, dr_operation_token).count("-")
    given = {"token": _secondary_token(secondary_token, line=piped > 1)}
    _change(
        app, "secondary/update-primary", given | _operation(dr_operation_token, performance), performance=performance
    )


@replication.command(context_settings=SETTINGS)
@_operation_token
@yes_option
@pass_app
def disable(app: App, dr_operation_token: str, yes: bool) -> None:  # noqa: FBT001
    """End this cluster's part in the replication. Its data stays, and a secondary serves it from then on.

    \b
    Examples:
      holdfast operator replication disable
      holdfast operator replication disable -dr-operation-token=hfo.…
    """
    app.confirm("This cluster will be on its own.", yes=yes)
    with app.client() as client:
        both = client.logical.read(f"{_BASE}/status").data or {}
        kind = next((kind for kind, found in both.items() if found["mode"] == "secondary"), "")
        if kind == "performance" and dr_operation_token and not both[kind].get("copied", both[kind]["whole"]):
            kind = "dr"  # during a copy, it accepts an operation token only
        if kind:
            given = _operation(dr_operation_token, kind == "performance")
            client.logical.write(f"{_BASE}/{kind}/secondary/disable", given)
        else:
            for kind in both:  # the first ends both where there are no secondaries of the other kind
                if (client.logical.read(f"{_BASE}/{kind}/status").data or {})["mode"] == "primary":
                    client.logical.write(f"{_BASE}/{kind}/primary/disable", {})
    app.say("This cluster does not replicate any more.")


replication.add_command(unsent)


def _secondary_token(given: str | None, *, line: bool = False) -> str:
    if given == "-" and not line:
        return input_joined()
    return _secret(given, "Secondary token (will be hidden): ")


def _secret(given: str | None, prompt: str) -> str:
    return input_line() if given == "-" else given or hidden(prompt)


def _operation(token: str, performance: bool) -> dict[str, Any]:  # noqa: FBT001
    """What the holders of shares allow it with, where it takes that."""
    return {} if performance else {"dr_operation_token": _secret(token, "Operation token (will be hidden): ")}


def _base(performance: bool) -> str:  # noqa: FBT001
    return f"{_BASE}/performance" if performance else _DR


def _change(app: App, path: str, data: Mapping[str, Any] | None = None, *, performance: bool = False) -> None:
    with app.client() as client:
        _show(app, change(client, path, data or {}, base=_base(performance)))


def _show(app: App, found: Mapping[str, Any]) -> None:
    app.show({"data": dict(found)}, lambda: _text(found))


def _texts(both: Mapping[str, Any]) -> str:
    """Both kinds, as far as there is something to say of them."""
    used = {kind: found for kind, found in both.items() if found.get("secondaries") or found["mode"] == "secondary"}
    if len(used) < 2:
        return _text(next(iter(used.values()), both["dr"]))
    return "\n\n".join(f"For {kind}:\n{_text(found)}" for kind, found in used.items())


def _text(found: Mapping[str, Any]) -> str:
    mode = found.get("mode", "disabled")
    if mode == "disabled":
        return (
            "This cluster does not replicate. `holdfast operator replication enable-primary` lets it have secondaries."
        )
    facts: dict[str, object] = {"Mode": mode, "Epoch": found["epoch"]["number"]}
    if found["stop_writes_after_seconds"]:
        facts["Stops Writes After"] = f"{found['stop_writes_after_seconds']}s without a secondary"
    if found.get("has_unsent"):
        facts["Unsent Changes"] = "retained: see `holdfast operator replication unsent list`"
    if mode == "secondary":
        return pairs(facts | _secondary(found))
    if found.get("fenced"):
        facts["Fenced"] = "yes: writes are rejected until the secondaries are back"
    if found["superseding"]:
        facts["Not Reached Yet"] = f"{found['superseding']}: does not know of the promotion"
    if found["invited"]:
        facts["Invited"] = ", ".join(found["invited"])
    rows = [
        [
            one["node_id"],
            one["connection_status"],
            one["state"],
            _lag(one),
            "unknown" if one.get("canary_ms") is None else f"{one['canary_ms'] / 1000:.2f}s",
            one["last_heartbeat"] or "never",
        ]
        for one in found["secondaries"]
    ]
    listed = (
        table(["Secondary", "Connection", "State", "Behind", "Round Trip", "Last Report"], rows)
        if rows
        else "No secondaries."
    )
    return f"{pairs(facts)}\n\n{listed}"


def _secondary(found: Mapping[str, Any]) -> dict[str, object]:
    primary, problems = found["primary"], found.get("problems", ["a copy has not ended"])  # 0.2.0 names none
    facts: dict[str, object] = {
        "Primary": "none" if primary is None else primary["cluster_name"],
        "State": found["activity"],
        "Behind": _lag(found),
        "Can Be Promoted": "yes" if found["whole"] else f"not yet: {'; '.join(problems)}",
        "Last Contact": found["last_contact"] or "never",
    }
    if found.get("last_check"):
        facts["Last Check"] = found["last_check"]
    if found["activity"] == "copying":
        facts["Copied"] = (
            f"{found['records_received']:,} records, {found['received_bytes'] / 2**20:,.0f} MiB;"
            f" {found['ranges_compared']:,} ranges of about 500 records compared"
        )
    if found["compared_at_index"]:
        facts["Digests Agree"] = f"up to entry {found['compared_at_index']:,}"
    if found["trouble"]:
        facts["Trouble"] = found["trouble"]
    return facts


def _dry_run_text(report: Mapping[str, Any]) -> str:
    facts = {
        "Can Be Promoted": "yes" if report["promotable"] else "no",
        "Records Checked": f"{report['records_checked']:,}",
        "Behind": _lag(report),
        "Last Contact": report["last_contact"] or "never",
        "No Data For": ", ".join(report["missing_paths"]) or "none",
        "Promotion Waits": f"{report['wait_seconds']}s",
    }
    return pairs(facts)


def _lag(found: Mapping[str, Any]) -> str:
    if found["lag_ms"] is None:
        return "unknown"
    return f"{found['lag_entries'] or 0} entries, {found['lag_ms'] / 1000:.1f}s"
