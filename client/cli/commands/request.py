"""`holdfast request`: lists, shows, approves, denies and completes the requests that wait for approval."""

import math
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.logical import show_response
from holdfast.client.cli.flags import field_option, yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.formats import pairs, plain, table

if TYPE_CHECKING:
    from holdfast.client.approvals import Approvals

_id_argument = click.argument("request_id", metavar="ID")

_STATES = {"outdated": "outdated: the secret has changed, so the request cannot run"}


@click.group("request", cls=Group, context_settings=SETTINGS)
def request() -> None:
    """Review and complete requests that wait for approval.

    A command that a policy holds for approval prints the request's ID and exits with 6.

    \b
    Examples:
      holdfast kv put -reason="new database" secret/prod/db password=-
      holdfast request list
      holdfast request approve ID
      holdfast request complete ID
    """


@request.command("list", cls=Command, context_settings=SETTINGS)
@pass_app
def list_(app: App) -> None:
    """List the requests that you made or may approve.

    \b
    Example:
      holdfast request list
    """
    with _connect(app) as approvals:
        found = approvals.list()
    ordered = sorted(found.items(), key=lambda item: item[1]["creation_time"])
    rows = [(request_id, _requester(one), _action(one), one["state"], one["reason"]) for request_id, one in ordered]
    app.show_data(
        [{"id": request_id, **one} for request_id, one in ordered],
        lambda: table(("ID", "Requester", "Request", "State", "Reason"), rows) if rows else "No requests.",
    )


@request.command(cls=Command, context_settings=SETTINGS)
@_id_argument
@click.option("--values", is_flag=True, help="Show the old and the new values, if you may read the secret.")
@pass_app
def show(app: App, request_id: str, *, values: bool) -> None:
    """Show who asks for what, and why.

    If you may read the secret, it also shows which keys would change. The audit log records that as a read.

    \b
    Example:
      holdfast request show ID
    """
    with _connect(app) as approvals:
        status = approvals.show(request_id, values=values)
    app.show_data({"id": request_id, **status}, lambda: _format(status))


@request.command(cls=Command, context_settings=SETTINGS)
@_id_argument
@yes_option
@pass_app
def approve(app: App, request_id: str, *, yes: bool) -> None:
    """Approve another person's request.

    On a terminal, it shows the request and asks first. The request runs when its requester completes it.

    \b
    Example:
      holdfast request approve ID
    """
    with _connect(app) as approvals:
        if app.interactive and not yes:
            click.echo(_format(approvals.show(request_id)), err=True)
            app.confirm("This approves the request above.", yes=False)
        is_approved = approvals.approve(request_id)
    done = "Approved. The requester can now complete it." if is_approved else "Approved. It needs further approvals."
    app.show_data({"approved": is_approved}, lambda: done)


@request.command(cls=Command, context_settings=SETTINGS)
@_id_argument
@click.option("--reason", default="", metavar="TEXT", help="What to tell the requester.")
@pass_app
def deny(app: App, request_id: str, reason: str) -> None:
    """Deny another person's request, which then never runs.

    \b
    Example:
      holdfast request deny -reason="not before the release" ID
    """
    with _connect(app) as approvals:
        approvals.deny(request_id, reason)
    app.print_message("Denied.")


@request.command(cls=Command, context_settings=SETTINGS)
@_id_argument
@pass_app
def withdraw(app: App, request_id: str) -> None:
    """Delete your own request.

    \b
    Example:
      holdfast request withdraw ID
    """
    with _connect(app) as approvals:
        approvals.withdraw(request_id)
    app.print_message("Withdrawn.")


@request.command(cls=Command, context_settings=SETTINGS)
@_id_argument
@click.option("--wait", "--wait-for-approval", is_flag=True, help="Wait until it is approved, denied or expires.")
@field_option
@pass_app
def complete(app: App, request_id: str, field: str, *, wait: bool) -> None:
    """Run your approved request, and print its response.

    It runs once, with your rights at this time. Use the token that made it. Exits with 6 if it still lacks approvals.

    \b
    Examples:
      holdfast request complete ID
      holdfast request complete -wait -field=password ID
    """
    with _connect(app) as approvals:
        response = approvals.complete(request_id, wait_s=math.inf if wait else 0)
    data = response.data or {}
    if field and field not in data and isinstance(data.get("data"), dict):  # a key of a versioned secret
        response = replace(response, data=data["data"])
    show_response(app, response, field, done="Done.")


@contextmanager
def _connect(app: App) -> Iterator[Approvals]:
    with app.grpc_client(wrap_ttl_s=0) as client:
        yield client.approvals


def _name(person: Mapping[str, Any], entity_name: str) -> str:
    """Anyone may claim a readable name, so the entity's own follows it."""
    name = person.get("readable_name") or entity_name
    label = _one_line(name if name == entity_name else f"{name} ({entity_name})")
    return f"{label}, removed" if person.get("removed") else label


def _requester(status: Mapping[str, Any]) -> str:
    return _name(status["request_entity"], status["request_entity"]["name"])


def _action(status: Mapping[str, Any]) -> str:
    return f"{status['request_operation']} {_one_line(status['request_path'])}"


def _one_line(value: object) -> str:
    """A requester's text must not add lines, which could pass for other rows."""
    return plain(value).replace("\n", "\\n").replace("\t", "\\t")


def _format(status: Mapping[str, Any]) -> str:
    denial = status.get("denial")
    factors = (
        f"{one['approvals']} of {one['required']} from {' or '.join(one['groups'])}" for one in status["factors"]
    )
    rows = {
        "Requester": _requester(status),
        "Request": _action(status),
        "Reason": status.get("reason"),
        "Submitted keys": ", ".join(status.get("keys") or ()),
        "Parameters": ", ".join(status.get("parameters") or ()),
        "Versions": ", ".join(status.get("versions") or ()),
        "Node": status["request_node"],
        "State": _STATES.get(status["state"], status["state"]),
        "Approvals": "; ".join(factors),
        "Approved by": "; ".join(_name(one, one["entity_name"]) for one in status["authorizations"]),
        "Denied by": denial and _name(denial, denial["entity_name"]),
        "Reason for denial": denial and denial["reason"],
        "Requested": status["creation_time"],
        "Expires": status["expire_time"],
    }
    text = pairs({name: _one_line(value) for name, value in rows.items() if value})
    return f"{text}\n\n{_format_changes(status['changes'])}" if "changes" in status else text


def _format_changes(changes: list[dict[str, Any]] | None) -> str:
    if changes is None:
        return "You may not read this secret, so you cannot see which keys would change."
    if not changes:
        return "No key would change."
    columns = [name for name in ("key", "change", "old", "new") if any(name in one for one in changes)]
    rows = [[_one_line(one.get(name, "")) for name in columns] for one in changes]
    return table([name.title() for name in columns], rows)
