"""`holdfast operator replication`: manages DR and performance replication between clusters."""

from collections.abc import Mapping
from typing import Any

import click

from holdfast.client.cli.app import App, hidden, pass_app
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Group
from holdfast.client.cli.input.text import input_joined, input_line
from holdfast.client.cli.operation_token_option import (
    operation_token_parameter,
    optional_operation_token,
    required_operation_token,
)
from holdfast.client.cli.operator.safety_copy import skip_option
from holdfast.client.cli.operator.unsent import unsent
from holdfast.client.cli.output.formats import pairs, table
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.client.local_errors import LocalError
from holdfast.client.replication import change, finish_copy, finish_promotion
from holdfast.proto.errors import FailedPrecondition

_BASE = "sys/replication"
_DR = f"{_BASE}/dr"

_performance = click.option(
    "--performance",
    is_flag=True,
    help="Use performance replication, whose secondaries serve requests with their own tokens, instead of disaster"
    " recovery (DR).",
)
_confirm = click.option(
    "--confirm",
    default="",
    metavar="CLUSTER",
    help="This cluster's name, to confirm replacing the secrets that it holds.",
)
_no_wait = click.option("--no-wait", is_flag=True, help="Return before the primary's data has been copied.")
_no_secondary_promoted = click.option(
    "--no-secondary-promoted",
    is_flag=True,
    help="Confirm that no secondary was or will be promoted. Required to lift a fence with an operation token.",
)


@click.group(cls=Group, context_settings=SETTINGS)
def replication() -> None:
    """Manage DR and performance replication.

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
    """Show the replication mode and lag.

    A primary shows the lag of each secondary, and a secondary shows its own. Needs no token.

    \b
    Example:
      holdfast operator replication status
    """
    both = app.read(f"{_BASE}/status")
    app.show_data(both, lambda: _format_statuses(both))


@replication.command("enable-primary", context_settings=SETTINGS)
@pass_app
def enable_primary(app: App) -> None:
    """Enable this cluster as a replication primary.

    \b
    Example:
      holdfast operator replication enable-primary
    """
    _change(app, "primary/enable")


@replication.command("secondary-token", context_settings=SETTINGS)
@click.argument("name")
@_performance
@click.option("--ttl", metavar="DURATION", help="Time until the activation token expires.  [default: 30m]")
@pass_app
def make_secondary_token(app: App, name: str, performance: bool, ttl: str | None) -> None:  # noqa: FBT001
    """Create an activation token for a secondary.

    The token can be used once, to add a cluster as the secondary NAME. Anyone who uses it receives all of this
    cluster's data until the secondary is revoked.

    \b
    Examples:
      holdfast operator replication secondary-token paris
      holdfast operator replication secondary-token -ttl=2h paris
    """
    parameters = {"id": name} | ({} if ttl is None else {"ttl": ttl})
    created = app.write(f"{_base(performance)}/primary/secondary-token", parameters)
    app.show(created, lambda: str(created["token"]))


@replication.command("revoke-secondary", context_settings=SETTINGS)
@click.argument("name")
@optional_operation_token
@_no_secondary_promoted
@pass_app
def revoke_secondary(app: App, name: str, dr_operation_token: str, no_secondary_promoted: bool) -> None:  # noqa: FBT001
    """Revoke a secondary or its unused activation token.

    The secondary keeps the data that it has. Revoking a secondary also rotates the data key and invalidates all batch
    tokens, because it could create them. If you no longer trust it, run `holdfast operator rekey -init
    -rotate-root-key` afterwards.

    \b
    Examples:
      holdfast operator replication revoke-secondary paris
      holdfast operator replication revoke-secondary -dr-operation-token=- -no-secondary-promoted paris < token.txt
    """
    app.write(f"{_DR}/primary/revoke-secondary", {"id": name} | _lifting(dr_operation_token, no_secondary_promoted))
    app.print_message(f"Revoked {name}. It receives no further data.")


@replication.command("stop-writes-after", context_settings=SETTINGS)
@click.argument("duration")
@optional_operation_token
@_no_secondary_promoted
@pass_app
def stop_writes_after(app: App, duration: str, dr_operation_token: str, no_secondary_promoted: bool) -> None:  # noqa: FBT001
    """Stop writes when a secondary is unreachable.

    The primary accepts writes only while every secondary has reported within DURATION and at least one secondary has
    received all writes older than DURATION. After half of DURATION without a report, the primary stops changing
    external systems. A promotion waits until the old primary has stopped accepting writes. 0 disables the limit.

    Nobody can log in to a primary that has stopped. Without a valid token, generate an operation token from the unseal
    keys with `holdfast operator generate-root -dr-token`.

    \b
    Examples:
      holdfast operator replication stop-writes-after 30s
      holdfast operator replication stop-writes-after 0
      holdfast operator replication stop-writes-after -dr-operation-token=- -no-secondary-promoted 0 < token.txt
    """
    _change(
        app, "primary/config", {"stop_writes_after": duration} | _lifting(dr_operation_token, no_secondary_promoted)
    )


@replication.command("enable-secondary", context_settings=SETTINGS)
@click.argument("secondary_token", metavar="[TOKEN]", required=False)
@_performance
@_confirm
@skip_option
@click.option(
    "--skip-audit-devices", is_flag=True, help="With -performance, do not inherit the primary's audit devices."
)
@_no_wait
@pass_app
def enable_secondary(
    app: App,
    secondary_token: str | None,
    *,
    performance: bool,
    confirm: str,
    skip_safety_copy: bool,
    skip_audit_devices: bool,
    no_wait: bool,
) -> None:
    """Enable this cluster as a replication secondary.

    TOKEN is the primary's activation token. Omit it for a hidden prompt, or pass - to read standard input.

    All of this cluster's data is replaced; with -performance its tokens and leases are kept. Its own unseal keys remain
    valid.

    \b
    Examples:
      holdfast operator replication enable-secondary - < token.txt
      holdfast operator replication enable-secondary -confirm=paris -
    """
    if skip_audit_devices and not performance:
        raise click.UsageError(
            "-skip-audit-devices needs -performance: a DR secondary always has its primary's devices."
        )
    parameters = {"token": _secondary_token(secondary_token)}
    parameters |= _given(confirm=confirm, skip_safety_copy=skip_safety_copy, skip_audit_devices=skip_audit_devices)
    _follow(app, "secondary/enable", parameters, performance=performance, wait=not no_wait)


@replication.command(context_settings=SETTINGS)
@required_operation_token
@_performance
@click.option(
    "--force",
    is_flag=True,
    help="Promote even if this secondary's data came from an earlier primary or failed the -dry-run check.",
)
@click.option("--dry-run", is_flag=True, help="Only check the data, and show what a promotion would lose.")
@click.option(
    "--drill/--no-drill",
    default=None,
    help="Promote into a drill, in which the cluster does not act as production. Only for a revoked secondary, and the"
    " default there.",
)
@click.option("--no-wait", is_flag=True, help="Return while a promotion that waits for fencing is still in progress.")
@yes_option
@pass_app
def promote(
    app: App,
    dr_operation_token: str,
    *,
    performance: bool,
    force: bool,
    dry_run: bool,
    drill: bool | None,
    no_wait: bool,
    yes: bool,
) -> None:
    """Promote this secondary to primary.

    The old primary does not need to be running. When it returns, it becomes a secondary of this cluster.

    With stop-writes-after, the promotion first fences the old primary and waits until that has stopped. Interrupting
    this command does not end the promotion; `cancel-promotion` does.

    \b
    Examples:
      holdfast operator replication promote
      holdfast operator replication promote -dr-operation-token=- < token.txt
      holdfast operator replication promote -dry-run
      holdfast operator replication promote -drill
    """
    if dry_run:
        path = f"{_base(performance)}/secondary/promote-dry-run"
        report = app.write(path, _operation(dr_operation_token, performance))
        app.show_data(report, lambda: _dry_run_text(report))
        if not report["promotable"]:
            raise FailedPrecondition(f"this secondary is not ready for promotion: {'; '.join(report['problems'])}")
        return
    app.confirm("Writes that the primary has not replicated yet will be missing here until you re-apply them.", yes=yes)
    parameters: dict[str, Any] = {"force": True} if force else {}
    parameters |= {"drill": False} if drill is False else {}
    parameters |= {} if drill else {"async": True}
    path = "secondary/promote-drill" if drill else "secondary/promote"
    parameters |= _operation(dr_operation_token, performance)
    with app.grpc_client() as client:
        state = change(client, path, parameters, base=_base(performance))
        if state.get("promotion") and not no_wait:
            app.print_cluster_warnings()  # they are about the wait, and are outdated after it
            state = finish_promotion(client, state, base=_base(performance))
        _show(app, state)


@replication.command("cancel-promotion", context_settings=SETTINGS)
@required_operation_token
@_performance
@pass_app
def cancel_promotion(app: App, dr_operation_token: str, *, performance: bool) -> None:
    """Cancel a promotion that waits for the old primary to stop.

    This cluster remains a secondary, and its primary accepts writes again within seconds.

    \b
    Example:
      holdfast operator replication cancel-promotion -dr-operation-token=- < token.txt
    """
    _change(app, "secondary/cancel-promotion", _operation(dr_operation_token, performance), performance=performance)


@replication.command(context_settings=SETTINGS)
@_performance
@optional_operation_token
@yes_option
@pass_app
def demote(app: App, performance: bool, dr_operation_token: str, yes: bool) -> None:  # noqa: FBT001
    """Demote this primary to a secondary.

    Until it is given a new primary or promoted, it serves no requests or, with -performance, only requests that need no
    write.

    \b
    Examples:
      holdfast operator replication demote
      holdfast operator replication demote -performance
    """
    app.confirm(f"This cluster {'stops accepting writes' if performance else 'stops serving requests'}.", yes=yes)
    _change(
        app, "primary/demote", operation_token_parameter(dr_operation_token, required=False), performance=performance
    )


@replication.command("update-primary", context_settings=SETTINGS)
@click.argument("secondary_token", metavar="[TOKEN]", required=False)
@_performance
@required_operation_token
@click.option(
    "--primary-cluster-address",
    metavar="HOST:PORT",
    help="New cluster address of the same primary, instead of TOKEN. Replication continues without a copy.",
)
@_confirm
@skip_option
@_no_wait
@pass_app
def update_primary(
    app: App,
    secondary_token: str | None,
    *,
    primary_cluster_address: str | None,
    performance: bool,
    dr_operation_token: str,
    confirm: str,
    skip_safety_copy: bool,
    no_wait: bool,
) -> None:
    """Point this secondary at a different primary, or at its primary's new address.

    TOKEN is the new primary's activation token. Changes that the new primary lacks are retained as unsent changes. An
    unrelated primary replaces all of this cluster's data, which needs -confirm. An empty TOKEN only detaches this
    secondary from its primary.

    \b
    Example:
      holdfast operator replication update-primary -dr-operation-token=hfo.… - < token.txt
    """
    if primary_cluster_address is not None:
        if secondary_token is not None or not primary_cluster_address.strip():
            raise LocalError("give either TOKEN, or an address in -primary-cluster-address.", field="TOKEN")
        moved = {"update_primary_addrs": [primary_cluster_address], **_operation(dr_operation_token, performance)}
        with app.grpc_client() as client:
            state = change(client, "secondary/update-primary", moved, base=_base(performance))
        # The status would still show the failure to reach the old address.
        found = f"Success! The primary responded at {primary_cluster_address}. Replication resumes within seconds."
        app.show_data(dict(state), lambda: found)
        return
    piped = (secondary_token, dr_operation_token).count("-")
    parameters = {"token": _secondary_token(secondary_token, line=piped > 1)} | _given(
        confirm=confirm, skip_safety_copy=skip_safety_copy
    )
    parameters |= _operation(dr_operation_token, performance)
    _follow(app, "secondary/update-primary", parameters, performance=performance, wait=not no_wait)


@replication.command(context_settings=SETTINGS)
@required_operation_token
@yes_option
@pass_app
def disable(app: App, dr_operation_token: str, yes: bool) -> None:  # noqa: FBT001
    """Disable replication on this cluster.

    Its data is kept, and a former secondary starts serving it. A secondary with secondaries of its own stays their
    primary until you repeat the command.

    \b
    Examples:
      holdfast operator replication disable
      holdfast operator replication disable -dr-operation-token=hfo.…
    """
    app.confirm("This cluster will stop replicating.", yes=yes)
    with app.grpc_client() as client:
        both = client.logical.read(f"{_BASE}/status").data or {}
        kind = next((kind for kind, state in both.items() if state["mode"] == "secondary"), "")
        if kind:
            parameters = _operation(dr_operation_token, kind == "performance")
            client.logical.write(f"{_BASE}/{kind}/secondary/disable", parameters)
        else:
            for kind in both:  # disabling one kind disables both if the other has no secondaries
                if (client.logical.read(f"{_BASE}/{kind}/status").data or {})["mode"] == "primary":
                    client.logical.write(f"{_BASE}/{kind}/primary/disable", {})
        both = client.logical.read(f"{_BASE}/status").data or {}
    if any(state["mode"] == "primary" for state in both.values()):
        app.print_message("This cluster follows no primary, but keeps its secondaries. Repeat the command to end that.")
    else:
        app.print_message("Replication is disabled.")


replication.add_command(unsent)


def _secondary_token(argument: str | None, *, line: bool = False) -> str:
    if argument == "-" and not line:
        return input_joined()
    return _secret(argument, "Secondary token (will be hidden): ")


def _given(**parameters: object) -> dict[str, Any]:
    """Return the parameters that are set."""
    return {name: value for name, value in parameters.items() if value}


def _secret(argument: str | None, prompt: str) -> str:
    return input_line() if argument == "-" else argument or hidden(prompt)


def _operation(token: str, performance: bool) -> dict[str, Any]:  # noqa: FBT001
    """Return the operation token parameter, which is optional for performance replication."""
    return operation_token_parameter(token, required=not performance)


def _lifting(token: str, confirmed: bool) -> dict[str, Any]:  # noqa: FBT001
    """Return the parameters with which an operation token lifts a fence."""
    return operation_token_parameter(token, required=False) | ({"no_secondary_promoted": True} if confirmed else {})


def _base(performance: bool) -> str:  # noqa: FBT001
    return f"{_BASE}/performance" if performance else _DR


def _change(app: App, path: str, data: Mapping[str, Any] | None = None, *, performance: bool = False) -> None:
    with app.grpc_client() as client:
        _show(app, change(client, path, data or {}, base=_base(performance)))


def _follow(app: App, path: str, data: Mapping[str, Any], *, performance: bool, wait: bool) -> None:
    """Give this cluster a primary. An empty token only detaches it, so nothing is copied."""
    with app.grpc_client() as client:
        state = change(client, path, data, base=_base(performance))
        if not data["token"]:
            app.caution("the token was empty, so this secondary now has no primary and receives no data.")
        elif wait:
            line = ProgressLine()
            try:
                state = finish_copy(client, lambda records: line.print_message(f"Copied {records:,} records"))
            finally:
                line.end()
    _show(app, state)


def _show(app: App, state: Mapping[str, Any]) -> None:
    app.show_data(dict(state), lambda: _format_status(state))


def _format_statuses(both: Mapping[str, Any]) -> str:
    """Format the status of each replication kind that is in use."""
    used = {kind: state for kind, state in both.items() if state.get("secondaries") or state["mode"] == "secondary"}
    if len(used) < 2:
        return _format_status(next(iter(used.values()), both["dr"]))
    return "\n\n".join(f"For {kind}:\n{_format_status(state)}" for kind, state in used.items())


def _describe_unreachable(state: Mapping[str, Any]) -> str:
    """List the secondaries' nodes that the primary could not call back, from the status of either side."""
    secondaries = {f"{one['node_id']}'s ": one for one in state.get("secondaries", ())} or {"": state}
    return ", ".join(
        f"{owner}{node_id} at {address}"
        for owner, secondary in secondaries.items()
        for node_id, address in secondary.get("unreachable_nodes", {}).items()
    )


def _format_status(state: Mapping[str, Any]) -> str:
    mode = state.get("mode", "disabled")
    if mode == "disabled":
        return "Replication is disabled. Enable it with `holdfast operator replication enable-primary`."
    facts: dict[str, object] = {"Mode": mode, "Epoch": state["epoch"]["number"]}
    if state["stop_writes_after_seconds"]:
        facts["Stops Writes After"] = f"{state['stop_writes_after_seconds']}s without a secondary"
    if state.get("drill"):
        facts["Drill"] = "yes: no other cluster is contacted"
    if state.get("revoked"):
        facts["Revoked"] = "yes: a promotion begins a drill"
    if trusted := state.get("trusted_clusters"):
        facts["Trusted CAs"] = "; ".join(f"{one['cluster_name']}: {', '.join(one['cas'])}" for one in trusted)
    if state.get("has_unsent"):
        facts["Unsent Changes"] = "retained: see `holdfast operator replication unsent list`"
    if unreachable := _describe_unreachable(state):
        facts["Primary Cannot Reach"] = f"{unreachable}: correct the secondary's `cluster.advertise`, or the firewall"
    if mode == "secondary":
        return pairs(facts | _secondary(state))
    if state.get("fenced"):
        facts["Fenced"] = "yes: writes are rejected until the secondaries are back"
    if state["superseding"]:
        facts["Not Reached Yet"] = f"{state['superseding']}: not yet notified of the promotion"
    if state["invited"]:
        facts["Invited"] = ", ".join(state["invited"])
    rows = [
        [
            secondary["node_id"],
            secondary["connection_status"],
            secondary["state"],
            _lag(secondary),
            "unknown" if secondary.get("canary_ms") is None else f"{secondary['canary_ms'] / 1000:.2f}s",
            secondary["last_heartbeat"] or "never",
        ]
        for secondary in state["secondaries"]
    ]
    listed = (
        table(["Secondary", "Connection", "State", "Behind", "Round Trip", "Last Report"], rows)
        if rows
        else "No secondaries."
    )
    return f"{pairs(facts)}\n\n{listed}"


def _secondary(state: Mapping[str, Any]) -> dict[str, object]:
    primary = state["primary"]
    facts: dict[str, object] = {
        "Primary": "none" if primary is None else primary["cluster_name"],
        "State": "stopped: the primary lacks data that this cluster has" if state.get("forked") else state["activity"],
        "Behind": _lag(state),
        "Can Be Promoted": "yes" if state["whole"] else f"not yet: {'; '.join(state['problems'])}",
        "Last Contact": state["last_contact"] or "never",
    }
    if promotion := state.get("promotion"):
        waiting = f"fencing the primary for another {promotion['wait_seconds']}s; `cancel-promotion` undoes it"
        facts["Promotion"] = waiting if promotion["state"] == "waiting" else promotion["state"]
    if state.get("last_check"):
        facts["Last Check"] = state["last_check"]
    if state["activity"] == "copying":
        facts["Copied"] = (
            f"{state['records_received']:,} records, {state['received_bytes'] / 2**20:,.0f} MiB;"
            f" {state['ranges_compared']:,} ranges of about 500 records compared"
        )
    if state["compared_at_index"]:
        facts["Digests Agree"] = f"up to entry {state['compared_at_index']:,}"
    if state["trouble"]:
        facts["Trouble"] = state["trouble"]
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


def _lag(state: Mapping[str, Any]) -> str:
    if state["lag_ms"] is None:
        return "unknown"
    return f"{state['lag_entries'] or 0} entries, {state['lag_ms'] / 1000:.1f}s"
