"""`holdfast person`: removes a person, and follows that removal."""

import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

import click

from holdfast.client.cli.app import App, pass_app
from holdfast.client.cli.commands.audit_search import period_options, query_cluster
from holdfast.client.cli.commands.person_output import (
    format_matches,
    format_preview,
    format_progress,
    format_remains,
    format_status,
    title_of,
)
from holdfast.client.cli.flags import yes_option
from holdfast.client.cli.groups import SETTINGS, Command, Group
from holdfast.client.cli.output.errors import EXIT_REMOTE
from holdfast.client.cli.output.progress import ProgressLine
from holdfast.client.local_errors import LocalError
from holdfast.common.times import parse_ago
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, NotFound, Unavailable

_MOUNT = "sys/person-removal"

_POLL_S = 0.3

_FINAL_STATES = ("complete", "incomplete")


@click.group(cls=Group, context_settings=SETTINGS)
def person() -> None:
    """Remove a person, and revoke what they hold.

    \b
    Examples:
      holdfast person remove -dry-run ann@example.com
      holdfast person remove ann@example.com
      holdfast person status ann@example.com
    """


def _to_seconds(_context: click.Context, _option: click.Parameter, text: str) -> float:
    if text == "0":
        return 0.0
    if (duration := parse_ago(text)) is None:
        raise InvalidArgument("-wait must be a duration, such as 30s or 5m", field="wait")
    return duration.total_seconds()


@person.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", metavar="PERSON")
@click.option("--dry-run", is_flag=True, help="Only show what the person holds, created and read.")
@click.option(
    "--revoke-created",
    is_flag=True,
    help="Also revoke the orphan tokens, access keys and secret IDs that they created, and disable their rotations.",
)
@click.option(
    "--wait",
    "wait_s",
    default="2m",
    metavar="DURATION",
    callback=_to_seconds,
    help="How long to wait for the revocations, which continue afterwards.  [default: 2m]",
)
@period_options("2160h")
@yes_option
@pass_app
def remove(
    app: App, /, name: str, wait_s: float, *, dry_run: bool, revoke_created: bool, yes: bool, **period: str | None
) -> None:
    """Disable a person's entity, and revoke their tokens and leases in every cluster.

    PERSON is a name, an email address, an alias or an ID. If several entities match, nothing changes. On a terminal,
    a preview comes first. The result lists what they created, and the static secrets and certificates that the audit
    log shows from -start to -end. Exits with 2 if something is not revoked yet. It is safe to repeat.

    Requires "sudo" on sys/person-removal/*.

    \b
    Examples:
      holdfast person remove -dry-run ann@example.com
      holdfast person remove -yes -revoke-created ann@example.com
    """
    mount, found = _find(app, name)

    def preview() -> dict[str, Any]:
        return query_cluster(app, f"{mount}/preview", {"person": found["id"], **period})

    if dry_run:
        report = preview()
        app.show(report, lambda: format_preview(report, revokes_created=revoke_created))
        return
    if app.interactive and not yes:
        click.echo(format_preview(preview(), revokes_created=revoke_created) + "\n", err=True)
    app.confirm(f"Remove {title_of(found)}? Revoked tokens and leases cannot be restored.", yes=yes)
    with app.client() as client:
        started = client.logical.write(f"{mount}/start", {"person": found["id"], "revoke_created": revoke_created})
    state = _wait(app, mount, started.data or {}, wait_s)
    remains = None
    try:
        remains = preview()
    except HoldfastError as error:  # the removal has taken effect, so its result must be printed
        app.caution(f"what they created and read is unknown ({error.message}): repeat the command with -dry-run")
    _finish(app, state | {"remains": remains}, format_status(state), format_remains(remains) if remains else "")


@person.command(cls=Command, context_settings=SETTINGS)
@click.argument("name", metavar="PERSON")
@pass_app
def status(app: App, name: str) -> None:
    """Show how far a person's removal has come.

    Exits with 2 if something is not revoked yet, or if the entity has been enabled again.

    \b
    Example:
      holdfast person status ann@example.com
    """
    mount, found = _find(app, name)
    with app.client() as client:
        state = client.logical.read(f"{mount}/status/{found['id']}").data or {}
    _finish(app, state, format_status(state))


def _find(app: App, name: str) -> tuple[str, Mapping[str, Any]]:
    """Return the path of the routes in the namespace of the only matching entity, and that entity."""
    if app.replaces_responses:
        raise LocalError("this command sends several requests, so it does not support -wrap-ttl.")
    if not name.strip():
        raise InvalidArgument("PERSON is empty: give a name, an email address, an alias or an ID", field="person")
    with app.client(attempt_timeout_s=app.config().timeout_s) as client:
        result = client.logical.write(f"{_MOUNT}/search", {"person": name}).data or {}
    matches = result["matches"]
    if not matches:
        raise NotFound(
            "no entity has this name, email address, alias or ID, so nothing was changed. Someone who never logged in"
            " has no entity and no token: delete only their account."
        )
    if len(matches) > 1:
        app.show(result, lambda: format_matches(matches))
        raise FailedPrecondition(
            f"{result['total']} entities match, so nothing was changed: repeat the command with each ID that is theirs."
        )
    return matches[0]["namespace"].removeprefix(result["namespace"]) + _MOUNT, matches[0]


def _wait(app: App, mount: str, state: dict[str, Any], wait_s: float) -> dict[str, Any]:
    """Return the state of a removal once it is final, or when the time is up."""
    deadline = time.monotonic() + wait_s
    progress = ProgressLine()
    with app.client() as client:
        while state["state"] not in _FINAL_STATES and time.monotonic() < deadline:
            progress.print_message(format_progress(state))
            time.sleep(_POLL_S)
            with suppress(Unavailable):  # the next leader continues
                state = client.logical.read(f"{mount}/status/{state['person']['id']}").data or {}
    progress.end()
    return state


def _finish(app: App, state: Mapping[str, Any], *sections: str) -> None:
    app.show(state, lambda: "\n\n".join(filter(None, sections)))
    if state["state"] != "complete" or not state["person"]["disabled"]:
        raise click.exceptions.Exit(EXIT_REMOTE)
